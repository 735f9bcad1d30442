//! Turns timer ticks and changes of connections and sessions into events for the call tree.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use faasm_instance::TerminationReason::SessionLapsed;
use faasm_net::Peer;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{Incarnation, NodeId};

use super::tree::{CancelScope, TreeEvent};
use super::{Calls, metrics as names};

/// With more calls than this, deadlines are checked only every [`BUSY_DEADLINE_CHECK_TICKS`] ticks.
const BUSY_CALL_COUNT: usize = 1_000;
const BUSY_DEADLINE_CHECK_TICKS: u64 = 5;
/// The interval between checks of sessions and of calls that are pinned to nodes.
const SESSION_CHECK_TICKS: u64 = 10;

/// The connections and sessions at the last check.
pub struct SessionWatch {
    calls: Arc<Calls>,
    links: BTreeMap<NodeId, Peer>,
    sessions: BTreeMap<NodeId, Incarnation>,
    own_session: Option<u64>,
}

impl SessionWatch {
    pub fn new(calls: Arc<Calls>) -> Self {
        Self { links: calls.node.connected(), calls, sessions: BTreeMap::new(), own_session: None }
    }

    /// Handles a change of connections. Returns the nodes that lost a connection, and those that
    /// have a new one.
    pub fn peers_changed(&mut self) -> (Vec<NodeId>, Vec<NodeId>) {
        let previous = std::mem::replace(&mut self.links, self.calls.node.connected());
        let differs = |node: &NodeId| previous.get(node) != self.links.get(node);
        let lost: Vec<_> = previous.keys().copied().filter(differs).collect();
        for node in &lost {
            tracing::info!(peer = %node, "peer lost; its calls will fail or be retried");
            self.calls.node.scheduler.forget_node(*node);
            let next = self.links.get(node).map(|peer| peer.link);
            self.calls.handle(TreeEvent::Disconnected(*node, next));
        }
        (lost, self.links.keys().copied().filter(differs).collect())
    }

    /// Performs the periodic checks. `ticks` is the number of ticks so far.
    pub fn tick(&mut self, ticks: u64) {
        let calls = &self.calls;
        calls.handle(TreeEvent::ConfirmDue);
        calls.profiles.expire(faasm_util::clock::now());
        if ticks.is_multiple_of(BUSY_DEADLINE_CHECK_TICKS)
            || calls.read(|tree| tree.hosted().len()) <= BUSY_CALL_COUNT
        {
            calls.handle(TreeEvent::DeadlinesDue);
        }
        // An idle node ticks rarely, and a session that has ended meanwhile had no calls.
        self.own_session = calls.session_at_arrival.lock().take().or(self.own_session);
        let previous = std::mem::replace(&mut self.own_session, calls.node.consensus.own_session());
        if previous.is_some() && previous != self.own_session {
            tracing::warn!("session lapsed; aborting root calls and calls from other nodes");
            calls.handle(TreeEvent::Cancel(CancelScope::FromPeers, SessionLapsed));
            calls.handle(TreeEvent::AbandonRoots(SessionLapsed));
        }
        if self.own_session.is_some() {
            calls.send_deferred_reports();
        }
        if ticks.is_multiple_of(SESSION_CHECK_TICKS) {
            self.fail_stranded_calls();
            self.check_sessions();
        }
    }

    /// Removes idle accounts and expired payloads, and updates the gauges.
    pub fn housekeeping(&self) {
        self.calls.accounts.trim();
        self.calls.payloads.trim();
        let (live, sent) = self.calls.read(|tree| (tree.hosted().len(), tree.routes().count()));
        metrics::gauge!(names::LIVE).set(live as f64);
        metrics::gauge!(names::OUTGOING).set(sent as f64);
    }

    /// Fails queued calls that are pinned to nodes which are all down.
    fn fail_stranded_calls(&self) {
        let stranded = self.calls.node.scheduler.stranded(&|node| self.links.contains_key(&node));
        for live in stranded.into_iter().filter_map(|call| self.calls.live(call)) {
            let pinned: Vec<_> = live.spec.needs.pin.iter().map(NodeId::to_string).collect();
            let detail =
                format!("all nodes that the call is pinned to are down: {}", pinned.join(", "));
            self.calls.dequeue(&live, CallError::new(Errno::Unavailable, detail));
        }
    }

    /// Detects the end of sessions to which calls were sent. A node without a session runs nothing,
    /// even if it is still connected. Session ids are compared, because the next session may begin
    /// before any check sees the gap.
    fn check_sessions(&mut self) {
        let consensus = &self.calls.node.consensus;
        let previous = std::mem::replace(&mut self.sessions, consensus.sessions());
        let used: BTreeSet<_> =
            self.calls.read(|tree| tree.routes().map(|(to, _)| (to.node, to.session)).collect());
        for (node, session) in used {
            let is_over = match session {
                Some(session) => consensus.session_is_over(node, session),
                None => previous.contains_key(&node) && !self.sessions.contains_key(&node),
            };
            if is_over {
                tracing::info!(peer = %node, "peer session ended; failing or retrying its calls");
                self.calls.handle(TreeEvent::SessionEnded(node, session));
            }
        }
    }
}
