//! Aborts calls because of a cancellation, a deadline, a fence, or the loss of a node.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::{CallRoute, CallTree, CancelScope, HostedStage, MadeCall, TreeEffect};
use crate::calls::completion::CallEnd;
use crate::calls::live::{AttemptId, LiveCall};
use crate::calls::spec::CallSpec;
use crate::errno::{CallError, Errno};
use crate::id::{Attempt, CallId, NodeId};
use crate::instance::EndReason;
use crate::wire::calls::CallMessage;

/// How long after the deadline the origin still waits for a remote node to report the abort.
pub const GRACE: Duration = Duration::from_secs(2);

impl CallTree {
    pub(super) fn cancel(&mut self, scope: &CancelScope, reason: EndReason) {
        match scope {
            CancelScope::Attempts(id) => {
                if self.made.get(&id.0).is_some_and(|made| made.attempt <= id.1) {
                    self.cancel_made(id.0, reason);
                }
                self.stop_attempts(*id, reason);
            }
            CancelScope::Children(id) => {
                let children = self.hosted.get(id).map(|hosted| hosted.children.clone());
                for child in children.into_iter().flatten() {
                    self.cancel(&CancelScope::Attempts((child, Attempt(u32::MAX))), reason);
                }
            }
            CancelScope::Below(call) => self.cancel_where(reason, |spec| spec.above.contains(call)),
            CancelScope::Tree(root, term) => {
                self.cancel_where(reason, |spec| spec.tree.is_of(*root, *term));
            }
            CancelScope::User(user) => self.cancel_where(reason, |spec| spec.key.user == *user),
            CancelScope::FromPeers => self.stop_where(|live| live.caller.map(|_| reason)),
            CancelScope::All => self.cancel_where(reason, |_| true),
        }
    }

    pub(super) fn withdraw(&mut self, id: AttemptId, now: Instant) {
        if !self.hosted.contains_key(&id) {
            self.withdrawn.note(id.0, id.1, now);
        }
        self.stop_attempts(id, EndReason::Cancelled);
    }

    pub(super) fn overtake(&mut self, root: CallId, term: u32, now: Instant) {
        self.overtaken.note(root, Attempt(term), now);
        self.cancel(&CancelScope::Tree(root, term), EndReason::ParentLost);
        if self.made.get(&root).is_some_and(|made| made.spec.tree.term <= term) {
            self.give_up(root, EndReason::SessionLapsed.error());
        }
    }

    pub(super) fn abandon_roots(&mut self, reason: EndReason) {
        let me = self.me;
        self.cancel_where(reason, |spec| spec.tree.home == me);
        for root in self.made_where(|made| made.spec.tree.depth == 0) {
            let term = self.made[&root].spec.tree.term;
            self.effects.push(TreeEffect::TellAll(CallMessage::CancelTree(root, term).into()));
            // A root that is queued here fails at once, as a call that never started.
            if !self.live(root).is_some_and(|live| live.is_queued()) {
                self.give_up(root, reason.error());
            }
        }
    }

    pub(super) fn disconnected(&mut self, node: NodeId, next: Option<u64>) {
        self.lose(|route| route.node == node && (next.is_none() || route.link != next));
        let link_of = |live: &LiveCall| live.caller.filter(|by| by.node == node).map(|by| by.link);
        // Calls may have arrived on the next connection before this event. Their trees survive.
        let arrived = self.hosted().filter(|live| next.is_some() && link_of(live) == next);
        let arrived: BTreeSet<CallId> = arrived.map(|live| live.spec.tree.root).collect();
        self.stop_where(|live| {
            let is_orphan = match link_of(live) {
                Some(link) => Some(link) != next,
                None => live.spec.tree.home == node && !arrived.contains(&live.spec.tree.root),
            };
            is_orphan.then_some(EndReason::ParentLost)
        });
    }

    /// Retries or fails the calls on the routes that `is_lost` selects.
    pub(super) fn lose(&mut self, is_lost: impl Fn(CallRoute) -> bool) {
        for call in self.made_where(|made| made.route.is_some_and(&is_lost)) {
            let made = &self.made[&call];
            let node = made.route.expect("only routed calls were selected").node;
            let detail = format!(
                "node {node} was lost while running the call; upload the function with \
                 --retries to retry such calls"
            );
            let lost = CallError::new(Errno::HostLost, detail);
            let error = made.cancelled.map_or(lost, EndReason::error);
            self.retry_or_complete(call, CallEnd::failed(node, made.attempt, error).into());
        }
    }

    pub(super) fn end_overdue(&mut self, now: Instant) {
        self.stop_where(|live| live.overdue(now));
        for call in self.made_where(|made| now >= made.spec.tree.deadline + GRACE) {
            let Some(route) = self.made[&call].route else { continue };
            let detail =
                format!("node {} did not report the call's result by its deadline", route.node);
            self.cancel_made(call, EndReason::TimedOut);
            self.give_up(call, CallError::new(Errno::TimedOut, detail));
        }
    }

    /// Aborts the attempts on this node up to and including `last`.
    pub(super) fn stop_attempts(&mut self, last: AttemptId, reason: EndReason) {
        let here = self.hosted.range((last.0, Attempt(0))..=last);
        for id in here.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.stop(id, reason);
        }
    }

    /// Completes a call with `error` without waiting for the node that runs it.
    fn give_up(&mut self, call: CallId, error: CallError) {
        self.complete(call, CallEnd::failed(self.me, self.made[&call].attempt, error).into());
    }

    fn cancel_where(&mut self, reason: EndReason, picks: impl Fn(&CallSpec) -> bool) {
        // Cancel each call separately, because a message about the whole tree may overtake a start.
        for call in self.made_where(|made| picks(&made.spec)) {
            self.cancel_made(call, reason);
        }
        self.stop_where(|live| picks(&live.spec).then_some(reason));
    }

    fn cancel_made(&mut self, call: CallId, reason: EndReason) {
        let Some(made) = self.made.get_mut(&call).filter(|made| made.cancelled.is_none()) else {
            return;
        };
        made.cancelled = Some(reason);
        if let Some(route) = made.route {
            self.effects
                .push(TreeEffect::Tell(route.node, CallMessage::Cancel(call, made.attempt).into()));
        }
    }

    fn stop_where(&mut self, reason_for: impl Fn(&LiveCall) -> Option<EndReason>) {
        let picked = self.hosted().filter_map(|live| Some((live.id(), reason_for(live)?)));
        for (id, reason) in picked.collect::<Vec<_>>() {
            self.stop(id, reason);
        }
    }

    /// Aborts an attempt. Its children are cancelled once it has finished, because it may chain
    /// more until then.
    fn stop(&mut self, id: AttemptId, reason: EndReason) {
        let Some(hosted) = self.hosted.get_mut(&id).filter(|hosted| hosted.stopped.is_none())
        else {
            return;
        };
        hosted.stopped = Some(reason);
        match hosted.stage {
            HostedStage::Finished => self.cancel(&CancelScope::Children(id), EndReason::Cancelled),
            _ => self.effects.push(TreeEffect::Stop(hosted.live.clone(), reason)),
        }
    }

    fn made_where(&self, picks: impl Fn(&MadeCall) -> bool) -> Vec<CallId> {
        self.made.iter().filter(|(_, made)| picks(made)).map(|(call, _)| *call).collect()
    }
}
