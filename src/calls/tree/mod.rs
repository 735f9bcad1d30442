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
//! - A call that waits for a core or for memory is hosted on its origin and has no route, so the
//!   loss of a node that could have run it does not affect it.
//! - The attempts of a call never overlap on one node, where they would share the call's locks. A
//!   newer attempt aborts the older ones, and is held back until they have finished.
//! - Orphans are aborted. A node aborts an attempt when it loses the connection to the origin or to
//!   the tree's coordinator, and at the tree's deadline. The children of an aborted attempt are
//!   cancelled when it has finished, because it can chain more until then.
//! - An interrupted call is never placed again, and is aborted if it outlasts its grace period.
//! - A cancellation or a fence can overtake the start of its call, so both are remembered for a
//!   while and checked on admission.

mod cancel;
mod event;
mod interrupt;
mod recent_cancels;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Instant;

use faasm_instance::{InterruptScope, TerminationReason};
use faasm_scheduler::RemotePermit;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, NodeId};
use faasm_wire::calls::{CallMessage, CallPhase};

use super::completion::{AttemptId, CallOutcome};
use super::live::LiveCall;
use super::spec::CallSpec;
pub use event::{
    CallOrigin, CallRoute, CancelScope, OutgoingStart, TreeEffect, TreeEvent, UnplacedCall,
};
use recent_cancels::RecentCancels;

/// A call that originated here, until its outcome is delivered.
struct OriginatedCall {
    spec: Arc<CallSpec>,
    attempt: Attempt,
    origin: CallOrigin,
    /// `None` while the call is being placed, or is on this node.
    route: Option<CallRoute>,
    /// The call keeps its local permit until the other node confirms, in case it is rejected.
    unconfirmed: Option<UnplacedCall>,
    /// Counts the attempt in its batch and in the other node's load, for as long as it has a route.
    remote: Option<RemotePermit>,
    /// A cancelled call is not placed again.
    cancelled: Option<TerminationReason>,
    /// Nor is an interrupted one.
    interrupted: Option<InterruptScope>,
}

/// An attempt on this node, until it has finished and all its children have completed.
struct HostedCall {
    live: Arc<LiveCall>,
    children: BTreeSet<CallId>,
    stage: HostedStage,
    aborted: Option<TerminationReason>,
    /// When the grace period of an interrupted attempt ends.
    abort_at: Option<Instant>,
    /// Whether its ancestors have been notified that it waits for a lock.
    ancestors_notified: bool,
    /// The deadline, if it is a message. A node can have far more of those than instances, so
    /// periodic scans must not follow their pointers.
    message_deadline: Option<Instant>,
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
    originated: BTreeMap<CallId, Box<OriginatedCall>>,
    hosted: BTreeMap<AttemptId, HostedCall>,
    /// Confirmations are delayed, because most calls finish first and their report replaces them.
    unconfirmed: Vec<(NodeId, AttemptId)>,
    /// Attempts that their origin cancelled before they arrived.
    withdrawn: RecentCancels,
    /// The highest fenced token of each root, stored as an attempt number.
    fenced: RecentCancels,
    effects: Vec<TreeEffect>,
}

fn attempts_of(call: CallId) -> RangeInclusive<AttemptId> {
    (call, Attempt(0))..=(call, Attempt(u32::MAX))
}

/// The rejection of a call that its origin should queue or place elsewhere.
pub(super) fn busy_error() -> CallError {
    CallError::new(Errno::Full, "the node has no free core or memory for the call")
}

fn duplicate_error() -> CallError {
    CallError::new(Errno::Again, "the call is already running on this node")
}

impl CallTree {
    pub fn new(me: NodeId) -> Self {
        let (originated, hosted, unconfirmed, withdrawn, fenced, effects) = Default::default();
        Self { me, originated, hosted, unconfirmed, withdrawn, fenced, effects }
    }

    /// Applies an event, and returns the effects to perform, in order.
    pub fn apply(&mut self, event: TreeEvent, now: Instant) -> Vec<TreeEffect> {
        match event {
            TreeEvent::Created(call, origin) => self.originate(call, origin, now),
            TreeEvent::PlacementFailed(id, error) => self.complete_unstarted(id, error),
            TreeEvent::Routed(call, route, remote) => self.route(call, route, remote),
            TreeEvent::Admitted(live, confirm_now) => self.admit(live, confirm_now, now),
            TreeEvent::Returned(id) => self.return_to_origin(id),
            TreeEvent::Finished(live, outcome) => self.finish(live, outcome),
            TreeEvent::Confirmed(node, id) => {
                if let Some(originated) = self.sent_to(node, id) {
                    originated.remote.iter().for_each(RemotePermit::confirm);
                    originated.unconfirmed = None;
                    originated.origin.rejection = None;
                }
            }
            TreeEvent::Rejected(node, id, error) => self.on_rejected(node, id, error),
            TreeEvent::Reported(call, outcome, memory) => self.on_reported(call, outcome, memory),
            TreeEvent::Cancel(scope, reason) => self.cancel(&scope, reason),
            TreeEvent::Interrupt(call, scope) => self.interrupt(call, scope, now),
            TreeEvent::Interrupted(id, scope) => self.interrupt_attempt(id, scope, now),
            TreeEvent::Withdrawn(id) => self.withdraw(id, now),
            TreeEvent::Fenced(root, fencing_token) => self.fence(root, fencing_token, now),
            TreeEvent::AbandonRoots(reason) => self.abandon_roots(reason),
            TreeEvent::WaitsForLock(call) => self.track_ancestors(call),
            TreeEvent::Disconnected(node, next) => self.on_disconnected(node, next),
            TreeEvent::SessionEnded(node, session) => self.on_routes_lost(|route| {
                route.node == node && (session.is_none() || route.session == session)
            }),
            TreeEvent::ConfirmDue => self.confirm_admitted(),
            TreeEvent::DeadlinesDue => self.abort_overdue(now),
        }
        std::mem::take(&mut self.effects)
    }

    /// The attempts that are queued or running here, or have finished but still have children.
    pub fn hosted(&self) -> impl ExactSizeIterator<Item = &Arc<LiveCall>> {
        self.hosted.values().map(|hosted| &hosted.live)
    }

    /// Like [`Self::hosted`], without the messages to actors.
    pub fn hosted_except_messages(&self) -> impl Iterator<Item = &Arc<LiveCall>> {
        self.hosted.values().filter(|it| it.message_deadline.is_none()).map(|it| &it.live)
    }

    /// All calls that are hosted or awaited here. A local call appears twice.
    pub fn specs(&self) -> impl Iterator<Item = &Arc<CallSpec>> {
        self.hosted().map(|live| &live.spec).chain(self.originated.values().map(|call| &call.spec))
    }

    /// Returns the attempt of a call that is queued or running here.
    pub fn live(&self, call: CallId) -> Option<&Arc<LiveCall>> {
        let mut attempts = self.hosted.range(attempts_of(call)).map(|(_, hosted)| hosted);
        attempts.find(|hosted| hosted.stage != HostedStage::Finished).map(|hosted| &hosted.live)
    }

    /// Returns the spec and current attempt of a call that originated here, and its node once it
    /// can no longer be rejected.
    pub fn originated(&self, call: CallId) -> Option<(&Arc<CallSpec>, Attempt, Option<NodeId>)> {
        let entry = self.originated.get(&call)?;
        let node = entry.route.map_or(self.me, |route| route.node);
        Some((&entry.spec, entry.attempt, entry.origin.rejection.is_none().then_some(node)))
    }

    /// The routes of the calls on other nodes, each with whether that node has confirmed the call.
    pub fn routes(&self) -> impl Iterator<Item = (CallRoute, bool)> {
        self.originated.values().filter_map(|call| Some((call.route?, call.unconfirmed.is_none())))
    }

    /// Whether no call is hosted or awaited here.
    pub fn is_empty(&self) -> bool {
        self.originated.is_empty() && self.hosted.is_empty()
    }

    fn originate(&mut self, call: UnplacedCall, origin: CallOrigin, now: Instant) {
        let (spec, attempt) = (call.spec.clone(), call.attempt);
        if self.originated.contains_key(&spec.call) {
            let outcome = CallOutcome::unstarted(self.me, attempt, duplicate_error()).into();
            return self.effects.push(TreeEffect::Complete(spec, origin, outcome));
        }
        if let Some(parent) = origin.parent.as_ref().and_then(|it| self.hosted.get_mut(&it.id())) {
            parent.children.insert(spec.call);
        }
        let cancelled = self.is_fenced(&spec, now).then_some(TerminationReason::ParentLost);
        let originated = OriginatedCall {
            spec,
            attempt,
            origin,
            route: None,
            unconfirmed: None,
            remote: None,
            cancelled,
            interrupted: None,
        };
        self.originated.insert(call.spec.call, Box::new(originated));
        self.effects.push(TreeEffect::Place(call));
    }

    fn route(&mut self, call: UnplacedCall, route: CallRoute, remote: RemotePermit) {
        let id = (call.spec.call, call.attempt);
        let aborted = self.hosted.remove(&id).and_then(|queued| queued.aborted);
        self.start_held_back(id.0);
        let Some(originated) = self.current(id) else { return };
        debug_assert!(originated.route.is_none(), "an attempt was routed to two nodes at once");
        if let Some(reason) = originated.cancelled.or(aborted) {
            return self.complete_unstarted(id, reason.error());
        }
        // Without a permit the call cannot return to wait here, so it may queue on the other node.
        let may_queue = call.permit.is_none();
        let (spec, terms) = (call.spec.clone(), remote.terms());
        let start = OutgoingStart { node: route.node, spec, attempt: id.1, may_queue, terms };
        originated.route = Some(route);
        originated.unconfirmed = Some(call);
        originated.remote = Some(remote);
        self.effects.push(TreeEffect::Send(Box::new(start)));
    }

    /// A call that may still be returned stays unconfirmed, so that its origin keeps its permit.
    fn confirm_admitted(&mut self) {
        self.unconfirmed.retain(|&(node, id)| {
            let Some(HostedCall { live, .. }) = self.hosted.get(&id) else { return false };
            let may_return = live.spec.is_prefetched() && live.phase() == CallPhase::Queued;
            self.effects.extend((!may_return).then_some(TreeEffect::Confirm(node, id)));
            may_return
        });
    }

    fn return_to_origin(&mut self, id: AttemptId) {
        let live = self.hosted.remove(&id).expect("a queued call is hosted").live;
        debug_assert!(live.caller.is_some() && live.is_queued(), "the call cannot be returned");
        self.effects.push(TreeEffect::Reject(live, busy_error()));
        self.start_held_back(id.0);
    }

    fn admit(&mut self, live: Arc<LiveCall>, confirm_now: bool, now: Instant) {
        let id = live.id();
        if let Some(error) = self.admission_error(&live, now) {
            let is_local = live.caller.is_none();
            self.effects.push(TreeEffect::Reject(live, error.clone()));
            if is_local {
                self.complete_unstarted(id, error);
            }
            return;
        }
        match live.caller {
            Some(peer) if confirm_now => self.effects.push(TreeEffect::Confirm(peer.node, id)),
            Some(peer) => self.unconfirmed.push((peer.node, id)),
            None => drop(self.current(id).and_then(|call| call.origin.rejection.take())),
        }
        // The origin has abandoned all earlier attempts.
        self.abort_attempts(id, TerminationReason::ParentLost);
        let (stage, children) = (HostedStage::HeldBack, BTreeSet::new());
        let message_deadline = live.spec.role.target().map(|_| live.spec.tree.deadline);
        let hosted = HostedCall {
            live,
            children,
            stage,
            aborted: None,
            abort_at: None,
            ancestors_notified: false,
            message_deadline,
        };
        let replaced = self.hosted.insert(id, hosted);
        debug_assert!(replaced.is_none(), "an attempt was admitted twice");
        self.start_held_back(id.0);
    }

    /// Returns the reason to reject an attempt: it was cancelled or fenced, or conflicts with
    /// another.
    fn admission_error(&mut self, live: &LiveCall, now: Instant) -> Option<CallError> {
        let id = live.id();
        let cancelled = match live.caller {
            None => self.current(id).map_or(Some(TerminationReason::Cancelled), |it| it.cancelled),
            Some(_) => (self.withdrawn.covers(id.0, id.1, now) || self.is_fenced(&live.spec, now))
                .then_some(TerminationReason::Cancelled),
        };
        let caller = |live: &LiveCall| live.caller.map(|peer| peer.node);
        let conflicts = self.hosted.range(attempts_of(id.0)).any(|(known, hosted)| {
            let is_active = hosted.stage != HostedStage::Finished && hosted.aborted.is_none();
            *known >= id || (is_active && caller(&hosted.live) != caller(live))
        });
        let error = cancelled.map(|reason| live.spec.role.termination_error(reason));
        error.or_else(|| conflicts.then(duplicate_error))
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

    fn finish(&mut self, live: Arc<LiveCall>, outcome: Box<CallOutcome>) {
        let id = live.id();
        debug_assert!(outcome.attempt == live.attempt, "the outcome belongs to another attempt");
        let Some(hosted) = self.hosted.get_mut(&id) else { return };
        debug_assert!(hosted.stage == HostedStage::Started, "only a started attempt can finish");
        hosted.stage = HostedStage::Finished;
        if hosted.children.is_empty() {
            self.hosted.remove(&id);
        } else if hosted.aborted.is_some() {
            self.cancel(&CancelScope::Children(id), TerminationReason::Cancelled);
        }
        match live.caller {
            Some(peer) => self.effects.push(TreeEffect::Report(peer.node, live, outcome)),
            None => self.complete(id.0, outcome),
        }
        self.start_held_back(id.0);
    }

    fn on_rejected(&mut self, node: NodeId, id: AttemptId, error: CallError) {
        let Some(originated) = self.sent_to(node, id) else { return };
        originated.cancel_if_interrupted();
        // The ranks of a job are placed together, so a single rank is never placed again.
        if originated.cancelled.is_some() || !originated.spec.role.allows_retry() {
            let error = originated.cancelled.map_or(error, TerminationReason::error);
            return self.complete_unstarted(id, error);
        }
        let mut call = originated.take_back();
        call.rejected_by.push(node);
        self.effects.push(TreeEffect::Place(call));
    }

    fn on_reported(&mut self, call: CallId, mut outcome: Box<CallOutcome>, peak_memory: u64) {
        let id = (call, outcome.attempt);
        let Some(originated) = self.sent_to(outcome.node, id) else { return };
        if let Some(remote) = originated.remote.as_ref().filter(|_| !outcome.never_started) {
            let run_us = outcome.times.ended_us.saturating_sub(outcome.times.started_us);
            remote.completed(run_us, peak_memory);
        }
        match &mut outcome.result {
            // The node is shutting down or lost its session. An attempt that only waited there does
            // not use a retry.
            Err(error) if error.code == Errno::HostLost && outcome.never_started => {
                self.on_rejected(outcome.node, id, error.clone());
            }
            Err(error) if error.code == Errno::HostLost => self.retry_or_complete(call, outcome),
            Err(error)
                if error.code == Errno::Cancelled
                    && originated.cancelled == Some(TerminationReason::Stopping) =>
            {
                *error = TerminationReason::Stopping.error();
                self.complete(call, outcome);
            }
            _ => self.complete(call, outcome),
        }
    }

    /// Handles a lost attempt. A retry gets a higher number, so that a late result is ignored.
    fn retry_or_complete(&mut self, call: CallId, outcome: Box<CallOutcome>) {
        let originated = self.originated.get_mut(&call).expect("the lost call originated here");
        let is_current = originated.attempt == outcome.attempt;
        debug_assert!(is_current, "only the current attempt can be lost");
        originated.origin.rejection = None;
        originated.cancel_if_interrupted();
        let is_last = originated.attempt.tries() >= originated.spec.entry.options.retries;
        if is_last || originated.cancelled.is_some() || !originated.spec.role.allows_retry() {
            return self.complete(call, outcome);
        }
        originated.attempt.0 += 1;
        let call = UnplacedCall { rejected_by: Vec::new(), ..originated.take_back() };
        self.effects.push(match call.spec.attempt_log {
            Some(_) => TreeEffect::RecordRetry(call),
            None => TreeEffect::Place(call),
        });
    }

    #[cold]
    fn complete_unstarted(&mut self, id: AttemptId, error: CallError) {
        self.complete(id.0, CallOutcome::unstarted(self.me, id.1, error).into());
    }

    /// Delivers the outcome of the current attempt. This is the only way out of `originated`.
    fn complete(&mut self, call: CallId, outcome: Box<CallOutcome>) {
        if self.current((call, outcome.attempt)).is_none() {
            return;
        }
        let originated = self.originated.remove(&call).expect("the call has a current attempt");
        if let Some(id) = originated.origin.parent.as_ref().map(|parent| parent.id())
            && let Some(parent) = self.hosted.get_mut(&id)
        {
            parent.children.remove(&call);
            if parent.children.is_empty() && parent.stage == HostedStage::Finished {
                self.hosted.remove(&id);
            }
        }
        if originated.interrupted == Some(InterruptScope::Descendants) {
            self.effects.push(TreeEffect::CancelDescendants(originated.spec.clone()));
        }
        self.effects.push(TreeEffect::Complete(originated.spec, originated.origin, outcome));
    }

    /// Enables wait tracking for a call's ancestors, once. At a remote parent, its node continues.
    fn track_ancestors(&mut self, mut call: CallId) {
        loop {
            if let Some((_, hosted)) = self.hosted.range_mut(attempts_of(call)).next_back() {
                if std::mem::replace(&mut hosted.ancestors_notified, true) {
                    return;
                }
                if let Some(peer) = hosted.live.caller {
                    let message = CallMessage::WaitsForLock(call);
                    return self.effects.push(TreeEffect::Notify(peer.node, message.into()));
                }
            }
            let parent = self.originated.get(&call).and_then(|child| child.origin.parent.clone());
            let Some(parent) = parent else { return };
            call = parent.spec.call;
            self.effects.push(TreeEffect::TrackWaits(parent));
        }
    }

    fn is_fenced(&mut self, spec: &CallSpec, now: Instant) -> bool {
        spec.tree.fencing_token > 0
            && self.fenced.covers(spec.tree.root, Attempt(spec.tree.fencing_token), now)
    }

    fn current(&mut self, (call, attempt): AttemptId) -> Option<&mut OriginatedCall> {
        self.originated.get_mut(&call).map(Box::as_mut).filter(|call| call.attempt == attempt)
    }

    /// Returns the call only if `id` is its current attempt and is routed to `node`.
    fn sent_to(&mut self, node: NodeId, id: AttemptId) -> Option<&mut OriginatedCall> {
        self.current(id).filter(|call| call.route.is_some_and(|route| route.node == node))
    }
}

impl OriginatedCall {
    /// Clears the call's route, so that it can be placed again.
    fn take_back(&mut self) -> UnplacedCall {
        debug_assert!(self.route.is_some(), "only a routed call can be taken back");
        (self.route, self.remote) = (None, None);
        let kept = self.unconfirmed.take().map(|call| (call.permit, call.rejected_by));
        let (permit, rejected_by) = kept.unwrap_or_default();
        UnplacedCall { spec: self.spec.clone(), attempt: self.attempt, permit, rejected_by }
    }
}
