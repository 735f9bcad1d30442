//! Delivers the outcome of a call. A call *finishes* on the node that ran it, is *reported* to its
//! origin if that is another node, and *completes* on its origin.

use std::sync::Arc;

use bytes::Bytes;

use super::child_outputs::output_not_kept;
use super::completion::{CallEnd, CallPayload};
use super::live::LiveCall;
use super::spec::CallSpec;
use super::tree::{CallMaker, CancelScope, TreeEvent};
use super::{Calls, metrics as names, spans};
use crate::clock;
use crate::errno::Errno;
use crate::id::NodeId;
use crate::instance::{EndReason, JobOutcome};
use crate::wire::MalformedMessage;
use crate::wire::calls::{
    CallDone, CallMessage, CallTimes, FunctionWork, INLINE_MAX, OutputReader,
};

/// More than the number of calls that a node can hold.
const MOST_UNREPORTED: usize = 100_000;

impl Calls {
    /// Handles the termination of a call's instance, or of the last rank of a job.
    pub fn finish(self: &Arc<Self>, live: &Arc<LiveCall>, outcome: JobOutcome) {
        let node = self.node.me;
        let times = CallTimes { accepted_us: live.accepted_us, ..outcome.times };
        if live.spec.role.job().is_none() {
            let busy_us = times.ended_us.saturating_sub(times.started_us);
            live.add_work(&[FunctionWork { node, function: live.spec.label(), calls: 1, busy_us }]);
        }
        match &outcome.result {
            Ok(_) => self.ended_well.increment(1),
            Err(error) => {
                metrics::counter!(names::ENDED, "result" => error.code.name()).increment(1);
            }
        }
        self.latency.record(times.ended_us.saturating_sub(times.accepted_us) as f64 / 1e6);
        let rank = live.rank.get().map(|rank| rank.clone().end());
        let end = CallEnd {
            result: outcome.result,
            output: CallPayload::Here(outcome.output),
            // A rank's output is in the log of its job.
            log: CallPayload::Here(if rank.is_some() { Bytes::new() } else { outcome.log }),
            times,
            node,
            attempt: live.attempt,
            // True for a job that was aborted while it waited for capacity.
            never_began: times.started_us == 0 && live.control.ended().is_some(),
            work: live.take_work(),
            rank,
        };
        // A small output for another node travels with the report, so it is never spilled here.
        let len = end.output.held();
        let stays = live.caller.is_none() || len > INLINE_MAX;
        match live.output_reader(node) {
            Some(reader) if stays && self.should_spill(&live.spec.user, len) => {
                let (calls, live) = (self.clone(), live.clone());
                self.node.spawn(async move {
                    let end = calls.spill(&live.spec, reader, end).await;
                    calls.release(&live, end);
                });
            }
            _ => self.release(live, end),
        }
    }

    /// Releases a call's permits and global locks. The outcome is delivered only after the locks
    /// are released.
    pub(super) fn release(self: &Arc<Self>, live: &Arc<LiveCall>, end: CallEnd) {
        tracing::debug!(call = %live.spec.call, result = ?end.result, "call finished");
        if let Some(spans) = &self.node.spans {
            spans.record(spans::ended(live, &end));
        }
        if live.control.ended().is_some() {
            self.cancel_here(CancelScope::Children(live.id()));
        }
        live.release();
        let finished = TreeEvent::Finished(live.clone(), Box::new(end));
        let Some(released) = self.node.registry.end_locks(live.spec.call) else {
            return self.handle(finished);
        };
        let calls = self.clone();
        self.node.spawn(async move {
            // The panic hook logs a panic, and the caller must still receive the outcome.
            let _ = crate::actor::catch_panic(released).await;
            calls.handle(finished);
        });
    }

    /// Sends an outcome to the call's origin.
    ///
    /// Without a session the result is discarded, because the origin may have retried the call
    /// elsewhere. The attempt is reported as lost later: if the same session recovers, the origin
    /// has no other way to find out.
    #[inline(never)]
    pub(super) fn report(&self, to: NodeId, live: &LiveCall, end: Box<CallEnd>) {
        let lapsed = !self.node.registry.session_is_live();
        let end = if lapsed { end.replaced_by(EndReason::SessionLapsed.error()) } else { *end };
        let end = match live.output_reader(self.node.me) {
            Some(reader) if end.output.held() > INLINE_MAX => {
                self.pin_in_memory(&live.spec, reader, end)
            }
            _ => end,
        };
        let [(output, output_bytes), (log, log_bytes)] = self.payloads.to_wire(&live.spec, &end);
        let done = CallDone {
            call: live.spec.call,
            attempt: live.attempt,
            result: end.result,
            output,
            log,
            times: end.times,
            work: end.work,
            clock: self.clock.told(),
            room: self.node.scheduler.room(),
            rank: end.rank,
        };
        if lapsed {
            let mut unreported = self.unreported.lock();
            if unreported.len() < MOST_UNREPORTED {
                unreported.push((to, done));
            }
            return;
        }
        let body = match log_bytes.is_empty() {
            true => output_bytes,
            false => [output_bytes, log_bytes].concat().into(),
        };
        if let Err(error) = self.node.net.send(to, &CallMessage::Done(done), body) {
            tracing::debug!(call = %live.spec.call, %error, "failed to report a call's result");
        }
    }

    /// Sends the reports that were deferred while this node had no session.
    pub(super) fn report_late(&self) {
        for (node, done) in std::mem::take(&mut *self.unreported.lock()) {
            let done = CallDone { room: self.node.scheduler.room(), ..done };
            self.node.tell(node, &CallMessage::Done(done));
        }
    }

    /// Handles another node's report of a call's outcome.
    pub fn reported(
        self: &Arc<Self>,
        node: NodeId,
        done: CallDone,
        mut body: Bytes,
    ) -> Result<(), MalformedMessage> {
        let CallDone { call, attempt, result, times, work, rank, .. } = done;
        let output = CallPayload::from_wire(&done.output, &mut body);
        let log = CallPayload::from_wire(&done.log, &mut body);
        let (Some(output), Some(log), true) = (output, log, body.is_empty()) else {
            let why = "the body does not match its declared length".to_owned();
            return Err(MalformedMessage { what: "call result", why });
        };
        self.clock.hear(done.clock);
        // Update the capacity first, because the parent may chain its next call as soon as it
        // wakes.
        self.node.scheduler.note_room(node, done.room);
        let never_began = times.started_us == 0;
        let end = CallEnd { result, output, log, times, node, attempt, never_began, work, rank };
        self.handle(TreeEvent::Reported(call, Box::new(end)));
        self.node.scheduler.hand_out();
        Ok(())
    }

    #[inline(never)]
    pub(super) fn complete(
        self: &Arc<Self>,
        spec: Arc<CallSpec>,
        maker: CallMaker,
        end: Box<CallEnd>,
    ) {
        let mut end = end.stamped();
        if let (Some(refusal), Err(error), true) = (maker.refusal, &end.result, end.never_began)
            && matches!(error.code, Errno::Full | Errno::Quota)
        {
            // The caller may have stopped waiting.
            let _ = refusal.send(error.clone());
        }
        let Some(parent) = maker.parent else {
            // The output of a root is accounted for with its record.
            drop(spec);
            return maker.completion.complete(end, None);
        };
        let len = end.output.held();
        let should_spill = self.should_spill(&spec.user, len);
        let share = self.accounts.budget.take(&spec.user, len);
        if let Err(error) = &share {
            end = end.replaced_by(output_not_kept(error));
        }
        parent.add_work(&end.work);
        self.recent.lock().push(&spec, &end, clock::now());
        // The parent cannot read the log, which may share its buffer with a small output.
        if let (CallPayload::Here(output), 1..=INLINE_MAX, 1..) =
            (&mut end.output, len, end.log.held())
        {
            *output = Bytes::copy_from_slice(output);
        }
        end.log = CallPayload::EMPTY;
        let (completion, share) = (maker.completion, share.ok());
        if should_spill && share.is_some() {
            let reader = OutputReader { node: self.node.me, call: parent.spec.call };
            let calls = self.clone();
            return self.node.spawn(async move {
                let end = calls.spill(&spec, reader, end).await;
                drop(spec);
                let share = share.filter(|_| end.output.held() > 0);
                completion.complete(end, share);
            });
        }
        // Free the input before waking the caller, whose next call may need that memory.
        drop(spec);
        completion.complete(end, share);
    }
}
