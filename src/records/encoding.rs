//! The encoding of the two byte strings that accompany a durable call's row: its stored spec and
//! its outcome. They are on disk, so each starts with a format version.

use std::time::Duration;

use bytes::Bytes;
use faasm_calls::ports::CallPorts;
use faasm_calls::spec::CallSpec;
use faasm_jobs::{CheckpointOptions, JobSpec};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_util::clock;
use faasm_wire::actors::ActorTarget;
use faasm_wire::calls::record_details::{BriefResult, RecordDetails, call_id};
use faasm_wire::calls::records::CallRow;
use faasm_wire::calls::scheduling::SchedulingOptions;
use faasm_wire::calls::{CallRecord, INLINE_MAX, PayloadRef, RecordedBytes};
use faasm_wire::function::PlacementPolicy;
use serde::{Deserialize, Serialize};

use super::cron::ScheduleRule;
use super::request::InvokeRequest;
use super::stored::StoredRecord;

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
    /// Whether the request chose `policy`, so that children inherit it. Version 0.3 omits this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub explicit_policy: Option<bool>,
    /// Until an upgrade is finalized, it has only hints, which version 0.3 ignores.
    #[serde(skip_serializing_if = "SchedulingOptions::is_default")]
    pub scheduling: SchedulingOptions,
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
    /// The recipient of a message, since protocol version 13.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub actor: Option<ActorTarget>,
    /// Set for a schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<ScheduleRule>,
    /// Set for a schedule once one of its calls has completed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_run: Option<LastRun>,
    /// Set for a call that a schedule created.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheduled_by: Option<ScheduleOrigin>,
}

/// The schedule that created a call.
#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct ScheduleOrigin {
    pub name: String,
    /// When the schedule was created, which distinguishes it from others that had its name.
    pub created_us: u64,
}

/// The latest of a schedule's calls that has completed.
#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct LastRun {
    #[serde(with = "call_id")]
    pub call: CallId,
    /// When it was due, in milliseconds since 1970.
    pub due_ms: u64,
    /// The token of the coordinator that reported the result.
    pub fencing_token: u32,
    /// When it completed, in milliseconds since 1970.
    pub ended_ms: u64,
    pub result: BriefResult,
}

impl LastRun {
    /// Whether this is a later call than `other`, or a later coordinator's result of the same call.
    pub fn supersedes(&self, other: &Self) -> bool {
        let position = |run: &Self| (run.due_ms, run.call, run.fencing_token);
        position(self) > position(other)
    }
}

impl StoredSpec {
    /// Captures a call that is about to start, with the job, timeout and options from its request.
    pub fn from_spec(
        spec: &CallSpec,
        mut ranks: Option<JobSpec>,
        timeout: Option<Duration>,
        scheduling: SchedulingOptions,
    ) -> Self {
        let remaining = spec.queued_time_limit().unwrap_or(clock::remaining(spec.tree.deadline));
        // The next launcher may have another default.
        if let Some(job) = ranks.as_mut().filter(|_| spec.queued_time_limit().is_some()) {
            job.queue.enabled = Some(true);
        }
        Self {
            args: spec.args.clone(),
            timeout_ms: u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX),
            default_timeout: timeout.is_none(),
            policy: spec.needs.policy,
            explicit_policy: Some(spec.tree.policy.is_some()),
            scheduling,
            pin: spec.needs.pin.iter().map(|node| node.0).collect(),
            trace: format!("{:032x}", spec.tree.trace),
            caller_span: spec.tree.caller_span,
            retries: spec.entry.options.retries,
            job: ranks.is_some(),
            ranks,
            // A sequence that follows from the call's id must not pass to the calls of a schedule.
            actor: spec.role.target().cloned().map(|target| ActorTarget {
                sequence: target.sequence.filter(|it| it.sender != spec.call.0),
                ..target
            }),
            schedule: None,
            last_run: None,
            scheduled_by: None,
        }
    }

    /// Whether the call can run again. A job's streamed stdin is not stored.
    pub fn is_retryable(&self) -> bool {
        self.ranks.as_ref().map_or(!self.job, |job| !job.stdin)
    }

    /// Whether it is a job that uses the queue. Its row counts an attempt as soon as that starts its ranks.
    pub(super) fn is_queued_job(&self) -> bool {
        self.ranks.as_ref().is_some_and(|job| job.queue.enabled == Some(true))
    }

    /// Set if the call is a job with checkpoints, rather than a schedule of such jobs.
    pub(super) fn checkpoints(&self) -> Option<CheckpointOptions> {
        self.ranks.as_ref()?.checkpoints.filter(|_| self.schedule.is_none())
    }

    /// Rebuilds the request that created the call of `row`.
    pub fn into_request(
        self,
        node: &CallPorts,
        row: &CallRow,
        input: Bytes,
    ) -> Result<InvokeRequest, CallError> {
        let key = FunctionKey::new(&row.user, &row.name).map_err(malformed)?;
        let is_explicit = self.explicit_policy.unwrap_or_else(|| {
            node.consensus.function(&key).is_some_and(|entry| entry.options.policy != self.policy)
        });
        let mut job = self.ranks;
        // This launcher's default does not apply to a job that was submitted to start at once.
        job.iter_mut().for_each(|job| _ = job.queue.enabled.get_or_insert(false));
        Ok(InvokeRequest {
            key,
            input,
            args: self.args,
            timeout: (!self.default_timeout).then(|| Duration::from_millis(self.timeout_ms)),
            policy: is_explicit.then_some(self.policy),
            scheduling: self.scheduling,
            pin: self.pin.into_iter().map(NodeId).collect(),
            idempotency: None,
            trace: u128::from_str_radix(&self.trace, 16).unwrap_or(0),
            caller_span: self.caller_span,
            job,
            actor: self.actor,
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

/// Encodes a call's record with its output and log. Small payloads and the details come first, so
/// that they are read together with the record. The details extend to the first large payload.
pub fn encode_outcome(mut record: CallRecord, output: &Bytes, log: &Bytes) -> Bytes {
    let is_small = |bytes: &Bytes| bytes.len() <= INLINE_MAX;
    let inline_lens =
        [output, log].map(|bytes| if is_small(bytes) { bytes.len() as u64 } else { 0 });
    let mut details = Vec::new();
    record.details.encode_into(&mut details);
    let mut from = inline_lens.iter().sum::<u64>() + details.len() as u64;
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
    let mut parts =
        [(is_small(output), &output[..]), (is_small(log), &log[..]), (true, &details[..])];
    parts.sort_by_key(|(is_first, _)| !is_first);
    join(&faasm_wire::encode(&record), &parts.map(|(_, bytes)| bytes))
}

/// Decodes a record from the first chunk of an outcome. Large payloads remain references into the
/// row.
pub fn decode_outcome(bytes: &Bytes) -> Result<StoredRecord, CallError> {
    let (head, mut rest) = split(bytes)?;
    let mut record: CallRecord = faasm_wire::decode("record", &head).map_err(malformed)?;
    for payload in [&mut record.output, &mut record.log] {
        if let PayloadRef::Recorded(bytes) = payload {
            rest.truncate(usize::try_from(bytes.offset).unwrap_or(usize::MAX));
            bytes.offset += (HEADER_LEN + head.len()) as u64;
        }
    }
    let stored = StoredRecord::read(record, &mut rest);
    let mut stored = stored.ok_or_else(|| malformed("the payloads are truncated"))?;
    stored.record.details = RecordDetails::decode(&rest).map_err(malformed)?;
    Ok(stored)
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

#[cfg(test)]
mod tests {
    use faasm_wire::calls::record_details::RetainedRequest;

    use super::*;
    use crate::stored::empty_record;

    #[test]
    fn details_are_found_between_small_and_large_payloads() {
        let request = RetainedRequest::if_small(&["a".into()], b"input");
        let [small, large] = [3, INLINE_MAX + 1].map(|len| Bytes::from(vec![b'{'; len]));
        // Without details, the encoding is that of earlier releases.
        for details in [RecordDetails::default(), RecordDetails { request, ..Default::default() }] {
            for (output, log) in
                [(&small, &small), (&small, &large), (&large, &small), (&large, &large)]
            {
                let mut record = empty_record(CallId(1), "u", "f", NodeId(1));
                record.details = details.clone();
                let encoded = encode_outcome(record, output, log);
                let stored = decode_outcome(&encoded).unwrap();
                assert_eq!(stored.record.details, details);
                let read = |reference, inline: &Bytes| match reference {
                    PayloadRef::Recorded(at) => {
                        encoded.slice(at.offset as usize..).slice(..at.len as usize)
                    }
                    _ => inline.clone(),
                };
                assert_eq!(read(stored.record.output, &stored.output), output);
                assert_eq!(read(stored.record.log, &stored.log), log);
            }
        }
    }
}
