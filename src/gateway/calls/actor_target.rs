//! The parameters that make an invocation a message to an actor.

use faasm_records::InvokeRequest;
use faasm_wire::actors::{ActorKey, ActorTarget};

use crate::error::ApiError;
use crate::input::query;

#[derive(Debug, Default)]
pub struct ActorParameters {
    key: Option<ActorKey>,
    must_exist: bool,
    generation: Option<u64>,
}

impl ActorParameters {
    /// Consumes a query parameter. Returns false if it is not about an actor.
    pub fn parse_parameter(&mut self, name: &str, value: &str) -> Result<bool, ApiError> {
        match name {
            "actor" => self.key = Some(query::parse_value(name, value)?),
            "must_exist" => self.must_exist = query::parse_bool(name, value)?,
            "generation" => self.generation = Some(query::parse_value(name, value)?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    pub fn into_target(self, invoke: &InvokeRequest) -> Result<Option<ActorTarget>, ApiError> {
        let Self { key, must_exist, generation } = self;
        let reason = match key {
            None if must_exist || generation.is_some() => "must_exist and generation require it",
            None => return Ok(None),
            Some(_) if invoke.job.is_some() || !invoke.args.is_empty() => {
                "cannot be combined with arg, env or mpi, because a message has only an input"
            }
            Some(key) => {
                return Ok(Some(ActorTarget { must_exist, generation, ..ActorTarget::new(key) }));
            }
        };
        Err(query::invalid_parameter("actor", reason))
    }
}
