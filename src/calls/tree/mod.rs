//! This node's part of all call trees. Pure: an event and the time go in, and effects come out.
//!
//! The protocol is remote procedure call with deadline and cancellation propagation, as in gRPC,
//! and with orphan termination, as in Nelson's RPC. It differs in that the scheduler chooses the
//! callee, which may reject the call, and that a child may outlive a parent that returns normally.
//!
//! A call is *originated* on the node of its caller, and *hosted* on the node that runs it, which
//! may be the same. It starts with `Created` → `Place` → (`Routed` → `Send`, and on the other node)
//! `Admitted` → `Start`. Its outcome returns with `Finished` → (`Report`, and on the origin
//! `Reported`) → `Complete`.
//!
//! Why this is safe:
//! - A call completes once. `complete` is the only function that removes an originated call, and it
//!   ignores all attempts but the current one. Messages about an attempt count only if they come
//!   from the node to which it is routed.
//! - An attempt runs at most once. It is placed again under the same number only if it is known not
//!   to have started. If its connection or its node's session ends, it may have run, so the call
//!   fails or is retried under a higher number.
//! - The attempts of a call never overlap on one node, where they would share the call's locks. A
//!   newer attempt aborts the older ones, and is held back until they have finished.
//! - Orphans are aborted. A node aborts an attempt when it loses the connection to the origin or to
//!   the tree's coordinator, and at the tree's deadline. The children of an aborted attempt are
//!   cancelled when it has finished, because it can chain more until then.
//! - A cancellation or a fence can overtake the start of its call, so both are remembered for a
//!   while and checked on admission.

mod cancel;
mod event;
mod recent_cancels;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

pub use event::{CallMaker, CallRoute, CancelScope, TreeEffect, TreeEvent, UnplacedCall};
use recent_cancels::RecentCancels;

use super::completion::CallEnd;
use super::live::{AttemptId, LiveCall};
use super::spec::CallSpec;
use crate::errno::{CallError, Errno};
use crate::id::{Attempt, CallId, NodeId};
use crate::instance::EndReason;
use crate::scheduler::RemotePermit;
use crate::wire::calls::CallMessage;

/// A call that originated here, until its outcome is delivered.
struct MadeCall {
    spec: Arc<CallSpec>,
    attempt: Attempt,
    maker: CallMaker,
    /// `None` while the call is being placed, or is on this node.
    route: Option<CallRoute>,
    /// The call keeps its local permit until the other node confirms, in case it is rejected.
    unanswered: Option<(UnplacedCall, RemotePermit)>,
    /// A cancelled call is not placed again.
    cancelled: Option<EndReason>,
}

/// An attempt on this node, until it has finished and all its children have completed.
struct HostedCall {
    live: Arc<LiveCall>,
    children: BTreeSet<CallId>,
    stage: HostedStage,
    stopped: Option<EndReason>,
    /// Whether its ancestors have been notified that it waits for a lock.
    involved: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HostedStage {
    /// An earlier attempt is still here. Locks belong to the call, so the two must not overlap.
    HeldBack,
    Started,
    Finished,
}

/// The calls of a node. The maps are ordered, so that simulations are deterministic.
pub struct CallTree {
    me: NodeId,
    made: BTreeMap<CallId, Box<MadeCall>>,
    hosted: BTreeMap<AttemptId, HostedCall>,
    /// Confirmations are delayed, because most calls finish first and their report replaces them.
    unconfirmed: Vec<(NodeId, AttemptId)>,
    /// Attempts that their origin cancelled before they arrived.
    withdrawn: RecentCancels,
    /// The highest fenced token of each root, stored as an attempt number.
    overtaken: RecentCancels,
    effects: Vec<TreeEffect>,
}

fn attempts_of(call: CallId) -> RangeInclusive<AttemptId> {
    (call, Attempt(0))..=(call, Attempt(u32::MAX))
}

fn duplicate() -> CallError {
    CallError::new(Errno::Again, "the call is already running on this node")
}

impl CallTree {
    pub fn new(me: NodeId) -> Self {
        let (made, hosted, unconfirmed, withdrawn, overtaken, effects) = Default::default();
        Self { me, made, hosted, unconfirmed, withdrawn, overtaken, effects }
    }

    /// Applies an event, and returns the effects to perform, in order.
    pub fn apply(&mut self, event: TreeEvent, now: Instant) -> Vec<TreeEffect> {
        match event {
            TreeEvent::Made(call, maker) => self.make(call, maker, now),
            TreeEvent::NoRoom(id, error) => self.complete_unstarted(id, error),
            TreeEvent::Routed(call, route, remote) => self.route(call, route, remote),
            TreeEvent::Admitted(live, is_awaited) => self.admit(live, is_awaited, now),
            TreeEvent::Finished(live, end) => self.finish(live, end),
            TreeEvent::Confirmed(node, id) => {
                if let Some(made) = self.sent_to(node, id) {
                    made.unanswered = None;
                    made.maker.refusal = None;
                }
            }
            TreeEvent::Refused(node, id, error) => self.refused(node, id, error),
            TreeEvent::Reported(call, end) => self.reported(call, end),
            TreeEvent::Cancel(scope, reason) => self.cancel(&scope, reason),
            TreeEvent::Withdrawn(id) => self.withdraw(id, now),
            TreeEvent::Overtaken(root, term) => self.overtake(root, term, now),
            TreeEvent::AbandonRoots(reason) => self.abandon_roots(reason),
            TreeEvent::WaitsForLock(call) => self.involve_above(call),
            TreeEvent::Disconnected(node, next) => self.disconnected(node, next),
            TreeEvent::SessionOver(node, over) => {
                self.lose(|route| route.node == node && (over.is_none() || route.session == over));
            }
            TreeEvent::ConfirmDue => {
                let due = self.unconfirmed.drain(..).filter(|(_, id)| self.hosted.contains_key(id));
                self.effects.extend(due.map(|(node, id)| TreeEffect::Confirm(node, id)));
            }
            TreeEvent::DeadlinesDue => self.end_overdue(now),
        }
        std::mem::take(&mut self.effects)
    }

    /// The attempts that are queued or running here, or have finished but still have children.
    pub fn hosted(&self) -> impl ExactSizeIterator<Item = &Arc<LiveCall>> {
        self.hosted.values().map(|hosted| &hosted.live)
    }

    /// Returns the attempt of a call that is queued or running here.
    pub fn live(&self, call: CallId) -> Option<&Arc<LiveCall>> {
        let mut attempts = self.hosted.range(attempts_of(call)).map(|(_, hosted)| hosted);
        attempts.find(|hosted| hosted.stage != HostedStage::Finished).map(|hosted| &hosted.live)
    }

    /// Returns the spec and current attempt of a call that originated here, and its node once it
    /// can no longer be rejected.
    pub fn made(&self, call: CallId) -> Option<(&Arc<CallSpec>, Attempt, Option<NodeId>)> {
        let made = self.made.get(&call)?;
        let node = made.route.map_or(self.me, |route| route.node);
        Some((&made.spec, made.attempt, made.maker.refusal.is_none().then_some(node)))
    }

    /// The routes of the calls on other nodes, each with whether that node has confirmed the call.
    pub fn routes(&self) -> impl Iterator<Item = (CallRoute, bool)> {
        self.made.values().filter_map(|made| Some((made.route?, made.unanswered.is_none())))
    }

    /// Whether no call is hosted or awaited here.
    pub fn is_empty(&self) -> bool {
        self.made.is_empty() && self.hosted.is_empty()
    }

    fn make(&mut self, call: UnplacedCall, maker: CallMaker, now: Instant) {
        let spec = call.spec.clone();
        let attempt = call.attempt;
        if self.made.contains_key(&spec.call) {
            let end = CallEnd::unstarted(self.me, attempt, duplicate()).into();
            return self.effects.push(TreeEffect::Complete(spec, maker, end));
        }
        if let Some(parent) = maker.parent.as_ref().and_then(|live| self.hosted.get_mut(&live.id()))
        {
            parent.children.insert(spec.call);
        }
        let cancelled = self.is_overtaken(&spec, now).then_some(EndReason::ParentLost);
        let made = MadeCall { spec, attempt, maker, route: None, unanswered: None, cancelled };
        self.made.insert(call.spec.call, Box::new(made));
        self.effects.push(TreeEffect::Place(call));
    }

    fn route(&mut self, call: UnplacedCall, route: CallRoute, remote: RemotePermit) {
        let id = (call.spec.call, call.attempt);
        let stopped = self.hosted.remove(&id).and_then(|queued| queued.stopped);
        self.start_held_back(id.0);
        let Some(made) = self.current(id) else { return };
        debug_assert!(made.route.is_none(), "an attempt was routed to two nodes at once");
        if let Some(reason) = made.cancelled.or(stopped) {
            return self.complete_unstarted(id, reason.error());
        }
        // Without a permit the call cannot return to wait here, so it may queue on the other node.
        let send = TreeEffect::Send(route.node, call.spec.clone(), id.1, call.permit.is_none());
        made.route = Some(route);
        made.unanswered = Some((call, remote));
        self.effects.push(send);
    }

    fn admit(&mut self, live: Arc<LiveCall>, is_awaited: bool, now: Instant) {
        let id = live.id();
        if let Some(error) = self.objection(&live, now) {
            let is_own = live.caller.is_none();
            self.effects.push(TreeEffect::Reject(live, error.clone()));
            if is_own {
                self.complete_unstarted(id, error);
            }
            return;
        }
        match live.caller {
            Some(peer) if is_awaited => self.effects.push(TreeEffect::Confirm(peer.node, id)),
            Some(peer) => self.unconfirmed.push((peer.node, id)),
            None => drop(self.current(id).and_then(|made| made.maker.refusal.take())),
        }
        // The origin has abandoned all earlier attempts.
        self.stop_attempts(id, EndReason::ParentLost);
        let stage = HostedStage::HeldBack;
        let children = BTreeSet::new();
        let hosted = HostedCall { live, children, stage, stopped: None, involved: false };
        let replaced = self.hosted.insert(id, hosted);
        debug_assert!(replaced.is_none(), "an attempt was admitted twice");
        self.start_held_back(id.0);
    }

    /// Returns the reason to reject an attempt: it was cancelled or fenced, or conflicts with
    /// another.
    fn objection(&mut self, live: &LiveCall, now: Instant) -> Option<CallError> {
        let id = live.id();
        let cancelled = match live.caller {
            None => self.current(id).map_or(Some(EndReason::Cancelled), |made| made.cancelled),
            Some(_) => (self.withdrawn.covers(id.0, id.1, now)
                || self.is_overtaken(&live.spec, now))
            .then_some(EndReason::Cancelled),
        };
        let caller = |live: &LiveCall| live.caller.map(|peer| peer.node);
        let conflicts = self.hosted.range(attempts_of(id.0)).any(|(known, hosted)| {
            let lives_on = hosted.stage != HostedStage::Finished && hosted.stopped.is_none();
            *known >= id || (lives_on && caller(&hosted.live) != caller(live))
        });
        cancelled.map(EndReason::error).or_else(|| conflicts.then(duplicate))
    }

    /// Starts the oldest unfinished attempt of a call, if it is held back.
    fn start_held_back(&mut self, call: CallId) {
        let mut attempts = self.hosted.range_mut(attempts_of(call)).map(|(_, hosted)| hosted);
        if let Some(next) = attempts.find(|hosted| hosted.stage != HostedStage::Finished)
            && next.stage == HostedStage::HeldBack
        {
            next.stage = HostedStage::Started;
            self.effects.push(TreeEffect::Start(next.live.clone()));
        }
        let attempts = self.hosted.range(attempts_of(call));
        debug_assert!(
            attempts.filter(|(_, hosted)| hosted.stage == HostedStage::Started).count() <= 1,
            "two attempts of a call overlap"
        );
    }

    fn finish(&mut self, live: Arc<LiveCall>, end: Box<CallEnd>) {
        let id = live.id();
        debug_assert!(end.attempt == live.attempt, "the outcome belongs to another attempt");
        let Some(hosted) = self.hosted.get_mut(&id) else { return };
        debug_assert!(hosted.stage == HostedStage::Started, "only a started attempt can finish");
        hosted.stage = HostedStage::Finished;
        if hosted.children.is_empty() {
            self.hosted.remove(&id);
        } else if hosted.stopped.is_some() {
            self.cancel(&CancelScope::Children(id), EndReason::Cancelled);
        }
        match live.caller {
            Some(peer) => self.effects.push(TreeEffect::Report(peer.node, live, end)),
            None => self.complete(id.0, end),
        }
        self.start_held_back(id.0);
    }

    fn refused(&mut self, node: NodeId, id: AttemptId, error: CallError) {
        let Some(made) = self.sent_to(node, id) else { return };
        // The ranks of a job are placed together, so a single rank is never placed again.
        if made.cancelled.is_some() || made.spec.role.is_rank() {
            let error = made.cancelled.map_or(error, EndReason::error);
            return self.complete_unstarted(id, error);
        }
        let mut call = made.take_back();
        call.refused_by.push(node);
        self.effects.push(TreeEffect::Place(call));
    }

    fn reported(&mut self, call: CallId, mut end: Box<CallEnd>) {
        let id = (call, end.attempt);
        let Some(made) = self.sent_to(end.node, id) else { return };
        match &mut end.result {
            // The node is shutting down or lost its session. An attempt that only waited there does
            // not use a retry.
            Err(error) if error.code == Errno::HostLost && end.never_began => {
                self.refused(end.node, id, error.clone());
            }
            Err(error) if error.code == Errno::HostLost => self.retry_or_complete(call, end),
            Err(error)
                if error.code == Errno::Cancelled
                    && made.cancelled == Some(EndReason::Stopping) =>
            {
                *error = EndReason::Stopping.error();
                self.complete(call, end);
            }
            _ => self.complete(call, end),
        }
    }

    /// Handles a lost attempt. A retry gets a higher number, so that a late result is ignored.
    fn retry_or_complete(&mut self, call: CallId, end: Box<CallEnd>) {
        let made = self.made.get_mut(&call).expect("the lost call originated here");
        debug_assert!(made.attempt == end.attempt, "only the current attempt can be lost");
        made.maker.refusal = None;
        let is_last = made.attempt.tries() >= made.spec.entry.options.retries;
        if is_last || made.cancelled.is_some() || made.spec.role.is_rank() {
            return self.complete(call, end);
        }
        made.attempt.0 += 1;
        let call = UnplacedCall { refused_by: Vec::new(), ..made.take_back() };
        self.effects.push(match call.spec.attempt_log {
            Some(_) => TreeEffect::RecordRetry(call),
            None => TreeEffect::Place(call),
        });
    }

    #[cold]
    fn complete_unstarted(&mut self, id: AttemptId, error: CallError) {
        self.complete(id.0, CallEnd::unstarted(self.me, id.1, error).into());
    }

    /// Delivers the outcome of the current attempt. This is the only way out of `originated`.
    fn complete(&mut self, call: CallId, end: Box<CallEnd>) {
        if self.current((call, end.attempt)).is_none() {
            return;
        }
        let made = self.made.remove(&call).expect("the call has a current attempt");
        if let Some(id) = made.maker.parent.as_ref().map(|parent| parent.id())
            && let Some(parent) = self.hosted.get_mut(&id)
        {
            parent.children.remove(&call);
            if parent.children.is_empty() && parent.stage == HostedStage::Finished {
                self.hosted.remove(&id);
            }
        }
        self.effects.push(TreeEffect::Complete(made.spec, made.maker, end));
    }

    /// Enables wait tracking for a call's ancestors, once. At a remote parent, its node continues.
    fn involve_above(&mut self, mut call: CallId) {
        loop {
            if let Some((_, hosted)) = self.hosted.range_mut(attempts_of(call)).next_back() {
                if std::mem::replace(&mut hosted.involved, true) {
                    return;
                }
                if let Some(peer) = hosted.live.caller {
                    let message = CallMessage::Involved(call);
                    return self.effects.push(TreeEffect::Tell(peer.node, message.into()));
                }
            }
            let parent = self.made.get(&call).and_then(|made| made.maker.parent.clone());
            let Some(parent) = parent else { return };
            call = parent.spec.call;
            self.effects.push(TreeEffect::Involve(parent));
        }
    }

    fn is_overtaken(&mut self, spec: &CallSpec, now: Instant) -> bool {
        spec.tree.term > 0 && self.overtaken.covers(spec.tree.root, Attempt(spec.tree.term), now)
    }

    fn current(&mut self, (call, attempt): AttemptId) -> Option<&mut MadeCall> {
        self.made.get_mut(&call).map(Box::as_mut).filter(|made| made.attempt == attempt)
    }

    /// Returns the call only if `id` is its current attempt and is routed to `node`.
    fn sent_to(&mut self, node: NodeId, id: AttemptId) -> Option<&mut MadeCall> {
        self.current(id).filter(|made| made.route.is_some_and(|route| route.node == node))
    }
}

impl MadeCall {
    /// Clears the call's route, so that it can be placed again.
    fn take_back(&mut self) -> UnplacedCall {
        debug_assert!(self.route.is_some(), "only a routed call can be taken back");
        self.route = None;
        let kept = self.unanswered.take().map(|(call, _)| (call.permit, call.refused_by));
        let (permit, refused_by) = kept.unwrap_or_default();
        UnplacedCall { spec: self.spec.clone(), attempt: self.attempt, permit, refused_by }
    }
}
