//! The scheduling parameters of an invocation: its reservations, its data and its batch.

use faasm_deploy::{parse_call_memory, parse_cpus};
use faasm_types::id::NodeId;
use faasm_wire::calls::scheduling::{Near, SchedulingOptions};
use faasm_wire::objects::ObjectRef;

use crate::error::ApiError;
use crate::input::query;

#[derive(Debug, Default)]
pub struct SchedulingParameters {
    options: SchedulingOptions,
    near_object: Option<ObjectRef>,
}

impl SchedulingParameters {
    /// Consumes a query parameter. Returns false if it is not a scheduling parameter.
    pub fn parse_parameter(&mut self, name: &str, value: &str) -> Result<bool, ApiError> {
        let Self { options, near_object } = self;
        match name {
            "cpus" => options.cpus = Some(parse_cpus(value)?),
            "reserve_memory" => options.reserve_memory = Some(parse_call_memory(name, value)?),
            "memory_estimate" => options.memory_estimate = Some(parse_call_memory(name, value)?),
            "batch" => options.batch = Some(value.to_owned()),
            "near" => options.near = Some(Near::Value(value.to_owned())),
            "near_object" => {
                let object = value.parse::<ObjectRef>();
                *near_object = Some(object.map_err(|why| query::invalid_parameter(name, why))?);
            }
            _ => return Ok(false),
        }
        if options.near.is_some() && near_object.is_some() {
            return Err(query::invalid_parameter("near", "cannot be combined with near_object"));
        }
        options.validate().map_err(|reason| query::invalid_parameter(name, reason))?;
        Ok(true)
    }

    /// Completes the options with the nodes that hold the object. Without any, there is no hint.
    pub fn resolve(self, holders_of: impl FnOnce(&ObjectRef) -> Vec<NodeId>) -> SchedulingOptions {
        let Some(object) = self.near_object else { return self.options };
        let holders = holders_of(&object);
        let near = (!holders.is_empty()).then_some(Near::Object { holders, len: object.len });
        SchedulingOptions { near, ..self.options }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str, holders: &[NodeId]) -> Result<SchedulingOptions, ApiError> {
        let mut parameters = SchedulingParameters::default();
        for (name, value) in query::parse(Some(text))? {
            assert!(parameters.parse_parameter(&name, &value)?, "{name}");
        }
        Ok(parameters.resolve(|_| holders.to_vec()))
    }

    fn near_object() -> String {
        let object = ObjectRef { len: 7, ..ObjectRef::from_bytes(&[1; ObjectRef::BYTES]) };
        format!("near_object={object}")
    }

    #[test]
    fn every_parameter_becomes_an_option() {
        let expected = SchedulingOptions {
            cpus: "0.5".parse().ok(),
            reserve_memory: Some(0),
            memory_estimate: Some(2 << 20),
            near: Some(Near::Value("a/b c".into())),
            batch: Some("map".into()),
        };
        let text = "cpus=0.5&reserve_memory=0&memory_estimate=2MiB&near=a%2Fb+c&batch=map";
        assert_eq!(parse(text, &[]), Ok(expected));
    }

    #[test]
    fn an_object_is_a_hint_only_while_it_has_holders() {
        let near = Near::Object { holders: vec![NodeId(2)], len: 7 };
        assert_eq!(parse(&near_object(), &[NodeId(2)]).unwrap().near, Some(near));
        assert_eq!(parse(&near_object(), &[]).unwrap().near, None);
    }

    #[test]
    fn an_error_names_its_parameter() {
        let both = format!("near=a&{}", near_object());
        for text in ["cpus=-1", "reserve_memory=5GiB", "near=", "near_object=ab", "batch=", &both] {
            let error = parse(text, &[]).unwrap_err();
            let name = text.split('=').next().unwrap();
            assert_eq!(error.status(), 400);
            assert!(error.body().contains(&format!("parameter {name}:")), "{}", error.body());
        }
    }
}
