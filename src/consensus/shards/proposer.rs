//! Reconciles the shard table on the leader: tracks the health of the nodes, gets the next changes
//! from [`plan`](crate::consensus::shards::plan), and proposes them. Only one batch is in flight at
//! a time. Planning runs at each tick, and whenever sessions, members or shards change.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::plan;
use super::plan::{MemberHealth, ShardNodes};
use crate::consensus::machine::{MachineChange, StateMachine};
use crate::id::NodeId;
use crate::wire::consensus::RequestId;
use crate::wire::shards::ShardCommand;

/// How long a new leader waits for all members to have sessions before it creates the shards on
/// those that do.
const FOUND_WITHOUT: Duration = Duration::from_secs(2);
/// A batch that has not been applied after this long is considered lost.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// The leader's state for changing shards. It is empty on all other nodes.
#[derive(Debug)]
pub struct ShardProposer {
    patience: Duration,
    down: BTreeMap<NodeId, Instant>,
    leads_since: Option<Instant>,
    flying: Option<(RequestId, Instant)>,
    due: bool,
}

impl ShardProposer {
    /// The replicas of a node that has been down for `replace_after` are moved to other nodes.
    pub fn new(patience: Duration) -> Self {
        Self { patience, down: BTreeMap::new(), leads_since: None, flying: None, due: false }
    }

    /// Resets the state when this node gains or loses leadership.
    pub fn leads(&mut self, leads: bool, now: Instant) {
        self.down.clear();
        self.flying = None;
        self.leads_since = leads.then_some(now);
        self.due = leads;
    }

    pub fn tick(&mut self) {
        self.due = true;
    }

    pub fn applied(&mut self, id: RequestId, changes: &[MachineChange]) {
        self.flying.take_if(|(flying, _)| *flying == id);
        self.due |= changes.iter().any(|change| {
            matches!(
                change,
                MachineChange::Opened(_)
                    | MachineChange::Ended(_)
                    | MachineChange::Members(_)
                    | MachineChange::Shards(_)
            )
        });
    }

    /// Returns the batch to propose now, if there is one.
    pub fn next(&mut self, machine: &StateMachine, now: Instant) -> Option<ShardCommand> {
        let since = self.leads_since?;
        let late =
            |(_, at): &mut (RequestId, Instant)| now.saturating_duration_since(*at) >= LOST_AFTER;
        self.flying.take_if(late);
        if !std::mem::take(&mut self.due) || self.flying.is_some() {
            return None;
        }
        if !machine.members().founded() {
            return None;
        }
        let nodes = self.nodes(machine, now);
        let all_here = nodes.values().all(|node| node.live);
        let found = all_here || now.saturating_duration_since(since) >= FOUND_WITHOUT;
        plan::next(machine.shards(), &nodes, self.patience, found)
    }

    /// Records that a batch was proposed with this id.
    pub fn proposed(&mut self, id: RequestId, now: Instant) {
        self.flying = Some((id, now));
    }

    fn nodes(&mut self, machine: &StateMachine, now: Instant) -> ShardNodes {
        let members = machine.members().all();
        self.down.retain(|node, _| members.contains_key(node) && machine.session(*node).is_none());
        let health = |(id, member): (&NodeId, &crate::wire::members::ClusterMember)| {
            let live = machine.session(*id).is_some();
            let since = if live { now } else { *self.down.entry(*id).or_insert(now) };
            let down = now.saturating_duration_since(since);
            (*id, MemberHealth { live, draining: member.draining, down })
        };
        members.iter().map(health).collect()
    }
}
