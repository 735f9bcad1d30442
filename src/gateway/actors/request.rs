//! Parses the query strings of requests about actors.

use faasm_actors::runtime::MaintenanceOptions;
use faasm_records::InvokeRequest;
use faasm_types::id::{FunctionKey, Name, NodeId};
use faasm_wire::actors::{ActorId, ActorKey, ActorTarget, ClientSequence};
use faasm_wire::objects::ObjectRef;
use http::HeaderMap;

use super::frames::MessageFrame;
use crate::calls::request::{InvocationRequest, parse_timeout};
use crate::error::ApiError;
use crate::input::query;

/// Each listed actor costs a read of its header.
const MAX_LIST_LIMIT: u32 = 1000;
/// Leaves a margin, so that numbering the messages of a batch cannot overflow.
const MAX_FIRST_NUMBER: u64 = 1 << 62;

const BATCH_PARAMETERS: &str = "actor, sender, first, ack, must_exist, generation, timeout, policy, \
     cpus, reserve_memory, near, near_object";

/// What the messages of a batch have in common.
#[derive(Debug)]
pub struct MessageBatch {
    invoke: InvokeRequest,
    target: ActorTarget,
    /// The position of the first message.
    pub first: ClientSequence,
}

impl MessageBatch {
    pub fn parse(
        key: FunctionKey,
        query: Option<&str>,
        headers: &HeaderMap,
        holders_of: impl FnOnce(&ObjectRef) -> Vec<NodeId>,
    ) -> Result<Self, ApiError> {
        let (mut sender, mut first, mut ack, mut others) = (None, None, 0, Vec::new());
        for (name, value) in query::parse(query)? {
            match name.as_str() {
                "sender" => sender = Some(parse_sender(&value)?),
                "first" => first = Some(query::parse_value(&name, &value)?),
                "ack" => ack = query::parse_value(&name, &value)?,
                _ if BATCH_PARAMETERS.split(", ").any(|allowed| allowed == name) => {
                    others.push((name, value));
                }
                _ => return Err(query::unknown_parameter(&name, BATCH_PARAMETERS)),
            }
        }
        let mut invoke =
            InvocationRequest::from_parameters(key, others, headers, holders_of)?.invoke;
        if invoke.idempotency.is_some() {
            let detail = "a batch takes no Idempotency-Key; its numbers make it safe to repeat";
            return Err(ApiError::invalid(detail));
        }
        let target = invoke.actor.take().ok_or_else(|| missing("actor"))?;
        let sender = sender.ok_or_else(|| missing("sender"))?;
        let number = first.ok_or_else(|| missing("first"))?;
        if !(1..=MAX_FIRST_NUMBER).contains(&number) {
            return Err(query::invalid_parameter("first", "must be between 1 and 2^62"));
        }
        if ack >= number {
            return Err(query::invalid_parameter("ack", "must be less than first"));
        }
        Ok(Self { invoke, target, first: ClientSequence { sender, number, ack } })
    }

    pub fn message(
        &self,
        number: u64,
        MessageFrame { kind, input }: MessageFrame,
    ) -> InvokeRequest {
        let sequence = Some(ClientSequence { number, ..self.first });
        let actor = Some(ActorTarget { kind, sequence, ..self.target.clone() });
        InvokeRequest { actor, input, ..self.invoke.clone() }
    }
}

/// Requires all digits, because two clients with the same id would get each other's replies.
fn parse_sender(value: &str) -> Result<u128, ApiError> {
    let sender = u128::from_str_radix(value, 16).ok().filter(|_| value.len() == 32);
    sender.ok_or_else(|| query::invalid_parameter("sender", "expected 32 hexadecimal digits"))
}

/// An upgrade, an export or an import.
#[derive(Debug)]
pub struct MaintenanceRequest {
    pub actor: ActorId,
    pub options: MaintenanceOptions,
}

impl MaintenanceRequest {
    /// `allowed` lists the route's parameters.
    pub fn parse(
        function: FunctionKey,
        query: Option<&str>,
        allowed: &str,
    ) -> Result<Self, ApiError> {
        let mut key = None;
        let mut options = MaintenanceOptions::default();
        for (name, value) in query::parse(query)? {
            match allowed.split(", ").find(|known| *known == name) {
                Some("actor") => key = Some(query::parse_value(&name, &value)?),
                Some("timeout") => options.timeout = Some(parse_timeout(&value)?),
                Some("force") => options.is_forced = query::parse_bool(&name, &value)?,
                _ => return Err(query::unknown_parameter(&name, allowed)),
            }
        }
        Ok(Self { actor: ActorId { function, key: key.ok_or_else(|| missing("actor"))? }, options })
    }
}

/// Some failed messages of one actor, or all of its dead letters.
#[derive(Debug)]
pub struct FailedSelection {
    pub actor: ActorId,
    pub numbers: Vec<u64>,
}

impl FailedSelection {
    pub fn parse(function: FunctionKey, query: Option<&str>) -> Result<Self, ApiError> {
        let mut key = None;
        let mut numbers = Vec::new();
        for (name, value) in query::parse(query)? {
            match name.as_str() {
                "actor" => key = Some(query::parse_value(&name, &value)?),
                "id" => {
                    for number in value.split(',') {
                        numbers.push(query::parse_value(&name, number)?);
                    }
                }
                _ => return Err(query::unknown_parameter(&name, "actor, id")),
            }
        }
        Ok(Self { actor: ActorId { function, key: key.ok_or_else(|| missing("actor"))? }, numbers })
    }
}

/// Parses a query whose only parameter is `actor`.
pub fn parse_actor(function: FunctionKey, query: Option<&str>) -> Result<ActorId, ApiError> {
    let key = query::parse_single(query, "actor", |value| query::parse_value("actor", value))?;
    Ok(ActorId { function, key: key.ok_or_else(|| missing("actor"))? })
}

fn missing(name: &str) -> ApiError {
    query::invalid_parameter(name, "a value is required")
}

/// The query of `GET /v1/actors`.
#[derive(Debug)]
pub struct ActorsFilter {
    /// The function's user, if there is a function.
    pub user: Option<Name>,
    pub function: Option<FunctionKey>,
    pub after: Option<ActorId>,
    pub limit: u32,
}

impl ActorsFilter {
    pub fn parse(query: Option<&str>) -> Result<Self, ApiError> {
        let mut filter = Self { user: None, function: None, after: None, limit: MAX_LIST_LIMIT };
        for (name, value) in query::parse(query)? {
            match name.as_str() {
                "user" => filter.user = Some(Name::new(&value)?),
                "function" => filter.function = Some(query::parse_value(&name, &value)?),
                "after" => filter.after = Some(parse_cursor(&value)?),
                "limit" => filter.limit = query::parse_value(&name, &value)?,
                _ => return Err(query::unknown_parameter(&name, "user, function, limit, after")),
            }
        }
        if let Some(FunctionKey { user, .. }) = &filter.function
            && filter.user.get_or_insert_with(|| user.clone()) != user
        {
            return Err(query::invalid_parameter("function", "belongs to another user"));
        }
        query::check_limit(filter.limit, MAX_LIST_LIMIT)?;
        Ok(filter)
    }
}

pub fn format_cursor(id: &ActorId) -> String {
    format!("{}:{}", id.function, id.key.as_str())
}

fn parse_cursor(value: &str) -> Result<ActorId, ApiError> {
    let parsed = value.split_once(':').and_then(|(function, key)| {
        Some(ActorId { function: function.parse().ok()?, key: ActorKey::new(key).ok()? })
    });
    parsed.ok_or_else(|| {
        query::invalid_parameter("after", "expected the `next` value of an earlier response")
    })
}

#[cfg(test)]
mod tests {
    use faasm_wire::actors::MessageKind;

    use super::*;

    fn batch(query: &str) -> Result<MessageBatch, ApiError> {
        let (key, query) = ("alice/f".parse().unwrap(), format!("sender={:032x}&{query}", 7));
        MessageBatch::parse(key, Some(&query), &HeaderMap::new(), |_| Vec::new())
    }

    #[test]
    fn a_message_has_the_options_of_its_batch_and_its_own_number() {
        let batch = batch("actor=a%2Fb&first=5&ack=3&must_exist&generation=2").unwrap();
        let frame = MessageFrame { kind: MessageKind::Call, input: "hi".into() };
        let expected = ActorTarget {
            must_exist: true,
            generation: Some(2),
            sequence: Some(ClientSequence { sender: 7, number: 6, ack: 3 }),
            ..ActorTarget::new("a/b".parse().unwrap())
        };
        assert_eq!(batch.message(6, frame).actor, Some(expected));
    }

    #[test]
    fn an_invalid_batch_is_rejected_with_the_name_of_the_parameter() {
        for (query, name) in [
            ("first=1", "actor"),
            ("actor=&first=1", "actor"),
            ("actor=a", "first"),
            ("actor=a&first=0", "first"),
            ("actor=a&first=18446744073709551615", "first"),
            ("actor=a&first=2&ack=2", "ack"),
            ("actor=a&first=1&sender=1", "sender"),
            ("actor=a&first=1&async", "`async`"),
        ] {
            let body = batch(query).unwrap_err().body();
            assert!(body.contains(&format!("parameter {name}")), "{query}: {body}");
        }
    }

    #[test]
    fn a_cursor_keeps_any_key() {
        let id = ActorId { function: "a/f".parse().unwrap(), key: " :/ä\n".parse().unwrap() };
        assert_eq!(parse_cursor(&format_cursor(&id)), Ok(id));
    }

    #[test]
    fn a_listing_of_a_function_is_one_of_its_user() {
        let filter = ActorsFilter::parse(Some("function=bob/f")).unwrap();
        assert_eq!(filter.user, Name::new("bob").ok());
        assert!(ActorsFilter::parse(Some("function=bob/f&user=alice")).is_err());
    }
}
