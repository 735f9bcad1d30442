//! The properties that every run must satisfy, one per file.

mod acknowledged_in_order;
mod applied_once;
mod committed_never_lost;
mod config_converges;
mod lock_requests_resolved;
mod locks_exclude;
mod locks_in_order;
mod new_voters_caught_up;
mod no_live_session_expired;
mod one_leader_per_term;
mod quorums_intersect;
mod registries_equal;
mod removed_never_leads;

use std::collections::BTreeMap;

use faasm_harness::Violation;
use faasm_types::id::NodeId;

use super::world::SimRaftNode;
use crate::raft::group_config::GroupConfig;

#[derive(Default)]
pub struct ConsensusInvariants {
    pub order: acknowledged_in_order::AcknowledgedOrder,
    pub sessions: no_live_session_expired::EndedSessions,
    leaders: one_leader_per_term::TermLeaders,
    log: committed_never_lost::CommittedLog,
    pub groups: quorums_intersect::GroupHistory,
    removed: removed_never_leads::RemovedNodes,
    pub exclusion: locks_exclude::LockExclusion,
    pub answered: lock_requests_resolved::PendingLockResponses,
    queues: locks_in_order::LockQueues,
}

impl ConsensusInvariants {
    pub fn after_step(&mut self, id: NodeId, node: &SimRaftNode) -> Result<(), Violation> {
        let Some(core) = &node.core else { return Ok(()) };
        self.leaders.after_step(id, core)?;
        self.removed.after_step(id, core)?;
        self.queues.after_step(id, core.machine())?;
        self.log.after_step(id, core.machine().applied(), &node.disk)
    }

    /// Checks a configuration change that a node has applied.
    pub fn on_config_change(
        &mut self,
        index: u64,
        conf: &GroupConfig,
        nodes: &BTreeMap<NodeId, SimRaftNode>,
    ) -> Result<(), Violation> {
        let all = self.groups.all();
        if !all.contains_key(&index) {
            let before = all.range(..index).next_back().map(|(_, before)| before);
            new_voters_caught_up::changed(index, before, conf, nodes)?;
        }
        self.groups.changed(index, conf)
    }

    pub fn killed(&mut self, id: NodeId) {
        self.log.killed(id);
        self.order.killed(id);
        self.exclusion.killed(id);
        self.answered.killed(id);
        self.queues.killed(id);
    }

    /// Checks liveness and convergence, well after all faults were healed.
    pub fn after_healing(&self, nodes: &BTreeMap<NodeId, SimRaftNode>) -> Result<(), Violation> {
        let cores: Vec<_> = nodes.values().filter_map(|node| node.core.as_ref()).collect();
        registries_equal::check(&cores)?;
        cores.iter().take(1).try_for_each(|core| config_converges::check(core))?;
        self.order.all_settled()?;
        self.answered.check_all_resolved(&cores)?;
        self.order.check_in_log(&self.log)?;
        let groups = self.groups.all();
        cores.iter().try_for_each(|core| applied_once::check(&self.log, groups, core))
    }
}
