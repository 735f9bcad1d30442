//! The extensible part of a call's record. The archive of a [`CallRecord`](crate::calls::CallRecord)
//! is on disk and cannot change, so newer fields are JSON that follows its inline payloads.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use faasm_types::errno::CallError;
use faasm_types::id::{CallId, NodeId};
use rkyv::Archive;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::jobs::checkpoints::{CheckpointEvent, CheckpointHistory};

/// The number of failed children that a summary identifies. Later ones are only counted.
pub const MAX_LISTED_FAILURES: usize = 10;
/// The length in bytes to which a summary truncates an error's explanation.
const MAX_SUMMARY_DETAIL: usize = 256;
/// The maximum size in bytes of the input and arguments that a record retains. Every record is
/// copied to other nodes, so larger inputs would slow calls down.
pub const MAX_RETAINED_REQUEST: usize = 4 << 10;

/// Fields may be added. A build ignores those that it does not know.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct RecordDetails {
    /// The version of the function, counted from 1. Absent until a node has resolved the function.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version_number: Option<u64>,
    /// Absent if the call has not chained any calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub children: Option<Box<ChildSummary>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request: Option<Box<RetainedRequest>>,
    /// What the call is waiting for. It is computed for each lookup, and never stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_reason: Option<String>,
    /// Set for a job with checkpoints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoints: Option<Box<CheckpointHistory>>,
    /// Whether a job has started on cores that other jobs were using.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub shares_cores: bool,
}

impl RecordDetails {
    pub fn of_version(number: u64) -> Self {
        Self { version_number: Some(number), ..Self::default() }
    }

    /// Appends the encoding, which is empty for the default.
    pub fn encode_into(&self, bytes: &mut Vec<u8>) {
        if *self != Self::default() {
            serde_json::to_writer(bytes, self).expect("record details are representable as JSON");
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        if bytes.is_empty() { Ok(Self::default()) } else { serde_json::from_slice(bytes) }
    }

    /// The variable part of its size in memory.
    pub fn heap_size(&self) -> usize {
        let request = self.request.as_ref().map_or(0, |it| request_size(&it.args, &it.input));
        let events = self.checkpoints.as_ref().map_or(0, |history| history.events.len());
        request
            + events * size_of::<CheckpointEvent>()
            + self.children.as_ref().map_or(0, |children| children.heap_size())
    }
}

/// The outcomes of the calls that one attempt has chained directly.
#[derive(
    Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    Serialize,
    Deserialize,
    Clone,
    PartialEq,
    Eq,
    Debug,
    Default,
)]
#[serde(default)]
pub struct ChildSummary {
    /// The number that returned 0.
    pub succeeded: u32,
    /// The number that returned another value or failed with an error.
    pub failed: u32,
    /// The number that had not completed when the summary was taken.
    pub unfinished: u32,
    /// The first [`MAX_LISTED_FAILURES`] that failed.
    pub failures: Vec<FailedChild>,
}

impl ChildSummary {
    /// The variable part of its size in memory.
    pub fn heap_size(&self) -> usize {
        let size = |it: &FailedChild| {
            size_of::<FailedChild>() + it.function.len() + it.result.detail.len()
        };
        self.failures.iter().map(size).sum()
    }
}

#[derive(
    Archive, rkyv::Serialize, rkyv::Deserialize, Serialize, Deserialize, Clone, PartialEq, Eq, Debug,
)]
pub struct FailedChild {
    #[serde(with = "call_id")]
    pub call: CallId,
    /// The function's name, or `name@table-index` for a call through a function pointer.
    pub function: String,
    pub node: NodeId,
    pub result: BriefResult,
}

/// A result in the bounded form in which summaries store it.
#[derive(
    Archive, rkyv::Serialize, rkyv::Deserialize, Serialize, Deserialize, Clone, PartialEq, Eq, Debug,
)]
pub struct BriefResult {
    /// The return value, or a negative error code.
    pub code: i32,
    /// The beginning of the error's explanation; empty for a return value.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

impl From<&Result<u8, CallError>> for BriefResult {
    fn from(result: &Result<u8, CallError>) -> Self {
        let error = match result {
            Ok(value) => return Self { code: i32::from(*value), detail: String::new() },
            Err(error) => error,
        };
        let (kept, rest) =
            error.detail.split_at(error.detail.floor_char_boundary(MAX_SUMMARY_DETAIL));
        let ellipsis = if rest.is_empty() { "" } else { "..." };
        Self { code: error.code.code(), detail: [kept, ellipsis].concat() }
    }
}

/// What a client needs to repeat a root call.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct RetainedRequest {
    /// Arguments of `main`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    pub input: Vec<u8>,
}

impl RetainedRequest {
    /// Copies a request, unless it exceeds [`MAX_RETAINED_REQUEST`].
    pub fn if_small(args: &[String], input: &[u8]) -> Option<Box<Self>> {
        (request_size(args, input) <= MAX_RETAINED_REQUEST)
            .then(|| Box::new(Self { args: args.to_vec(), input: input.to_vec() }))
    }
}

/// Each argument counts with its terminator, so that empty ones are not free.
fn request_size(args: &[String], input: &[u8]) -> usize {
    input.len() + args.iter().map(|arg| arg.len() + 1).sum::<usize>()
}

fn to_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(bytes))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    STANDARD.decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

/// Represents a call id in hexadecimal, because many JSON parsers cannot hold 128 bits in a number.
pub mod call_id {
    use super::{CallId, Deserialize, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(call: &CallId, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(call)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<CallId, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::errno::Errno;

    use super::*;

    #[test]
    fn stored_details_are_read_and_unknown_fields_are_ignored() {
        let stored = r#"{"later":1,"request":{"args":["-v"],"input":"/wA="},"children":{"failed":1,
            "failures":[{"call":"000000000000000000000000000000ab","function":"f","node":2,
            "result":{"code":3}}]}}"#;
        let details = RecordDetails::decode(stored.as_bytes()).unwrap();
        assert_eq!(details.request, RetainedRequest::if_small(&["-v".into()], &[255, 0]));
        let failure = &details.children.as_ref().unwrap().failures[0];
        assert_eq!((failure.call, failure.node, failure.result.code), (CallId(0xab), NodeId(2), 3));
        let mut encoded = Vec::new();
        details.encode_into(&mut encoded);
        assert_eq!(RecordDetails::decode(&encoded).unwrap(), details);
    }

    #[test]
    fn a_long_explanation_is_truncated_between_characters() {
        let error = CallError::new(Errno::Failed, "€".repeat(1_000));
        assert_eq!(BriefResult::from(&Err(error)).detail, "€".repeat(85) + "...");
    }

    #[test]
    fn arguments_count_towards_the_size_of_a_request() {
        let input = [0; MAX_RETAINED_REQUEST];
        assert!(RetainedRequest::if_small(&[], &input).is_some());
        assert!(RetainedRequest::if_small(&[String::new()], &input).is_none());
    }
}
