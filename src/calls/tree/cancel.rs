//! Which calls end before their time: by a cancel, a deadline, or the loss of a node.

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

/// How long after its tree's deadline a call is awaited: its node must have ended it by then.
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
            // One in the queue here ends at once, as a call that never began.
            if !self.live(root).is_some_and(|live| live.is_queued()) {
                self.give_up(root, reason.error());
            }
        }
    }

    pub(super) fn disconnected(&mut self, node: NodeId, next: Option<u64>) {
        self.lose(|route| route.node == node && (next.is_none() || route.link != next));
        let link_of = |live: &LiveCall| live.caller.filter(|by| by.node == node).map(|by| by.link);
        // Calls may have arrived on the next connection before this node noticed it: their trees
        // live on.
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

    /// The calls on these routes run again, or end as lost.
    pub(super) fn lose(&mut self, is_lost: impl Fn(CallRoute) -> bool) {
        for call in self.made_where(|made| made.route.is_some_and(&is_lost)) {
            let made = &self.made[&call];
            let node = made.route.map_or(self.me, |route| route.node);
            let detail = format!(
                "{node}, which ran the call, was lost; a function uploaded with --retries is run again"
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
            let detail = format!("{} did not report the call's end by its deadline", route.node);
            self.cancel_made(call, EndReason::TimedOut);
            self.give_up(call, CallError::new(Errno::TimedOut, detail));
        }
    }

    /// Stops this attempt and those before it, as far as they are here.
    pub(super) fn stop_attempts(&mut self, last: AttemptId, reason: EndReason) {
        let here = self.hosted.range((last.0, Attempt(0))..=last);
        for id in here.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.stop(id, reason);
        }
    }

    /// Ends a call for its maker without waiting for the node that has it.
    fn give_up(&mut self, call: CallId, error: CallError) {
        self.complete(call, CallEnd::failed(self.me, self.made[&call].attempt, error).into());
    }

    fn cancel_where(&mut self, reason: EndReason, picks: impl Fn(&CallSpec) -> bool) {
        // One by one, since a message about a whole tree may overtake a start on its way.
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

    /// The children of a call follow when it has ended: until then it may chain more.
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
