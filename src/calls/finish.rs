//! Delivers the outcome of a call. A call *finishes* on the node that ran it, is *reported* to its
//! origin if that is another node, and *completes* on its origin.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::{TaskOutcome, TerminationReason};
use faasm_types::errno::Errno;
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::MalformedMessage;
use faasm_wire::calls::endpoint::is_server_error;
use faasm_wire::calls::{
    CallDone, CallMessage, CallTimes, CapacityReport, FunctionWork, INLINE_MAX, OutputReader,
};

use super::child_outputs::output_dropped_error;
use super::completion::{CallOutcome, CallPayload};
use super::live::LiveCall;
use super::role::CallRole;
use super::spec::CallSpec;
use super::tree::{CallOrigin, CancelScope, TreeEvent};
use super::{Calls, metrics as names, spans};

/// More than the number of calls that a node can hold.
const MAX_DEFERRED_REPORTS: usize = 100_000;
/// A parent can read this much of the end of a log that is in its node's memory.
const MAX_KEPT_LOG_BYTES: usize = 1 << 20;

impl Calls {
    /// Handles the termination of a call's instance, or of the last rank of a job.
    pub fn finish(self: &Arc<Self>, live: &Arc<LiveCall>, task: TaskOutcome) {
        self.finish_on(live, task, (self.node.me, 0));
    }

    /// Like [`Self::finish`], with the node that did the work and the generation of its actor.
    pub(super) fn finish_on(
        self: &Arc<Self>,
        live: &Arc<LiveCall>,
        mut task: TaskOutcome,
        (node, generation): (NodeId, u64),
    ) {
        if let Some(endpoint) = live.endpoint.get() {
            endpoint.finish(&mut task);
        }
        self.final_stacks.retain(live);
        let times = CallTimes { accepted_us: live.accepted_us, ..task.times };
        let own_work = live.spec.role.job().is_none().then(|| {
            let busy_us = times.ended_us.saturating_sub(times.started_us);
            if matches!(live.spec.role, CallRole::Plain) && task.result.is_ok() {
                live.spec.usage.record_duration(Duration::from_micros(busy_us));
            }
            FunctionWork { node, function: live.spec.label(), calls: 1, busy_us }
        });
        let (work, children) = live.final_totals(own_work);
        // The calls of an actor are its messages.
        if live.spec.role.activation().is_none() {
            self.record_metrics(live, &task);
        }
        let rank = live.rank.get().map(|rank| rank.clone().finish());
        let outcome = CallOutcome {
            result: task.result,
            output: CallPayload::InMemory(task.output),
            // A rank's output is in the log of its job.
            log: CallPayload::InMemory(if rank.is_some() { Bytes::new() } else { task.log }),
            times,
            node,
            attempt: live.attempt,
            // True for a job that was aborted while it waited for capacity.
            never_started: times.started_us == 0 && live.control.termination_reason().is_some(),
            work,
            rank,
            children,
            generation,
        };
        // A small output for another node travels with the report, so it is never spilled here.
        let len = outcome.output.memory_len();
        let stays_here = live.caller.is_none() || len > INLINE_MAX;
        match live.output_reader(self.node.me) {
            Some(reader) if stays_here && self.should_spill(&live.spec.user, len) => {
                let (calls, live) = (self.clone(), live.clone());
                self.node.spawn(async move {
                    let outcome = calls.spill(&live.spec, reader, outcome).await;
                    calls.release(&live, outcome);
                });
            }
            _ => self.release(live, outcome),
        }
    }

    fn record_metrics(&self, live: &LiveCall, task: &TaskOutcome) {
        // Its messages count instead. Its lifetime is not a latency.
        if live.spec.role.activation().is_some() {
            return;
        }
        match &task.result {
            Ok(_) => self.succeeded.increment(1),
            Err(error) => {
                metrics::counter!(names::COMPLETED, "result" => error.code.name()).increment(1);
            }
        }
        let latency_us = task.times.ended_us.saturating_sub(live.accepted_us);
        self.latency.record(latency_us as f64 / 1e6);
        // A job counts as one call of its function.
        if !matches!(live.spec.role, CallRole::Rank(..)) {
            let status = live.endpoint.get().and_then(|endpoint| endpoint.status());
            let code = match &task.result {
                Ok(0) if status.is_some_and(is_server_error) => Errno::Failed.code(),
                Ok(code) => i32::from(*code),
                Err(error) => error.code.code(),
            };
            live.spec.usage.completed.record(code, latency_us);
            let has_failed = code != 0 && code != Errno::Cancelled.code();
            if has_failed && live.spec.tree.depth == 0 && live.spec.role.job().is_none() {
                self.payloads.retain_failure_log(&live.spec, live.attempt, &task.log);
            }
        }
    }

    /// Releases a call's permits and global locks. The outcome is delivered only after the locks
    /// are released.
    pub(super) fn release(self: &Arc<Self>, live: &Arc<LiveCall>, outcome: CallOutcome) {
        tracing::debug!(call = %live.spec.call, result = ?outcome.result, "call finished");
        if let Some(spans) = &self.node.spans {
            spans.record(spans::finished_span(live, &outcome));
        }
        if live.control.termination_reason().is_some() {
            self.cancel_here(CancelScope::Children(live.id()));
        }
        live.release();
        let finished = TreeEvent::Finished(live.clone(), Box::new(outcome));
        let Some(released) = self.node.consensus.release_locks(live.spec.call) else {
            return self.handle(finished);
        };
        let calls = self.clone();
        self.node.spawn(async move {
            // The panic hook logs a panic, and the caller must still receive the outcome.
            let _ = faasm_util::actor::catch_panic(released).await;
            calls.handle(finished);
        });
    }

    /// Sends an outcome to the call's origin.
    ///
    /// Without a session the result is discarded, because the origin may have retried the call
    /// elsewhere. The attempt is reported as lost later: if the same session recovers, the origin
    /// has no other way to find out.
    #[inline(never)]
    pub(super) fn report(&self, to: NodeId, live: &LiveCall, outcome: Box<CallOutcome>) {
        let lapsed = !self.node.consensus.session_is_live();
        let outcome = match lapsed {
            true => outcome.with_error(TerminationReason::SessionLapsed.error()),
            false => *outcome,
        };
        let outcome = match live.output_reader(self.node.me) {
            Some(reader) if outcome.output.memory_len() > INLINE_MAX => {
                self.pin_in_memory(&live.spec, reader, outcome)
            }
            _ => outcome,
        };
        self.payloads.expect_fetch(live.spec.call, &outcome);
        let [(output, output_bytes), (log, log_bytes)] =
            self.payloads.to_wire(&live.spec, &outcome);
        let done = CallDone {
            call: live.spec.call,
            attempt: live.attempt,
            result: outcome.result,
            output,
            log,
            times: outcome.times,
            work: outcome.work,
            clock: self.clock.timestamp(),
            capacity: CapacityReport::default(),
            rank: outcome.rank,
            children: outcome.children,
        };
        if lapsed {
            let mut deferred = self.deferred_reports.lock();
            if deferred.len() < MAX_DEFERRED_REPORTS {
                deferred.push((to, done));
            }
            return;
        }
        let body = match log_bytes.is_empty() {
            true => output_bytes,
            false => [output_bytes, log_bytes].concat().into(),
        };
        let message = self.done_message(to, done, live.peak_memory.load(Ordering::Relaxed));
        if let Err(error) = self.node.net.send(to, &message, body) {
            tracing::debug!(call = %live.spec.call, %error, "failed to report a call's result");
        }
    }

    /// Sends the reports that were deferred while this node had no session.
    pub(super) fn send_deferred_reports(&self) {
        for (node, done) in std::mem::take(&mut *self.deferred_reports.lock()) {
            self.node.notify(node, &self.done_message(node, done, 0));
        }
    }

    /// Adds this node's current load to a report.
    fn done_message(&self, to: NodeId, done: CallDone, peak_memory: u64) -> CallMessage {
        let scheduler = &self.node.scheduler;
        if !self.node.allows_reservations() {
            return CallMessage::Done(CallDone { capacity: scheduler.capacity(), ..done });
        }
        let resources = Box::new(scheduler.resources_for(to));
        let done = Box::new(CallDone { capacity: resources.capacity, ..done });
        CallMessage::ScheduledDone(done, resources, peak_memory)
    }

    /// Handles another node's report of a call's outcome. The scheduler must already have the load
    /// that came with it, because the parent may chain its next call as soon as it wakes.
    pub fn on_report(
        self: &Arc<Self>,
        node: NodeId,
        done: CallDone,
        peak_memory: u64,
        mut body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let CallDone { call, attempt, result, times, work, rank, children, .. } = done;
        let output = CallPayload::from_wire(&done.output, &mut body);
        let log = CallPayload::from_wire(&done.log, &mut body);
        let (Some(output), Some(log), true) = (output, log, body.is_empty()) else {
            let reason = "the body does not match its declared length".to_owned();
            return Err(MalformedMessage { what: "call result", reason });
        };
        self.clock.observe(done.clock);
        let never_started = times.started_us == 0;
        let outcome = CallOutcome {
            result,
            output,
            log,
            times,
            node,
            attempt,
            never_started,
            work,
            rank,
            children,
            generation: 0,
        };
        self.handle(TreeEvent::Reported(call, Box::new(outcome), peak_memory));
        self.node.scheduler.dispatch();
        Ok(())
    }

    #[inline(never)]
    pub(super) fn complete(
        self: &Arc<Self>,
        spec: Arc<CallSpec>,
        origin: CallOrigin,
        outcome: Box<CallOutcome>,
    ) {
        let mut outcome = outcome.with_timestamps();
        if let (Some(rejection), Err(error), true) =
            (origin.rejection, &outcome.result, outcome.never_started)
            && matches!(error.code, Errno::Full | Errno::Quota)
        {
            // The caller may have stopped waiting.
            let _ = rejection.send(error.clone());
        }
        let Some(parent) = origin.parent else {
            // The output of a root is accounted for with its record.
            drop(spec);
            return origin.completion.complete(outcome, None);
        };
        let len = outcome.output.memory_len();
        let should_spill = self.should_spill(&spec.user, len);
        let kept_log = kept_log(&parent, &outcome);
        let reserve =
            |log: &CallPayload| self.accounts.budget.reserve(&spec.user, len + log.memory_len());
        let (share, kept_log) = match reserve(&kept_log) {
            Err(_) if kept_log.memory_len() > 0 => {
                (reserve(&CallPayload::EMPTY), CallPayload::EMPTY)
            }
            share => (share, kept_log),
        };
        if let Err(error) = &share {
            outcome = outcome.with_error(output_dropped_error(error));
        }
        let is_listed = parent.on_child_completed(&spec, &outcome);
        self.recent_outcomes.lock().push(&spec, &outcome, is_listed, clock::now());
        // The parent has added these to its totals, and may keep the outcome for long.
        outcome.work = Vec::new();
        outcome.children = None;
        // The log may share its buffer with a small output.
        if let (CallPayload::InMemory(output), 1..=INLINE_MAX, 1..) =
            (&mut outcome.output, len, outcome.log.memory_len())
        {
            *output = Bytes::copy_from_slice(output);
        }
        outcome.log = kept_log;
        let (completion, share) = (origin.completion, share.ok());
        if should_spill && share.is_some() {
            let reader = OutputReader { node: self.node.me, call: parent.spec.call };
            let calls = self.clone();
            return self.node.spawn(async move {
                let outcome = calls.spill(&spec, reader, outcome).await;
                drop(spec);
                let share =
                    share.filter(|_| outcome.output.memory_len() + outcome.log.memory_len() > 0);
                completion.complete(outcome, share);
            });
        }
        // Free the input before waking the caller, whose next call may need that memory.
        drop(spec);
        completion.complete(outcome, share);
    }
}

/// The part of a child's log that its parent may read.
fn kept_log(parent: &LiveCall, outcome: &CallOutcome) -> CallPayload {
    let has_answered = outcome.result == Ok(0) && outcome.output != CallPayload::EMPTY;
    if has_answered || !parent.keeps_child_logs.load(Ordering::Relaxed) {
        return CallPayload::EMPTY;
    }
    match &outcome.log {
        // Copied, because a slice would keep the whole buffer alive.
        CallPayload::InMemory(log) => {
            let end = &log[log.len().saturating_sub(MAX_KEPT_LOG_BYTES)..];
            CallPayload::InMemory(Bytes::copy_from_slice(end))
        }
        stored => stored.clone(),
    }
}
