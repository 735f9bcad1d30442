//! Reconciles the shard table on the leader: tracks the health of the nodes, gets the next changes
//! from [`plan`], and proposes them. Only one batch is in flight at
//! a time. Planning runs at each tick, and whenever sessions, members or shards change.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_util::zones::ZoneId;
use faasm_wire::consensus::RequestId;
use faasm_wire::state::shards::ShardCommand;

use super::plan::{self, MemberHealth, ShardNodes};
use crate::machine::{MachineChange, StateMachine};

/// How long a new leader waits for all members to have sessions before it creates the shards on
/// those that do.
const CREATE_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// A batch that has not been applied after this long is considered lost.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The leader's state for changing shards. It is empty on all other nodes.
#[derive(Debug, Default)]
pub struct ShardProposer {
    replace_after: Duration,
    down_since: BTreeMap<NodeId, Instant>,
    leader_since: Option<Instant>,
    in_flight: Option<(RequestId, Instant)>,
    needs_planning: bool,
}

impl ShardProposer {
    /// The replicas of a node that has been down for `replace_after` are moved to other nodes.
    pub fn new(replace_after: Duration) -> Self {
        Self { replace_after, ..Self::default() }
    }

    /// Resets the state when this node gains or loses leadership.
    pub fn set_leader(&mut self, is_leader: bool, now: Instant) {
        self.down_since.clear();
        self.in_flight = None;
        self.leader_since = is_leader.then_some(now);
        self.needs_planning = is_leader;
    }

    pub fn tick(&mut self) {
        self.needs_planning = true;
    }

    pub fn on_applied(&mut self, id: RequestId, changes: &[MachineChange]) {
        self.in_flight.take_if(|(in_flight, _)| *in_flight == id);
        self.needs_planning |= changes.iter().any(|change| {
            matches!(
                change,
                MachineChange::SessionOpened(_)
                    | MachineChange::SessionEnded(_)
                    | MachineChange::Members(_)
                    | MachineChange::Placement(_)
                    | MachineChange::Shards(_)
            )
        });
    }

    /// Returns the batch to propose now, if there is one.
    pub fn next_batch(&mut self, machine: &StateMachine, now: Instant) -> Option<ShardCommand> {
        let since = self.leader_since?;
        self.in_flight.take_if(|(_, at)| now.saturating_duration_since(*at) >= BATCH_TIMEOUT);
        if !std::mem::take(&mut self.needs_planning) || self.in_flight.is_some() {
            return None;
        }
        if !machine.members().is_bootstrapped() {
            return None;
        }
        let nodes = self.node_health(machine, now);
        let all_live = nodes.values().all(|node| node.live);
        let can_create = all_live || now.saturating_duration_since(since) >= CREATE_GRACE_PERIOD;
        let replicas = machine.placement.replicas();
        plan::next_changes(machine.shards(), &nodes, replicas, self.replace_after, can_create)
    }

    /// Records that a batch was proposed with this id.
    pub fn on_proposed(&mut self, id: RequestId, now: Instant) {
        self.in_flight = Some((id, now));
    }

    fn node_health(&mut self, machine: &StateMachine, now: Instant) -> ShardNodes {
        let members = machine.members().all();
        self.down_since
            .retain(|node, _| members.contains_key(node) && machine.session(*node).is_none());
        let health = |(id, member): (&NodeId, &faasm_wire::consensus::members::ClusterMember)| {
            let live = machine.session(*id).is_some();
            let since = if live { now } else { *self.down_since.entry(*id).or_insert(now) };
            let downtime = now.saturating_duration_since(since);
            let health = MemberHealth {
                live,
                draining: member.draining,
                downtime,
                zone: machine.placement.zone(*id).map(ZoneId::of),
                nearly_full: machine.placement.is_nearly_full(*id),
                awaits_report: machine.awaits_report(*id),
            };
            (*id, health)
        };
        members.iter().filter(|(id, _)| !machine.members().is_worker(**id)).map(health).collect()
    }
}
