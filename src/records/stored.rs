//! Builds the record of a call from a row, a running call, or an outcome.

use bytes::Bytes;

use crate::calls::completion::CallEnd;
use crate::calls::live::LiveCall;
use crate::calls::ports::CallPorts;
use crate::calls::recent_ends::ChainedEnd;
use crate::errno::{CallError, Errno};
use crate::id::{Attempt, CallId, Incarnation, NodeId};
use crate::wire::calls::{CallPhase, CallRecord, CallTimes, FunctionWork, PayloadRef};
use crate::wire::records::{CallRow, ListRows, RowPhase};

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

    /// Parses a message. Returns `None` if the length of its body does not match the record.
    pub fn from_wire(record: CallRecord, mut body: Bytes) -> Option<Self> {
        Self::read(record, &mut body).filter(|_| body.is_empty())
    }

    /// Takes the inline payloads of a record from the front of `bytes`.
    pub(super) fn read(record: CallRecord, bytes: &mut Bytes) -> Option<Self> {
        let mut take = |place| match place {
            PayloadRef::Inline(len) => {
                (len <= bytes.len() as u64).then(|| bytes.split_to(len as usize))
            }
            PayloadRef::At(_) | PayloadRef::Recorded(_) => Some(Bytes::new()),
        };
        Some(Self { output: take(record.output)?, log: take(record.log)?, record })
    }

    /// The variable part of its size in memory. Strings count too, because peers control them.
    pub(super) fn bytes(&self) -> usize {
        let CallRecord { user, name, result, work, .. } = &self.record;
        let detail = match result {
            Some(Err(error)) => error.detail.len(),
            _ => 0,
        };
        let work: usize =
            work.iter().map(|row| size_of::<FunctionWork>() + row.function.len()).sum();
        self.output.len() + self.log.len() + user.len() + name.len() + detail + work
    }

    /// The body of a message that carries this record.
    pub fn body(&self) -> Bytes {
        [&self.output[..], &self.log[..]].concat().into()
    }

    /// The record of a call that has not completed, as far as its row describes it.
    pub(super) fn of_row(row: &CallRow) -> Self {
        Self::from(CallRecord {
            home_session: row.session,
            attempt: Attempt::first_of(row.term, row.tries),
            phase: if row.session == 0 { CallPhase::Queued } else { CallPhase::Running },
            requested_us: row.requested_us,
            ..blank(row.call, &row.user, &row.name, row.home)
        })
    }

    /// The record of a chained call that is on this node.
    pub(super) fn of_living_child(node: &CallPorts, live: &LiveCall) -> Self {
        let LiveCall { ref spec, attempt, accepted_us, .. } = *live;
        let is_queued = live.phase() == CallPhase::Queued;
        Self::from(CallRecord {
            parent: spec.parent(),
            home_incarnation: node.incarnation,
            home_session: node.registry.own_session().unwrap_or_default(),
            node: Some(node.me),
            attempt,
            phase: if is_queued { CallPhase::Queued } else { CallPhase::Running },
            times: CallTimes { accepted_us, started_us: live.control.started_us(), ended_us: 0 },
            requested_us: accepted_us,
            trace: spec.tree.trace,
            job: spec.role.job().map(|job| job.record()),
            ..blank(spec.call, spec.key.user.as_str(), &spec.label(), node.me)
        })
    }

    /// The record of a completed chained call that originated here, without its output.
    pub(super) fn of_ended_child(node: &CallPorts, end: &ChainedEnd) -> Self {
        let ChainedEnd { call, ref key, parent, ref ended, trace, .. } = *end;
        let record = CallRecord {
            parent,
            home_incarnation: node.incarnation,
            requested_us: ended.times.accepted_us,
            trace,
            ..blank(call, key.user.as_str(), key.name.as_str(), node.me)
        };
        Self::new(with_end(record, ended), [ended.output.to_wire(), ended.log.to_wire()])
    }

    /// Marks a non-durable call as failed because its coordinator was lost.
    pub(super) fn lost(mut self) -> Self {
        let record = &mut self.record;
        let detail = format!("the call's coordinator {} was lost", record.home);
        record.phase = CallPhase::Done;
        record.node.get_or_insert(record.home);
        record.result = Some(Err(CallError::new(Errno::HostLost, detail)));
        self
    }

    pub(super) fn has_ended(&self) -> bool {
        self.record.phase == CallPhase::Done
    }

    /// Its sort key in listings.
    pub(super) fn position(&self) -> (u64, CallId) {
        (self.record.requested_us, self.record.call)
    }

    /// Whether it matches the filters of a listing.
    pub(super) fn fits(&self, list: &ListRows) -> bool {
        list.asks_for(&self.record.user, &self.record.name, self.row_phase())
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
            term: 0,
            tries: record.attempt.tries(),
            home: record.home,
            session: record.home_session,
            due_ms: 0,
            ended_ms: record.times.ended_us / 1000,
            keep_ms: 0,
            code: record.result.as_ref().map_or(0, code_of),
            node: record.node.unwrap_or(record.home),
            order: 0,
            end: 0,
        }
    }

    fn row_phase(&self) -> RowPhase {
        match (self.record.phase, &self.record.result) {
            (CallPhase::Queued, _) => RowPhase::Waiting,
            (CallPhase::Running, _) => RowPhase::Running,
            (CallPhase::Done, Some(Ok(0))) => RowPhase::Ended,
            (CallPhase::Done, _) => RowPhase::Failed,
        }
    }
}

/// Adds an outcome to a record, without the output and log.
pub(super) fn with_end(record: CallRecord, end: &CallEnd) -> CallRecord {
    CallRecord {
        node: Some(end.node),
        attempt: end.attempt,
        phase: CallPhase::Done,
        result: Some(end.result.clone()),
        times: end.times,
        work: end.work.clone(),
        ..record
    }
}

/// Encodes a result as a row stores it: the return code, or a negative error code.
pub(super) fn code_of(result: &Result<u8, CallError>) -> i32 {
    match result {
        Ok(result) => i32::from(*result),
        Err(error) => error.code.code(),
    }
}

fn blank(call: CallId, user: &str, name: &str, home: NodeId) -> CallRecord {
    CallRecord {
        call,
        user: user.to_owned(),
        name: name.to_owned(),
        parent: None,
        home,
        home_incarnation: Incarnation(0),
        home_session: 0,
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
    }
}
