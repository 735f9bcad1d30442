//! Pure functions that choose the voters and plan the next configuration change.
//!
//! A cluster of one or two nodes has one voter, one of three or four has three, and a larger one
//! has five. The number is odd, because an additional voter would enlarge the quorum without
//! tolerating another failure. Worker nodes, and draining and removed nodes, are not counted. A voter that is
//! draining, removed or down for too long is replaced by a healthy node.
//!
//! The voters are spread over the zones as replicas are. If one zone would have a majority of five
//! voters but not of three, there are three, unless the cluster has five replicas to survive the
//! loss of any two nodes.
//!
//! A plan never leads to a configuration without a live majority, keeps the target number of voters
//! where it can, and makes no unnecessary changes.

use std::collections::BTreeMap;
use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_util::zones::{FailureDomain, ZoneId, spread, zone_limit};

use super::members::MemberTable;
use crate::placement::table::PlacementTable;
use crate::raft::group_config::GroupConfig;
use crate::rejection::{NoLiveMajority, NotRemovable};

pub const MAX_VOTERS: usize = 5;

/// The leader's view of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct VoterHealth {
    pub member: bool,
    /// Whether an admin is draining it.
    pub draining: bool,
    /// Whether it is a worker node, which never votes.
    pub worker: bool,
    /// Whether it has a live session.
    pub live: bool,
    /// Whether it has all or nearly all committed entries.
    pub caught_up: bool,
    /// How long it has been without a session.
    pub downtime: Duration,
    /// The number of unsuccessful attempts to transfer leadership to it.
    pub transfer_attempts: u32,
    pub zone: Option<ZoneId>,
}

impl VoterHealth {
    fn is_staying(&self) -> bool {
        self.member && !self.draining && !self.worker
    }

    fn is_healthy(&self) -> bool {
        self.is_staying() && self.live && self.caught_up
    }
}

/// The health of all members, and of all nodes in the Raft configuration.
pub type VoterHealthMap = BTreeMap<NodeId, VoterHealth>;

/// Derives the health of the nodes from the replicated state. `live` tells which have a session.
/// They are assumed to have caught up, because only the leader tracks their progress.
pub fn node_health(
    conf: &GroupConfig,
    members: &MemberTable,
    placement: &PlacementTable,
    live: impl Fn(NodeId) -> bool,
) -> VoterHealthMap {
    let known = members.all().keys().copied().chain(conf.all());
    let health = |id: NodeId| {
        let live = live(id);
        let member = members.get(id);
        VoterHealth {
            // Before the bootstrap, the nodes in the initial configuration are the members.
            member: member.is_some() || !members.is_bootstrapped(),
            draining: member.is_some_and(|member| member.draining),
            worker: members.is_worker(id),
            live,
            caught_up: live,
            downtime: Duration::ZERO,
            transfer_attempts: 0,
            zone: placement.zone(id).map(ZoneId::of),
        }
    };
    known.map(|id| (id, health(id))).collect()
}

/// The new role of a node in the Raft configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoterChange {
    Voter(NodeId),
    Learner(NodeId),
    Remove(NodeId),
}

/// What the leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterPlan {
    NoChange,
    /// A change is needed but cannot be made yet, for this reason.
    Wait(String),
    /// Makes these changes atomically.
    Change(Vec<VoterChange>),
    /// Transfers leadership to this node.
    TransferLeadership(NodeId),
}

/// The number of voters for a cluster of this size.
pub fn target_voter_count(nodes: usize) -> usize {
    match nodes {
        0 => 0,
        1 | 2 => 1,
        3 | 4 => 3,
        _ => MAX_VOTERS,
    }
}

/// The number of voters for nodes in these domains, in a cluster with this number of replicas.
fn zoned_voter_count(domains: &[FailureDomain], replicas: usize) -> usize {
    let count = target_voter_count(domains.len());
    let survives_zone = |voters: usize| 2 * zone_limit(voters, domains.iter().copied()) < voters;
    let prefers_fewer = count > replicas && !survives_zone(count) && survives_zone(replicas);
    if prefers_fewer { replicas } else { count }
}

/// Whether the leader has no reason to change `voters` while all of `staying` are healthy.
pub fn are_settled(
    voters: &[NodeId],
    staying: &[NodeId],
    replicas: usize,
    domain: impl Fn(NodeId) -> FailureDomain,
) -> bool {
    let domains: Vec<FailureDomain> = staying.iter().map(|id| domain(*id)).collect();
    let mut preferred = staying.to_vec();
    preferred.sort_by_key(|id| !voters.contains(id));
    is_same_set(&spread(&preferred, zoned_voter_count(&domains, replicas), domain), voters)
}

/// Plans the next step of the leader `me`, in a cluster with this number of `replicas`. A voter
/// that has been down for `replace_after` is replaced.
pub fn next_step(
    me: NodeId,
    conf: &GroupConfig,
    nodes: &VoterHealthMap,
    replicas: usize,
    replace_after: Duration,
) -> VoterPlan {
    let unknown = || nodes.iter().filter(|(id, node)| node.member && !conf.contains(**id));
    if let Some((id, _)) = unknown().find(|(_, node)| !node.worker) {
        return VoterPlan::Change(vec![VoterChange::Learner(*id)]);
    }
    // Worker nodes may join by the dozen, and each change takes a tick.
    let workers: Vec<_> = unknown().map(|(id, _)| VoterChange::Learner(*id)).collect();
    if !workers.is_empty() {
        return VoterPlan::Change(workers);
    }
    let voters = desired_voters(me, conf, nodes, replicas, replace_after);
    debug_assert!(voters.len() <= MAX_VOTERS, "planned too many voters: {voters:?}");
    if voters.is_empty() || is_same_set(&voters, conf.voters()) {
        return match conf.learners().iter().find(|id| !health_of(nodes, **id).member) {
            Some(removed) => VoterPlan::Change(vec![VoterChange::Remove(*removed)]),
            None => VoterPlan::NoChange,
        };
    }
    if let Err(reason) = check_live_majority(&voters, nodes) {
        return VoterPlan::Wait(reason.to_string());
    }
    if !voters.contains(&me) {
        return demote_leader(me, conf, nodes, &voters);
    }
    VoterPlan::Change(changes_to(conf, nodes, &voters))
}

/// Checks that a live majority exists both before and after a node's removal. Live nodes are
/// assumed to have caught up.
pub fn check_removable(
    node: NodeId,
    conf: &GroupConfig,
    nodes: &VoterHealthMap,
    replicas: usize,
) -> Result<(), NotRemovable> {
    if !conf.is_voter(node) {
        return Ok(());
    }
    let reject = |cause| NotRemovable::Quorum(node, cause);
    check_live_majority(conf.voters(), nodes).map_err(reject)?;
    let mut after = nodes.clone();
    after.insert(node, VoterHealth { member: false, ..health_of(nodes, node) });
    let voters = desired_voters(node, conf, &after, replicas, Duration::MAX);
    check_live_majority(&voters, &after).map_err(reject)
}

/// Chooses a healthy voter to take over from a leader that is stopping or being demoted. Voters to
/// which a transfer has already failed come last, because they may have crashed unnoticed.
pub fn successor(me: NodeId, conf: &GroupConfig, nodes: &VoterHealthMap) -> Option<NodeId> {
    let others =
        conf.voters().iter().copied().filter(|id| *id != me && health_of(nodes, *id).is_healthy());
    others.min_by_key(|id| (health_of(nodes, *id).transfer_attempts, *id))
}

fn health_of(nodes: &VoterHealthMap, id: NodeId) -> VoterHealth {
    nodes.get(&id).copied().unwrap_or_default()
}

fn is_same_set(a: &[NodeId], b: &[NodeId]) -> bool {
    a.len() == b.len() && a.iter().all(|id| b.contains(id))
}

/// Chooses the voters, in this order of preference: current voters that stay, healthy learners,
/// voters that have been down for too long, and voters that are leaving. Of the first two kinds,
/// those that would crowd a zone are skipped.
fn desired_voters(
    me: NodeId,
    conf: &GroupConfig,
    nodes: &VoterHealthMap,
    replicas: usize,
    replace_after: Duration,
) -> Vec<NodeId> {
    let staying = nodes.iter().filter(|(_, node)| node.is_staying());
    let domain = |id: NodeId| FailureDomain::new(id, health_of(nodes, id).zone);
    let domains: Vec<FailureDomain> = staying.clone().map(|(id, _)| domain(*id)).collect();
    let target_count = zoned_voter_count(&domains, replicas);
    let mut kept: Vec<NodeId> =
        conf.voters().iter().copied().filter(|id| health_of(nodes, *id).is_staying()).collect();
    kept.sort_by_key(|id| (*id != me, !health_of(nodes, *id).live, *id));
    let (old, lost): (Vec<NodeId>, Vec<NodeId>) = kept.into_iter().partition(|id| {
        health_of(nodes, *id).live || health_of(nodes, *id).downtime < replace_after
    });
    let spare =
        staying.clone().filter(|(id, node)| node.is_healthy() && !conf.voters().contains(id));
    let spare = spare.map(|(id, _)| *id);
    let is_replacement_pending = staying.clone().any(|(_, node)| node.live && !node.caught_up);
    let leaving = leaving_voters(me, conf, nodes, replace_after, is_replacement_pending);
    let preferred: Vec<NodeId> = old.into_iter().chain(spare).collect();
    let voters = spread(&preferred, target_count, domain).into_iter().chain(lost).chain(leaving);
    let mut voters: Vec<NodeId> = voters.take(target_count).collect();
    // Voters are added in pairs, so that their number stays odd.
    if voters.len() > conf.voters().len() && voters.len().is_multiple_of(2) {
        let new = |id: &NodeId| !conf.voters().contains(id);
        if let Some(last) = voters.iter().rposition(new) {
            voters.remove(last);
        }
    }
    voters.sort_unstable();
    voters
}

/// The leaving voters that may keep their vote until they can be replaced: draining ones that are
/// still running, and removed ones while a replacement is catching up. Without them the group would
/// tolerate one failure fewer, and a failure may already have happened unnoticed.
fn leaving_voters(
    me: NodeId,
    conf: &GroupConfig,
    nodes: &VoterHealthMap,
    replace_after: Duration,
    is_replacement_pending: bool,
) -> Vec<NodeId> {
    let keeps_vote = |id: &NodeId| {
        let node = health_of(nodes, *id);
        !node.is_staying()
            && (node.live || node.downtime < replace_after)
            && (node.member || is_replacement_pending)
    };
    let mut leaving: Vec<NodeId> = conf.voters().iter().copied().filter(keeps_vote).collect();
    leaving.sort_by_key(|id| (*id != me, !health_of(nodes, *id).live, *id));
    leaving
}

/// Checks that a majority of these voters is live.
fn check_live_majority(voters: &[NodeId], nodes: &VoterHealthMap) -> Result<(), NoLiveMajority> {
    if GroupConfig::new(voters.to_vec(), Vec::new()).has_quorum(|id| health_of(nodes, id).live) {
        return Ok(());
    }
    let down = voters.iter().filter(|id| !health_of(nodes, **id).live).map(NodeId::to_string);
    Err(NoLiveMajority { down: down.collect(), voters: voters.len() })
}

/// Plans the demotion of the leader. It first transfers leadership to another voter. If no voter
/// can take over, a learner is promoted first.
fn demote_leader(
    me: NodeId,
    conf: &GroupConfig,
    nodes: &VoterHealthMap,
    voters: &[NodeId],
) -> VoterPlan {
    if let Some(successor) = successor(me, conf, nodes) {
        return VoterPlan::TransferLeadership(successor);
    }
    let mut changes = changes_to(conf, nodes, &[voters, &[me][..]].concat());
    changes.retain(|change| matches!(change, VoterChange::Voter(_)));
    if changes.is_empty() {
        let reason =
            format!("no voter has caught up enough to take over leadership from node {me}");
        return VoterPlan::Wait(reason);
    }
    VoterPlan::Change(changes)
}

fn changes_to(conf: &GroupConfig, nodes: &VoterHealthMap, voters: &[NodeId]) -> Vec<VoterChange> {
    let new =
        voters.iter().filter(|id| !conf.voters().contains(id)).map(|id| VoterChange::Voter(*id));
    let old = conf.voters().iter().filter(|id| !voters.contains(id)).map(|id| {
        let is_member = health_of(nodes, *id).member;
        if is_member { VoterChange::Learner(*id) } else { VoterChange::Remove(*id) }
    });
    new.chain(old).collect()
}

#[cfg(test)]
#[path = "voters_tests.rs"]
mod tests;
