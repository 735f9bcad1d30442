//! The encoding of the two byte strings that accompany a durable call's row: its stored spec and
//! its outcome. They are on disk, so each starts with a format version.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::cron::ScheduleRule;
use super::request::InvokeRequest;
use super::stored::StoredRecord;
use crate::calls::spec::CallSpec;
use crate::errno::{CallError, Errno};
use crate::id::{FunctionKey, NodeId};
use crate::jobs::JobSpec;
use crate::wire::calls::{CallRecord, INLINE_MAX, PayloadRef, RecordedBytes};
use crate::wire::function::PlacementPolicy;
use crate::wire::records::CallRow;
use crate::{clock, wire};

/// The version of both formats.
const FORMAT_VERSION: u8 = 1;
/// The header has the version, and the length of the metadata that precedes the payloads.
const HEADER_LEN: usize = 5;

/// The parameters that a durable call runs with, apart from its input. Fields may be added.
#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq, Default)]
#[serde(default)]
pub struct StoredSpec {
    /// Arguments of `main`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub args: Vec<String>,
    /// The timeout of its tree, in milliseconds from its start.
    pub timeout_ms: u64,
    /// Whether the request had no timeout. The default is then computed at each start, because the
    /// function's run time may have changed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub default_timeout: bool,
    pub policy: PlacementPolicy,
    /// The only nodes that may run it; empty means all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pin: Vec<u64>,
    /// W3C trace id, in hexadecimal.
    pub trace: String,
    /// The client's span above the root, from `traceparent`; 0 for none.
    pub caller_span: u64,
    /// The maximum number of retries.
    pub retries: u32,
    /// Whether it is an MPI job.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub job: bool,
    /// The parameters of that job. Without them it cannot be retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ranks: Option<JobSpec>,
    /// Set for a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleRule>,
}

impl StoredSpec {
    /// Captures a call that is about to start, with the job and the timeout from its request.
    pub fn from_spec(spec: &CallSpec, ranks: Option<JobSpec>, timeout: Option<Duration>) -> Self {
        let remaining = clock::remaining(spec.tree.deadline);
        Self {
            args: spec.args.clone(),
            timeout_ms: u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX),
            default_timeout: timeout.is_none(),
            policy: spec.needs.policy,
            pin: spec.needs.pin.iter().map(|node| node.0).collect(),
            trace: format!("{:032x}", spec.tree.trace),
            caller_span: spec.tree.caller_span,
            retries: spec.entry.options.retries,
            job: ranks.is_some(),
            ranks,
            schedule: None,
        }
    }

    /// Whether the call can run again. A job's streamed stdin is not stored.
    pub fn is_retryable(&self) -> bool {
        self.ranks.as_ref().map_or(!self.job, |job| !job.stdin)
    }

    /// Rebuilds the request that created the call of `row`.
    pub fn into_request(self, row: &CallRow, input: Bytes) -> Result<InvokeRequest, CallError> {
        Ok(InvokeRequest {
            key: FunctionKey::new(&row.user, &row.name).map_err(malformed)?,
            input,
            args: self.args,
            timeout: (!self.default_timeout).then(|| Duration::from_millis(self.timeout_ms)),
            policy: Some(self.policy),
            pin: self.pin.into_iter().map(NodeId).collect(),
            idempotency: None,
            trace: u128::from_str_radix(&self.trace, 16).unwrap_or(0),
            caller_span: self.caller_span,
            job: self.ranks,
        })
    }

    /// Encodes the spec, followed by the input.
    pub fn encode(&self, input: &[u8]) -> Bytes {
        let json = serde_json::to_vec(self).expect("a stored spec is representable as JSON");
        join(&json, &[input])
    }

    /// Returns the spec and the input.
    pub fn decode(bytes: &Bytes) -> Result<(Self, Bytes), CallError> {
        let (head, input) = split(bytes)?;
        Ok((serde_json::from_slice(&head).map_err(malformed)?, input))
    }
}

/// Encodes a call's record with its output and log. Small payloads come first, so that they are
/// read together with the record.
pub fn encode_outcome(mut record: CallRecord, output: &Bytes, log: &Bytes) -> Bytes {
    let is_small = |bytes: &Bytes| bytes.len() <= INLINE_MAX;
    let inline_lens =
        [output, log].map(|bytes| if is_small(bytes) { bytes.len() as u64 } else { 0 });
    let mut from: u64 = inline_lens.iter().sum();
    let mut locate = |bytes: &Bytes| {
        let len = bytes.len() as u64;
        if is_small(bytes) {
            return PayloadRef::Inline(len);
        }
        from += len;
        PayloadRef::Recorded(RecordedBytes { offset: from - len, len })
    };
    record.output = locate(output);
    record.log = locate(log);
    let mut parts = [output, log];
    parts.sort_by_key(|bytes| !is_small(bytes));
    join(&wire::encode(&record), &[parts[0], parts[1]])
}

/// Decodes a record from the first chunk of an outcome. Large payloads remain references into the
/// row.
pub fn decode_outcome(bytes: &Bytes) -> Result<StoredRecord, CallError> {
    let (head, mut rest) = split(bytes)?;
    let mut record: CallRecord = wire::decode("record", &head).map_err(malformed)?;
    for payload in [&mut record.output, &mut record.log] {
        if let PayloadRef::Recorded(bytes) = payload {
            bytes.offset += (HEADER_LEN + head.len()) as u64;
        }
    }
    StoredRecord::read(record, &mut rest).ok_or_else(|| malformed("the payloads are truncated"))
}

fn join(head: &[u8], parts: &[&[u8]]) -> Bytes {
    let len: usize = parts.iter().map(|part| part.len()).sum();
    let mut bytes = Vec::with_capacity(HEADER_LEN + head.len() + len);
    bytes.push(FORMAT_VERSION);
    bytes.extend_from_slice(&u32::try_from(head.len()).unwrap_or(u32::MAX).to_le_bytes());
    bytes.extend_from_slice(head);
    parts.iter().for_each(|part| bytes.extend_from_slice(part));
    bytes.into()
}

fn split(bytes: &Bytes) -> Result<(Bytes, Bytes), CallError> {
    let truncated = || malformed("the data is truncated");
    let [format, a, b, c, d] = *bytes.first_chunk::<HEADER_LEN>().ok_or_else(truncated)?;
    if format != FORMAT_VERSION {
        return Err(malformed(format!("unsupported format {format}; expected {FORMAT_VERSION}")));
    }
    let end = HEADER_LEN.saturating_add(u32::from_le_bytes([a, b, c, d]) as usize);
    if end > bytes.len() {
        return Err(truncated());
    }
    Ok((bytes.slice(HEADER_LEN..end), bytes.slice(end..)))
}

fn malformed(reason: impl std::fmt::Display) -> CallError {
    CallError::new(Errno::Io, format!("failed to decode the record of a durable call: {reason}"))
}
