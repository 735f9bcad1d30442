//! Aborts calls because of a cancellation, a deadline, a fence, or the loss of a node.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use faasm_instance::TerminationReason;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Attempt, CallId, NodeId};
use faasm_wire::calls::CallMessage;

use super::{
    CallRoute, CallTree, CancelScope, HostedCall, HostedStage, OriginatedCall, TreeEffect,
};
use crate::completion::{AttemptId, CallOutcome};
use crate::live::LiveCall;
use crate::spec::CallSpec;

/// How long after the deadline the origin still waits for a remote node to report the abort.
pub const REPORT_GRACE: Duration = Duration::from_secs(2);

impl CallTree {
    pub(super) fn cancel(&mut self, scope: &CancelScope, reason: TerminationReason) {
        match scope {
            CancelScope::Attempts(id) => {
                if self.originated.get(&id.0).is_some_and(|originated| originated.attempt <= id.1) {
                    self.cancel_originated(id.0, reason);
                }
                self.abort_attempts(*id, reason);
            }
            CancelScope::Children(id) => {
                let children = self.hosted.get(id).map(|hosted| hosted.children.clone());
                for child in children.into_iter().flatten() {
                    self.cancel(&CancelScope::Attempts((child, Attempt(u32::MAX))), reason);
                }
            }
            CancelScope::Descendants(id) => {
                self.cancel_where(reason, |it| it.ancestors.contains(id))
            }
            CancelScope::Tree(root, fencing_token) => {
                self.cancel_where(reason, |spec| spec.tree.belongs_to(*root, *fencing_token));
            }
            CancelScope::User(user) => self.cancel_where(reason, |spec| spec.key.user == *user),
            CancelScope::FromPeers => self.abort_where(|live| live.caller.map(|_| reason)),
            CancelScope::All => self.cancel_where(reason, |_| true),
        }
    }

    pub(super) fn withdraw(&mut self, id: AttemptId, now: Instant) {
        if !self.hosted.contains_key(&id) {
            self.withdrawn.insert(id.0, id.1, now);
        }
        self.abort_attempts(id, TerminationReason::Cancelled);
    }

    pub(super) fn fence(&mut self, root: CallId, fencing_token: u32, now: Instant) {
        self.fenced.insert(root, Attempt(fencing_token), now);
        self.cancel(&CancelScope::Tree(root, fencing_token), TerminationReason::ParentLost);
        let originated = self.originated.get(&root);
        if originated.is_some_and(|call| call.spec.tree.fencing_token <= fencing_token) {
            self.abandon(root, TerminationReason::SessionLapsed.error());
        }
    }

    pub(super) fn abandon_roots(&mut self, reason: TerminationReason) {
        let me = self.me;
        self.cancel_where(reason, |spec| {
            spec.tree.coordinator == me && !spec.role.outlives_session()
        });
        // An aborted message completes at once.
        let is_abandoned = |spec: &CallSpec| {
            spec.tree.depth == 0 && spec.role.target().is_none() && !spec.role.outlives_session()
        };
        for root in self.originated_where(|originated| is_abandoned(&originated.spec)) {
            let cancel =
                CallMessage::CancelTree(root, self.originated[&root].spec.tree.fencing_token);
            self.effects.push(TreeEffect::Broadcast(cancel.into()));
            // A root that is queued here fails at once, as a call that never started.
            if !self.live(root).is_some_and(|live| live.is_queued()) {
                self.abandon(root, reason.error());
            }
        }
    }

    pub(super) fn on_disconnected(&mut self, node: NodeId, next: Option<u64>) {
        self.on_routes_lost(|route| route.node == node && (next.is_none() || route.link != next));
        let link_of = |live: &LiveCall| live.caller.filter(|it| it.node == node).map(|it| it.link);
        // Calls may have arrived on the next connection before this event. Their trees survive.
        let arrived = self.hosted().filter(|live| next.is_some() && link_of(live) == next);
        let arrived: BTreeSet<CallId> = arrived.map(|live| live.spec.tree.root).collect();
        self.abort_where(|live| {
            let tree = &live.spec.tree;
            let is_orphan = match link_of(live) {
                Some(link) => Some(link) != next,
                None => tree.coordinator == node && !arrived.contains(&tree.root),
            };
            is_orphan.then_some(TerminationReason::ParentLost)
        });
    }

    /// Retries or fails the calls on the routes that `is_lost` selects.
    pub(super) fn on_routes_lost(&mut self, is_lost: impl Fn(CallRoute) -> bool) {
        for call in self.originated_where(|originated| originated.route.is_some_and(&is_lost)) {
            let originated = &self.originated[&call];
            let node = originated.route.expect("only routed calls were selected").node;
            let detail = format!(
                "node {node} was lost while running the call; set --retries with \
                 `faasm config` to retry such calls"
            );
            let lost = CallError::new(Errno::HostLost, detail);
            let error = originated.cancelled.map_or(lost, TerminationReason::error);
            let outcome = CallOutcome::failed(node, originated.attempt, error);
            self.retry_or_complete(call, outcome.into());
        }
    }

    pub(super) fn abort_overdue(&mut self, now: Instant) {
        self.abort_hosted(|hosted| match hosted.message_deadline {
            Some(deadline) => (now >= deadline).then_some(TerminationReason::TimedOut),
            None if hosted.has_outlasted_its_grace(now) => Some(TerminationReason::Cancelled),
            None => hosted.live.expiry_reason(now),
        });
        let is_overdue = |call: &OriginatedCall| {
            call.route.is_some() && now >= call.spec.tree.deadline + REPORT_GRACE
        };
        for call in self.originated_where(is_overdue) {
            let route = self.originated[&call].route.expect("only routed calls were selected");
            let detail =
                format!("node {} did not report the call's result by its deadline", route.node);
            self.cancel_originated(call, TerminationReason::TimedOut);
            self.abandon(call, CallError::new(Errno::TimedOut, detail));
        }
    }

    /// Aborts the attempts on this node up to and including `last`.
    pub(super) fn abort_attempts(&mut self, last: AttemptId, reason: TerminationReason) {
        let here = self.hosted.range((last.0, Attempt(0))..=last);
        for id in here.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.abort(id, reason);
        }
    }

    /// Completes a call with `error` without waiting for the node that runs it.
    fn abandon(&mut self, call: CallId, error: CallError) {
        let outcome = CallOutcome::failed(self.me, self.originated[&call].attempt, error);
        self.complete(call, outcome.into());
    }

    fn cancel_where(&mut self, reason: TerminationReason, predicate: impl Fn(&CallSpec) -> bool) {
        // Cancel each call separately, because a message about the whole tree may overtake a start.
        for call in self.originated_where(|originated| predicate(&originated.spec)) {
            self.cancel_originated(call, reason);
        }
        self.abort_where(|live| predicate(&live.spec).then_some(reason));
    }

    fn cancel_originated(&mut self, call: CallId, reason: TerminationReason) {
        let originated = self.originated.get_mut(&call).filter(|call| call.cancelled.is_none());
        let Some(originated) = originated else { return };
        originated.cancelled = Some(reason);
        if let Some(route) = originated.route {
            let cancel = CallMessage::Cancel(call, originated.attempt);
            self.effects.push(TreeEffect::Notify(route.node, cancel.into()));
        }
    }

    fn abort_where(&mut self, reason_for: impl Fn(&LiveCall) -> Option<TerminationReason>) {
        self.abort_hosted(|hosted| reason_for(&hosted.live));
    }

    fn abort_hosted(&mut self, reason_for: impl Fn(&HostedCall) -> Option<TerminationReason>) {
        let hosted = self.hosted.iter();
        let mut picked: Vec<_> = hosted
            .filter_map(|(id, it)| Some((*id, reason_for(it)?, it.live.is_queued())))
            .collect();
        // Queued calls go first, because they would start with the permits of aborted ones.
        picked.sort_by_key(|(_, _, is_queued)| !is_queued);
        for (id, reason, _) in picked {
            self.abort(id, reason);
        }
    }

    /// Aborts an attempt. Its children are cancelled once it has finished, because it may chain
    /// more until then.
    fn abort(&mut self, id: AttemptId, reason: TerminationReason) {
        let hosted = self.hosted.get_mut(&id).filter(|hosted| hosted.aborted.is_none());
        let Some(hosted) = hosted else { return };
        hosted.aborted = Some(reason);
        match hosted.stage {
            HostedStage::Finished => {
                self.cancel(&CancelScope::Children(id), TerminationReason::Cancelled)
            }
            _ => self.effects.push(TreeEffect::Abort(hosted.live.clone(), reason)),
        }
    }

    fn originated_where(&self, predicate: impl Fn(&OriginatedCall) -> bool) -> Vec<CallId> {
        self.originated.iter().filter(|(_, call)| predicate(call)).map(|(id, _)| *id).collect()
    }
}
