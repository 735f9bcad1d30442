//! Builds the record of a call from a row, a running call, or an outcome.

use bytes::Bytes;
use faasm_calls::completion::CallOutcome;
use faasm_calls::live::LiveCall;
use faasm_calls::ports::CallPorts;
use faasm_calls::recent_outcomes::ChainedOutcome;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, Incarnation, NodeId};
use faasm_wire::calls::record_details::RecordDetails;
use faasm_wire::calls::records::{CallRow, ListRows, RowPhase};
use faasm_wire::calls::{CallPhase, CallRecord, CallTimes, FunctionWork, PayloadRef};

/// The bytes that the encoding of typical details adds, which are reserved to avoid reallocation.
const DETAILS_OVERHEAD: usize = 128;

/// A record with its inline payloads.
#[derive(Debug, Clone)]
pub struct StoredRecord {
    pub record: CallRecord,
    pub output: Bytes,
    pub log: Bytes,
}

impl From<CallRecord> for StoredRecord {
    fn from(record: CallRecord) -> Self {
        Self { record, output: Bytes::new(), log: Bytes::new() }
    }
}

impl StoredRecord {
    pub(super) fn new(record: CallRecord, [output, log]: [(PayloadRef, Bytes); 2]) -> Self {
        let record = CallRecord { output: output.0, log: log.0, ..record };
        Self { record, output: output.1, log: log.1 }
    }

    /// Parses a message. Returns `None` if its body does not match the record.
    pub fn from_wire(record: CallRecord, mut body: Bytes) -> Option<Self> {
        let mut stored = Self::read(record, &mut body)?;
        stored.record.details = RecordDetails::decode(&body).ok()?;
        Some(stored)
    }

    /// Takes the inline payloads of a record from the front of `bytes`.
    pub(super) fn read(record: CallRecord, bytes: &mut Bytes) -> Option<Self> {
        let mut take = |reference| match reference {
            PayloadRef::Inline(len) => {
                (len <= bytes.len() as u64).then(|| bytes.split_to(len as usize))
            }
            PayloadRef::Remote(_) | PayloadRef::Recorded(_) => Some(Bytes::new()),
        };
        Some(Self { output: take(record.output)?, log: take(record.log)?, record })
    }

    /// The variable part of its size in memory. Strings count too, because peers control them.
    pub(super) fn heap_size(&self) -> usize {
        let CallRecord { user, name, result, work, http, details, .. } = &self.record;
        let detail = match result {
            Some(Err(error)) => error.detail.len(),
            _ => 0,
        };
        let work: usize =
            work.iter().map(|row| size_of::<FunctionWork>() + row.function.len()).sum();
        let http = http.as_ref().map_or(0, |http| http.bytes());
        let payloads = self.output.len() + self.log.len();
        payloads + user.len() + name.len() + detail + work + http + details.heap_size()
    }

    /// The body of a message that carries this record.
    pub fn body(&self) -> Bytes {
        let mut body = Vec::with_capacity(self.heap_size() + DETAILS_OVERHEAD);
        body.extend_from_slice(&self.output);
        body.extend_from_slice(&self.log);
        self.record.details.encode_into(&mut body);
        body.into()
    }

    /// The record of a call that has not completed, as far as its row describes it.
    pub(super) fn from_row(row: &CallRow) -> Self {
        Self::from(CallRecord {
            coordinator_session: row.session,
            attempt: Attempt::first_of(row.fencing_token, row.prior_attempts),
            phase: if row.session == 0 { CallPhase::Queued } else { CallPhase::Running },
            requested_us: row.requested_us,
            ..empty_record(row.call, &row.user, &row.name, row.coordinator)
        })
    }

    /// The record of a chained call that is on this node.
    pub(super) fn from_live_child(node: &CallPorts, live: &LiveCall) -> Self {
        let LiveCall { ref spec, attempt, accepted_us, .. } = *live;
        let is_queued = live.phase() == CallPhase::Queued;
        Self::from(CallRecord {
            parent: spec.parent(),
            coordinator_incarnation: node.incarnation,
            coordinator_session: node.consensus.own_session().unwrap_or_default(),
            node: Some(node.me),
            attempt,
            phase: if is_queued { CallPhase::Queued } else { CallPhase::Running },
            times: CallTimes { accepted_us, started_us: live.control.started_us(), ended_us: 0 },
            requested_us: accepted_us,
            trace: spec.tree.trace,
            job: spec.role.job().map(|job| job.record()),
            details: RecordDetails {
                wait_reason: live.wait_reason(node),
                ..RecordDetails::of_version(spec.entry.meta.number)
            },
            ..empty_record(spec.call, spec.key.user.as_str(), &spec.label(), node.me)
        })
    }

    /// The record of a completed chained call that originated here, without its output.
    pub(super) fn from_completed_child(node: &CallPorts, child: &ChainedOutcome) -> Self {
        let ChainedOutcome { call, ref key, parent, ref outcome, trace, .. } = *child;
        let record = CallRecord {
            parent,
            coordinator_incarnation: node.incarnation,
            requested_us: outcome.times.accepted_us,
            trace,
            details: RecordDetails::of_version(child.version_number),
            ..empty_record(call, key.user.as_str(), key.name.as_str(), node.me)
        };
        Self::new(with_outcome(record, outcome), [outcome.output.to_wire(), outcome.log.to_wire()])
    }

    /// Marks a non-durable call as failed because its coordinator was lost.
    pub(super) fn into_lost(mut self) -> Self {
        let record = &mut self.record;
        let detail = format!("the call's coordinator {} was lost", record.coordinator);
        record.phase = CallPhase::Done;
        record.node.get_or_insert(record.coordinator);
        record.result = Some(Err(CallError::new(Errno::HostLost, detail)));
        self
    }

    pub(super) fn is_complete(&self) -> bool {
        self.record.phase == CallPhase::Done
    }

    /// Its sort key in listings.
    pub(super) fn position(&self) -> (u64, CallId) {
        (self.record.requested_us, self.record.call)
    }

    /// Whether it matches the filters of a listing.
    pub(super) fn matches(&self, list: &ListRows) -> bool {
        list.matches_call(&self.record.user, &self.record.name, self.row_phase())
            && list.after.is_none_or(|after| self.position() < after)
    }

    /// Converts it to an entry of a listing.
    pub(super) fn to_row(&self) -> CallRow {
        let record = &self.record;
        CallRow {
            call: record.call,
            user: record.user.clone(),
            name: record.name.clone(),
            schedule: String::new(),
            requested_us: record.requested_us,
            phase: self.row_phase(),
            fencing_token: 0,
            prior_attempts: record.attempt.tries(),
            coordinator: record.coordinator,
            session: record.coordinator_session,
            due_ms: 0,
            ended_ms: record.times.ended_us / 1000,
            retention_ms: 0,
            code: record.result.as_ref().map_or(0, result_code),
            node: record.node.unwrap_or(record.coordinator),
            spec_len: 0,
            outcome_len: 0,
        }
    }

    /// Whether the call has completed without success, and was not cancelled.
    pub(super) fn is_failure(&self) -> bool {
        self.row_phase() == RowPhase::Failed
            && !matches!(&self.record.result, Some(Err(error)) if error.code == Errno::Cancelled)
    }

    fn row_phase(&self) -> RowPhase {
        let is_server_error = self.record.http.as_ref().is_some_and(|http| http.is_server_error());
        match (self.record.phase, &self.record.result) {
            (CallPhase::Queued, _) => RowPhase::Waiting,
            (CallPhase::Running, _) => RowPhase::Running,
            (CallPhase::Done, Some(Ok(0))) if !is_server_error => RowPhase::Succeeded,
            (CallPhase::Done, _) => RowPhase::Failed,
        }
    }
}

/// Adds an outcome to a record, without the output and log.
pub(super) fn with_outcome(record: CallRecord, outcome: &CallOutcome) -> CallRecord {
    CallRecord {
        node: Some(outcome.node),
        attempt: outcome.attempt,
        phase: CallPhase::Done,
        result: Some(outcome.result.clone()),
        times: outcome.times,
        work: outcome.work.clone(),
        details: RecordDetails { children: outcome.children.clone(), ..record.details },
        ..record
    }
}

/// Encodes a result as a row stores it: the return code, or a negative error code.
pub(super) fn result_code(result: &Result<u8, CallError>) -> i32 {
    result.as_ref().map_or_else(|error| error.code.code(), |code| i32::from(*code))
}

pub(super) fn empty_record(
    call: CallId,
    user: &str,
    name: &str,
    coordinator: NodeId,
) -> CallRecord {
    CallRecord {
        call,
        user: user.to_owned(),
        name: name.to_owned(),
        parent: None,
        coordinator,
        coordinator_incarnation: Incarnation(0),
        coordinator_session: 0,
        node: None,
        attempt: Attempt(0),
        phase: CallPhase::Queued,
        result: None,
        output: PayloadRef::Inline(0),
        log: PayloadRef::Inline(0),
        times: CallTimes::default(),
        requested_us: 0,
        work: Vec::new(),
        trace: 0,
        job: None,
        http: None,
        details: RecordDetails::default(),
    }
}
