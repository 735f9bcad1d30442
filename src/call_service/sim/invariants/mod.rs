//! The properties that must hold in every run, one per file.

mod attempts_are_current;
mod durable_records_last;
mod every_call_ends;
mod no_call_ends_twice;
pub mod nothing_leaks;
mod reservations_fit;
mod results_are_right;
mod retries_are_counted;
mod retries_do_not_overlap;
mod runs_at_most_once;
mod starts_are_allowed;
mod trees_end_together;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_harness::Violation;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, NodeId};
use faasm_wire::calls::CallRecord;

use super::guests::GuestProgram;
use super::world::SimCallNode;

/// The part of a call's outcome that all observers must agree on.
pub type ObservedResult = Result<u8, Errno>;

/// One run of one attempt.
#[derive(Debug, Clone)]
pub struct AttemptRun {
    pub call: CallId,
    pub attempt: Attempt,
    pub root: CallId,
    pub coordinator: NodeId,
    /// The node that sent it, if it was another one.
    pub sent_by: Option<NodeId>,
    /// When that node or the root's coordinator was killed.
    pub parent_lost: Option<Instant>,
    pub node: NodeId,
    pub fencing_token: u32,
    /// The session of its node when it began.
    pub session: u64,
    pub user: String,
    /// Its user's quota. Only one user has one.
    pub quota: u32,
    pub retries: u32,
    pub deadline: Instant,
    pub started: Instant,
    /// The earliest time at which it chains calls or returns.
    pub works_until: Instant,
    /// In thousandths.
    pub reserved_cpus: u32,
    pub reserved_memory: u64,
    pub ended: Option<ObservedResult>,
    /// Its node was killed.
    pub killed: bool,
}

/// A root call whose id a client has received.
#[derive(Debug, Clone)]
pub struct AcknowledgedCall {
    pub program: GuestProgram,
    pub deadline: Instant,
    pub coordinator: NodeId,
    pub cancelled: Option<Instant>,
    pub seen: Option<(ObservedResult, String)>,
    /// Its coordinator was killed or lost its session, so other nodes may declare the call lost.
    pub coordinator_was_lost: bool,
    /// No observer may ever see a different outcome of a durable call.
    pub is_durable: bool,
}

/// A client request that has no response yet.
#[derive(Debug, Clone)]
pub struct OpenRequest {
    pub node: NodeId,
    pub due: Instant,
    pub what: String,
}

/// The history of a run, and the first violation.
#[derive(Default)]
pub struct CallInvariants {
    pub executions: Vec<AttemptRun>,
    pub acknowledged: BTreeMap<CallId, AcknowledgedCall>,
    pub open: BTreeMap<u64, OpenRequest>,
    pub last_fault: Option<Instant>,
    pub impatient_clients: bool,
    pub answers: u64,
    workers: usize,
    /// The newest attempt of each call that began, and when.
    newest: BTreeMap<CallId, (Attempt, Instant)>,
    violation: Option<Violation>,
}

impl CallInvariants {
    pub fn new(impatient_clients: bool, workers: usize) -> Self {
        Self { impatient_clients, workers, ..Self::default() }
    }

    /// Records a violation. Only the first is reported.
    pub fn fail(&mut self, reason: String) {
        self.violation.get_or_insert(Violation(reason));
    }

    fn note(&mut self, checked: Result<(), Violation>) {
        if let Err(Violation(reason)) = checked {
            self.fail(reason);
        }
    }

    /// Whether no fault has occurred for `length`.
    pub fn is_fault_free_for(&self, now: Instant, length: Duration) -> bool {
        self.last_fault.is_none_or(|at| now.saturating_duration_since(at) > length)
    }

    /// Records the start of an instance, and returns the number of its execution.
    pub fn on_start(
        &mut self,
        execution: AttemptRun,
        session_is_live: bool,
        lasts: impl Fn(&AttemptRun) -> bool,
    ) -> u64 {
        self.note(runs_at_most_once::check(&self.executions, &execution));
        self.note(reservations_fit::check(&self.executions, &execution, self.workers));
        self.note(retries_do_not_overlap::check(&self.executions, &execution, lasts));
        let checked = starts_are_allowed::check(&self.executions, &execution, session_is_live);
        self.note(checked);
        self.note(retries_are_counted::start(&self.executions, &execution));
        let began = (execution.attempt, execution.started);
        let newest = self.newest.entry(execution.call).or_insert(began);
        *newest = (*newest).max(began);
        self.executions.push(execution);
        self.executions.len() as u64 - 1
    }

    pub fn on_exit(&mut self, number: u64, end: ObservedResult) {
        if let Some(execution) = self.executions.get_mut(number as usize) {
            execution.ended = Some(end);
        }
    }

    /// Checks an outcome that a client has observed.
    pub fn seen(&mut self, call: CallId, end: ObservedResult, by: String) {
        self.answers += 1;
        let quiet = self.last_fault.is_none() && !self.impatient_clients;
        let Some(acknowledged) = self.acknowledged.get_mut(&call) else { return };
        let checked = no_call_ends_twice::check(call, acknowledged, &end, &by)
            .and_then(|()| results_are_right::check(call, acknowledged, &end, quiet));
        acknowledged.seen.get_or_insert((end, by));
        self.note(checked);
    }

    /// The record of a completed call names this attempt.
    pub fn final_attempt(&mut self, call: CallId, attempt: Attempt) {
        if self.acknowledged.get(&call).is_some_and(|acknowledged| acknowledged.is_durable) {
            self.note(retries_are_counted::record(&self.executions, call, attempt));
        }
    }

    /// A client looked a call up; `before` is what was known of it when the lookup began.
    pub fn check_lookup(
        &mut self,
        call: CallId,
        before: &AcknowledgedCall,
        found: &Result<CallRecord, CallError>,
    ) {
        self.note(durable_records_last::check(call, before, found));
    }

    /// Checks an output that a client has received against its record.
    pub fn output(
        &mut self,
        call: CallId,
        end: ObservedResult,
        attempt: Option<Attempt>,
        output: &[u8],
    ) {
        let checked = attempts_are_current::check(&self.executions, call, end, attempt, output);
        self.note(checked);
    }

    pub fn on_killed(&mut self, node: NodeId, now: Instant) {
        let above = |e: &&mut AttemptRun| e.coordinator == node || e.sent_by == Some(node);
        for execution in self.executions.iter_mut().filter(above) {
            execution.parent_lost.get_or_insert(now);
        }
        for execution in self.executions.iter_mut().filter(|e| e.node == node) {
            execution.killed |= execution.ended.is_none();
        }
        self.open.retain(|_, open| open.node != node);
        for acknowledged in self.acknowledged.values_mut() {
            acknowledged.coordinator_was_lost |= acknowledged.coordinator == node;
        }
    }

    /// Extends the deadlines of the requests on a node that was paused.
    pub fn on_paused(&mut self, node: NodeId, length: Duration) {
        for open in self.open.values_mut().filter(|open| open.node == node) {
            open.due += length;
        }
    }

    /// The periodic checks.
    pub fn check(&mut self, now: Instant, runs: impl Fn(NodeId) -> bool) -> Result<(), Violation> {
        let checked = every_call_ends::answered(&self.open, now, runs);
        self.note(checked);
        let checked = trees_end_together::check(self, now);
        self.note(checked);
        self.violation.clone().map_or(Ok(()), Err)
    }

    /// The final checks, after all faults are healed and all deadlines have passed.
    pub fn check_final_state(
        &self,
        nodes: &BTreeMap<NodeId, SimCallNode>,
    ) -> Result<(), Violation> {
        every_call_ends::settled(&self.open, &self.executions)?;
        nodes.values().try_for_each(nothing_leaks::check)
    }
}
