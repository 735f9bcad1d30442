//! How calls end: results go back to their callers, and a cancel reaches all calls below.
//!
//! Three verbs, in this order: `end_…` makes calls end early, for a reason; `finish…` is called on
//! the node that ran a call, once that has ended; `complete…` on the node that made it, with the
//! result.

use std::sync::Arc;

use bytes::Bytes;

use super::budget::OutputShare;
use super::completion::{CallEnd, CallPayload, Completion};
use super::live::{CallOrigin, LiveCall};
use super::output_store::OutputKey;
use super::spec::{CallRole, CallSpec, TreeSpec};
use super::{Calls, MOST_UNREPORTED, metrics as names};
use crate::clock;
use crate::clock::now_us;
use crate::errno::CallError;
use crate::id::{Attempt, CallId, Name, NodeId};
use crate::instance::{EndReason, JobOutcome};
use crate::net::Peer;
use crate::wire::calls::{
    CallDone, CallMessage, CallPhase, CallReply, CallTimes, FunctionWork, INLINE_MAX,
    PayloadLocation,
};

/// Of a cancel: all homes that the call had or has.
const ANY_TERM: u32 = u32::MAX;

impl Calls {
    /// The instance of a call ended with this outcome.
    pub(super) fn finish(&self, live: &Arc<LiveCall>, outcome: JobOutcome) {
        let times = CallTimes { accepted_us: live.accepted_us, ..outcome.times };
        let work = FunctionWork {
            node: self.me(),
            function: live.spec.label(),
            calls: 1,
            busy_us: times.ended_us.saturating_sub(times.started_us),
        };
        let rank = self.rank_end(live);
        // The log of a rank was passed on while it ran, and is in the log of its job.
        let log = if rank.is_some() { Bytes::new() } else { outcome.log };
        let ended = CallEnd {
            result: outcome.result,
            output: CallPayload::Here(outcome.output),
            log: CallPayload::Here(log),
            times,
            node: self.me(),
            work: live.total_work(work),
            rank,
        };
        self.count(&ended);
        self.finish_with(live, ended);
        self.scheduler().pump();
    }

    /// All ranks of a job have ended, and so does its call.
    pub(super) fn finish_job(
        &self,
        live: &Arc<LiveCall>,
        result: Result<u8, CallError>,
        output: Bytes,
        log: Bytes,
    ) {
        let (started_us, ended_us) = (live.control.started_us(), now_us());
        let ended = CallEnd {
            result,
            output: CallPayload::Here(output),
            log: CallPayload::Here(log),
            times: CallTimes { accepted_us: live.accepted_us, started_us, ended_us },
            node: self.me(),
            work: live.work_below(),
            rank: None,
        };
        self.count(&ended);
        self.finish_with(live, ended);
    }

    /// Ends an admitted call that has not run.
    pub(super) fn finish_unstarted(&self, live: &Arc<LiveCall>, error: CallError) {
        self.finish_with(live, CallEnd::unstarted(self.me(), error, live.accepted_us));
    }

    fn finish_with(&self, live: &Arc<LiveCall>, ended: CallEnd) {
        let stopped = live.control.ended().is_some();
        tracing::debug!(call = %live.spec.call, result = ?ended.result, "a call has ended");
        self.record_span(live, &ended);
        if live.ends() && matches!(live.spec.role, CallRole::Plain) {
            live.spec.function.book.leave();
        }
        if stopped && !live.is_childless() {
            self.cancel_children(live);
        }
        let over = live.clone();
        self.after_locks(live, move |calls| {
            if over.is_childless() {
                calls.forget(&over);
            }
            match &over.origin {
                CallOrigin::Here(cell) => calls.complete(&over.spec, cell, ended),
                CallOrigin::Peer(peer) => calls.report(*peer, &over, ended),
            }
        });
    }

    /// Reports the end of a call to the caller's node. If this node's session lapsed, the result is
    /// dropped and the call is reported as lost, as soon as there is a session again: if it is the
    /// same one, nobody else knows that the call was lost.
    fn report(&self, peer: Peer, live: &Arc<LiveCall>, ended: CallEnd) {
        let lapsed = !self.registry().session_is_live();
        let ended = if lapsed { ended.lapsed() } else { ended };
        let (call, user) = (live.spec.call, &live.spec.user.user);
        let (output, output_bytes) =
            self.keep_large(user, (call, live.attempt, false), ended.output).to_wire();
        let (log, log_bytes) =
            self.keep_large(user, (call, live.attempt, true), ended.log).to_wire();
        let done = CallDone {
            call,
            attempt: live.attempt,
            result: ended.result,
            output,
            log,
            times: ended.times,
            work: ended.work,
            clock: self.inner.clock.told(),
            room: self.scheduler().room(),
            rank: ended.rank,
        };
        if lapsed {
            let mut unreported = self.inner.unreported.lock();
            if unreported.len() < MOST_UNREPORTED {
                unreported.push((peer.node, done));
            }
            return;
        }
        let body = join(output_bytes, log_bytes);
        let sent = self.net().send(peer.node, &CallMessage::Done(done), body);
        if let Err(error) = sent {
            tracing::debug!(%call, %error, "a result could not be reported");
        }
    }

    /// Reports the ends that could not be reported without a session.
    pub(super) fn report_late(&self) {
        for (node, done) in std::mem::take(&mut *self.inner.unreported.lock()) {
            let done =
                CallDone { clock: self.inner.clock.told(), room: self.scheduler().room(), ..done };
            // If the connection was lost meanwhile, the caller counts the call as lost anyway.
            let _ = self.net().send(node, &CallMessage::Done(done), Bytes::new());
        }
    }

    /// Keeps bytes here that are too large for a message, which then names this node instead.
    pub(super) fn keep_large(
        &self,
        user: &Name,
        key: OutputKey,
        payload: CallPayload,
    ) -> CallPayload {
        match payload {
            CallPayload::Here(bytes) if bytes.len() > INLINE_MAX => {
                let len = bytes.len() as u64;
                let (node, incarnation, attempt) = (self.me(), self.incarnation(), key.1);
                self.kept().lock().keep(user.as_str(), key, bytes, clock::now());
                CallPayload::At(PayloadLocation { node, incarnation, attempt, len })
            }
            other => other,
        }
    }

    /// The end of a call that this node made has arrived. That of an accepted call is recorded first.
    pub(super) fn complete(&self, spec: &Arc<CallSpec>, cell: &Arc<Completion>, ended: CallEnd) {
        let ended = match spec.tree.depth {
            0 => self.end_for_clients(spec.call, ended),
            _ => ended,
        };
        match self.accepted_root(spec.call, cell) {
            Some(root) if spec.tree.depth == 0 => self.record_end(root, ended),
            _ => self.complete_finally(spec, cell, ended),
        }
    }

    /// The end of a call that this node made is final.
    pub(super) fn complete_finally(
        &self,
        spec: &Arc<CallSpec>,
        cell: &Arc<Completion>,
        ended: CallEnd,
    ) {
        let (ended, share) = self.hold(spec, ended);
        let ended = Arc::new(ended);
        if !cell.complete(ended.clone(), share) {
            return;
        }
        if spec.tree.depth == 0 {
            self.publish_record(spec.call);
        } else {
            self.recent().lock().push(spec, cell, &ended, clock::now());
        }
        if let Some(parent) = cell.parent()
            && parent.child_ended()
        {
            self.forget(&parent);
        }
    }

    /// Charges the output and log of a chained call to its user's budget here until the parent
    /// ends. If there is no room, the parent sees a failed call. The output of a root call is
    /// bounded with its record.
    fn hold(&self, spec: &CallSpec, ended: CallEnd) -> (CallEnd, Option<OutputShare>) {
        if spec.tree.depth == 0 {
            return (ended, None);
        }
        let here = |payload: &CallPayload| match payload {
            CallPayload::Here(bytes) => bytes.len(),
            _ => 0,
        };
        match self.budget().take(&spec.user, here(&ended.output) + here(&ended.log)) {
            Ok(share) => (ended, Some(share)),
            Err(error) => {
                let nothing = CallPayload::Here(Bytes::new());
                let log = nothing.clone();
                (CallEnd { result: Err(error), output: nothing, log, ..ended }, None)
            }
        }
    }

    /// Ends a live call and all calls below it.
    pub(super) fn end_call(&self, live: &Arc<LiveCall>, reason: EndReason) {
        match self.rank_waits(live).filter(|_| reason.is_by_users()) {
            Some(at) => live.control.end_because(reason, &(reason.error().detail + &at)),
            None => live.control.end(reason),
        }
        match live.phase() {
            CallPhase::Queued => {
                if let Some(waiting) = self.scheduler().take_queued(live.spec.call) {
                    drop(waiting);
                    self.finish_unstarted(live, reason.error());
                }
            }
            CallPhase::Running => {}
            CallPhase::Done => self.cancel_children(live),
        }
    }

    /// Cancels a call that this node made, and all calls below it. `at` is where it runs, as far as
    /// this node has heard.
    pub(super) fn cancel_branch(&self, call: CallId, at: Option<(NodeId, Attempt)>) {
        if let Some(live) = self.live_call(call) {
            return self.end_call(&live, EndReason::Cancelled);
        }
        self.outgoing().lock().cancel_one(call);
        if let Some((node, attempt)) = at.filter(|(node, _)| *node != self.me()) {
            self.tell_cancelled(node, call, attempt);
        }
    }

    /// Tells a node to end an attempt that was sent to it.
    pub(super) fn tell_cancelled(&self, node: NodeId, call: CallId, attempt: Attempt) {
        let _ = self.net().send(node, &CallMessage::Cancel(call, attempt), Bytes::new());
    }

    fn tell_all_cancelled(&self, sent: Vec<(CallId, Attempt, NodeId)>) {
        for (call, attempt, node) in sent {
            self.tell_cancelled(node, call, attempt);
        }
    }

    /// Ends every call of a tree, on all nodes.
    pub(super) fn end_tree(&self, root: CallId, reason: EndReason) {
        self.end_term(root, ANY_TERM, reason);
    }

    /// Ends every call of a tree, on all nodes, that began in this term of its root or before.
    pub(super) fn end_term(&self, root: CallId, term: u32, reason: EndReason) {
        self.end_tree_here((root, term), reason);
        self.tell_peers(&CallMessage::CancelTree(root, term));
    }

    /// Ends every call of a tree here, and takes no more of them. Done when none is left.
    pub(super) fn clear(&self, (root, term): (CallId, u32)) -> CallReply {
        self.inner.cleared.lock().note(root, Attempt(term), clock::now());
        self.end_tree_here((root, term), EndReason::ParentLost);
        let of_tree = |live: &LiveCall| is_of((root, term), &live.spec.tree);
        match self.living_where(of_tree).is_empty() {
            true => CallReply::Done,
            false => CallReply::NotYet,
        }
    }

    /// Whether another node answers for the root of a tree by now.
    pub(super) fn is_cleared(&self, tree: &TreeSpec) -> bool {
        let covers =
            || self.inner.cleared.lock().covers(tree.root, Attempt(tree.term), clock::now());
        tree.term > 0 && covers()
    }

    /// Ends every live call of a tree on this node.
    pub(super) fn end_tree_here(&self, (root, term): (CallId, u32), reason: EndReason) {
        // The message to all nodes may overtake a start that is on its way to one of them. So these
        // calls are also cancelled one by one: their nodes remember that.
        let sent = self.outgoing().lock().cancel_tree(root, term);
        self.tell_all_cancelled(sent);
        self.end_where(reason, |live| is_of((root, term), &live.spec.tree));
    }

    /// Ends every call below a chained one, on all nodes. That includes calls below children that
    /// have ended: no live call is left there that could pass the cancel on.
    pub(super) fn end_below(&self, call: CallId, reason: EndReason) {
        self.end_below_here(call, reason);
        self.tell_peers(&CallMessage::CancelBelow(call));
    }

    fn tell_peers(&self, message: &CallMessage) {
        let peers = self.net().peers().borrow().clone();
        for (node, _) in peers.iter().filter(|(_, status)| status.up.is_some()) {
            let _ = self.net().send(*node, message, Bytes::new());
        }
    }

    /// Ends every call below a chained one that is live here or was sent from here.
    pub(super) fn end_below_here(&self, call: CallId, reason: EndReason) {
        // One by one too, as in `end_tree_here`.
        let sent = self.outgoing().lock().cancel_below(call);
        self.tell_all_cancelled(sent);
        self.end_where(reason, |live| live.spec.above.contains(&call));
    }

    /// Ends every live call here for which `picks` returns true.
    pub(super) fn end_where(&self, reason: EndReason, picks: impl Fn(&LiveCall) -> bool) {
        for live in self.living_where(picks) {
            self.end_call(&live, reason);
        }
    }

    pub(super) fn cancel_children(&self, live: &Arc<LiveCall>) {
        let children: Vec<_> = {
            let children = live.children.lock();
            let alive = children.iter().filter(|child| child.cell.ended().is_none());
            alive.map(|child| (child.call, child.cell.placed_as())).collect()
        };
        for (call, at) in children {
            self.cancel_branch(call, at);
        }
    }

    fn count(&self, ended: &CallEnd) {
        let label = match &ended.result {
            Ok(_) => "ok",
            Err(error) => error.code.name(),
        };
        metrics::counter!(names::ENDED, "result" => label).increment(1);
        let seconds = now_us().saturating_sub(ended.times.accepted_us) as f64 / 1e6;
        self.latency().record(seconds);
    }
}

/// Whether a call is of this tree, and began in this term of its root or before.
fn is_of((root, term): (CallId, u32), tree: &TreeSpec) -> bool {
    tree.root == root && tree.term <= term
}

fn join(output: Bytes, log: Bytes) -> Bytes {
    if log.is_empty() {
        return output;
    }
    if output.is_empty() {
        return log;
    }
    [output, log].concat().into()
}
