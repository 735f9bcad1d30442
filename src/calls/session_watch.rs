//! Turns what changes around the calls into events: time, connections and sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::tree::{CancelScope, TreeEvent};
use super::{Calls, metrics as names};
use crate::errno::{CallError, Errno};
use crate::id::{Incarnation, NodeId};
use crate::instance::EndReason;
use crate::net::Peer;

/// With more calls than this, deadlines are looked at only every so many ticks.
const FEW: usize = 1_000;
const MANY_EVERY: u64 = 5;
/// Sessions, and calls that wait for certain nodes, are looked at every so many ticks.
const LOOK_EVERY: u64 = 10;

/// What was seen last.
pub struct SessionWatch {
    calls: Arc<Calls>,
    links: BTreeMap<NodeId, Peer>,
    sessions: BTreeMap<NodeId, Incarnation>,
    own_session: Option<u64>,
}

impl SessionWatch {
    /// Begins to watch.
    pub fn new(calls: Arc<Calls>) -> Self {
        Self { links: calls.node.connected(), calls, sessions: BTreeMap::new(), own_session: None }
    }

    /// Connections have changed. Returns the nodes that lost one, and those that have a new one.
    pub fn peers_changed(&mut self) -> (Vec<NodeId>, Vec<NodeId>) {
        let before = std::mem::replace(&mut self.links, self.calls.node.connected());
        let differs = |node: &NodeId| before.get(node) != self.links.get(node);
        let lost: Vec<_> = before.keys().copied().filter(differs).collect();
        for node in &lost {
            tracing::info!(peer = %node, "a node was lost; its calls end or run again");
            self.calls.node.scheduler.lost(*node);
            let next = self.links.get(node).map(|peer| peer.link);
            self.calls.handle(TreeEvent::Disconnected(*node, next));
        }
        (lost, self.links.keys().copied().filter(differs).collect())
    }

    /// A little time has passed, for the `ticks`-th time.
    pub fn tick(&mut self, ticks: u64) {
        let calls = &self.calls;
        calls.handle(TreeEvent::ConfirmDue);
        if ticks.is_multiple_of(MANY_EVERY) || calls.read(|tree| tree.hosted().len()) <= FEW {
            calls.handle(TreeEvent::DeadlinesDue);
        }
        let before = std::mem::replace(&mut self.own_session, calls.node.registry.own_session());
        if before.is_some() && before != self.own_session {
            tracing::warn!("this node's session lapsed; its calls and those of other nodes end");
            calls.handle(TreeEvent::Cancel(CancelScope::FromPeers, EndReason::SessionLapsed));
            calls.handle(TreeEvent::AbandonRoots(EndReason::SessionLapsed));
        }
        if self.own_session.is_some() {
            calls.report_late();
        }
        if ticks.is_multiple_of(LOOK_EVERY) {
            self.end_stranded();
            self.look_at_sessions();
        }
    }

    /// Forgets what is old, and sets the gauges.
    pub fn housekeeping(&self) {
        self.calls.accounts.trim();
        self.calls.payloads.trim();
        let (live, sent) = self.calls.read(|tree| (tree.hosted().len(), tree.routes().count()));
        metrics::gauge!(names::LIVE).set(live as f64);
        metrics::gauge!(names::OUTGOING).set(sent as f64);
    }

    /// Ends queued calls that may only run on nodes that are down.
    fn end_stranded(&self) {
        let stranded = self.calls.node.scheduler.stranded(&|node| self.links.contains_key(&node));
        for live in stranded.into_iter().filter_map(|call| self.calls.live(call)) {
            let named: Vec<_> = live.spec.needs.pin.iter().map(NodeId::to_string).collect();
            let detail =
                format!("none of the nodes the call is pinned to is up: {}", named.join(", "));
            self.calls.dequeue(&live, CallError::new(Errno::Unavailable, detail));
        }
    }

    /// A node without a session runs nothing, though it may be connected. Its next session may
    /// begin so soon that nobody sees the gap.
    fn look_at_sessions(&mut self) {
        let registry = &self.calls.node.registry;
        let before = std::mem::replace(&mut self.sessions, registry.sessions());
        let used: BTreeSet<_> =
            self.calls.read(|tree| tree.routes().map(|(to, _)| (to.node, to.session)).collect());
        for (node, session) in used {
            let is_over = match session {
                Some(session) => registry.session_is_over(node, session),
                None => before.contains_key(&node) && !self.sessions.contains_key(&node),
            };
            if is_over {
                tracing::info!(peer = %node, "a node's session ended; its calls end or run again");
                self.calls.handle(TreeEvent::SessionOver(node, session));
            }
        }
    }
}
