//! Reconciles the Raft configuration on the leader: tracks the health of the nodes, gets the next
//! step from [`voters`](super::voters), and proposes it. It performs no I/O.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::voters::{self, NodeStandings, VoterPlan};
use crate::consensus::machine::StateMachine;
use crate::consensus::raft::log::RaftDisk;
use crate::consensus::raft::node::RaftNode;
use crate::id::NodeId;

/// The leader's state for changing the voters. It is empty on all other nodes.
#[derive(Debug)]
pub struct VoterPlanner {
    me: NodeId,
    patience: Duration,
    /// When each node without a session was first seen to be down.
    down: BTreeMap<NodeId, Instant>,
    /// The number of leadership transfers attempted to each node.
    asked: BTreeMap<NodeId, u32>,
    waits: Option<String>,
}

impl VoterPlanner {
    /// A voter that has been down for `replace_after` is replaced.
    pub fn new(me: NodeId, patience: Duration) -> Self {
        Self { me, patience, down: BTreeMap::new(), asked: BTreeMap::new(), waits: None }
    }

    /// Why a pending change of the voters cannot be made yet.
    pub fn waits(&self) -> Option<&str> {
        self.waits.as_deref()
    }

    /// Takes the next step, if there is one. `is_leader` is true only for a leader that has applied
    /// an entry of its own term. A leader that is stopping transfers its leadership.
    pub fn tick<D: RaftDisk>(
        &mut self,
        raft: &mut RaftNode<D>,
        leads: bool,
        stops: bool,
        now: Instant,
    ) {
        if !leads {
            self.down.clear();
            self.asked.clear();
            self.waits = None;
            return;
        }
        if raft.changes_voters() || raft.hands_over() {
            return;
        }
        if raft.machine().conf().joint() {
            // An earlier leader entered the joint configuration, so this one has to leave it.
            raft.end_change();
            return;
        }
        let nodes = self.standings(raft.machine(), &raft.caught_up(), now);
        let plan = if stops {
            let to = voters::successor(self.me, raft.machine().conf(), &nodes);
            to.map_or(VoterPlan::Rest, VoterPlan::HandOver)
        } else {
            voters::next(self.me, raft.machine().conf(), &nodes, self.patience)
        };
        let waits = match &plan {
            VoterPlan::Wait(why) => Some(why.clone()),
            _ => None,
        };
        if waits.is_some() && waits != self.waits {
            tracing::warn!(why = waits.as_deref(), "cannot change the voters yet");
        }
        self.waits = waits;
        match plan {
            VoterPlan::Rest | VoterPlan::Wait(_) => {}
            VoterPlan::Change(changes) => {
                let taken = raft.change_voters(&changes);
                tracing::info!(?changes, taken, "proposing a Raft configuration change");
            }
            VoterPlan::HandOver(to) => {
                tracing::info!(%to, "transferring leadership");
                *self.asked.entry(to).or_default() += 1;
                raft.hand_over(to);
            }
        }
    }

    fn standings(
        &mut self,
        machine: &StateMachine,
        caught_up: &[NodeId],
        now: Instant,
    ) -> NodeStandings {
        let mut nodes = machine.standings();
        self.down.retain(|id, _| nodes.get(id).is_some_and(|node| !node.live));
        for (id, node) in &mut nodes {
            node.caught_up = caught_up.contains(id);
            node.asked = self.asked.get(id).copied().unwrap_or_default();
            if !node.live {
                let since = *self.down.entry(*id).or_insert(now);
                node.down = now.saturating_duration_since(since);
            }
        }
        nodes
    }
}
