//! Pure functions that choose the voters and plan the next configuration change.
//!
//! A cluster of one or two nodes has one voter, one of three or four has three, and a larger one
//! has five. The number is odd, because an additional voter would enlarge the quorum without
//! tolerating another failure. Draining and removed nodes are not counted. A voter that is
//! draining, removed or down for too long is replaced by a healthy node.
//!
//! A plan never leads to a configuration without a live majority, keeps the target number of voters
//! where it can, and makes no unnecessary changes.

use std::collections::BTreeMap;
use std::time::Duration;

use super::members::MemberTable;
use crate::consensus::raft::group_config::GroupConfig;
use crate::id::NodeId;

pub const MAX_VOTERS: usize = 5;

/// The leader's view of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeStanding {
    pub member: bool,
    /// Whether an admin is draining it.
    pub draining: bool,
    /// Whether it has a live session.
    pub live: bool,
    /// Whether it has all or nearly all committed entries.
    pub caught_up: bool,
    /// How long it has been without a session.
    pub down: Duration,
    /// The number of unsuccessful attempts to transfer leadership to it.
    pub asked: u32,
}

impl NodeStanding {
    fn stays(&self) -> bool {
        self.member && !self.draining
    }

    fn well(&self) -> bool {
        self.stays() && self.live && self.caught_up
    }
}

/// The health of all members, and of all nodes in the Raft configuration.
pub type NodeStandings = BTreeMap<NodeId, NodeStanding>;

/// Derives the health of the nodes from the replicated state. `live` tells which have a session.
/// They are assumed to have caught up, because only the leader tracks their progress.
pub fn standings(
    conf: &GroupConfig,
    members: &MemberTable,
    live: impl Fn(NodeId) -> bool,
) -> NodeStandings {
    let known = members.all().keys().copied().chain(conf.all());
    let standing = |id: NodeId| {
        let live = live(id);
        let member = members.get(id);
        NodeStanding {
            // Before the bootstrap, the nodes in the initial configuration are the members.
            member: member.is_some() || !members.founded(),
            draining: member.is_some_and(|member| member.draining),
            live,
            caught_up: live,
            down: Duration::ZERO,
            asked: 0,
        }
    };
    known.map(|id| (id, standing(id))).collect()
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
    Rest,
    /// A change is needed but cannot be made yet, for this reason.
    Wait(String),
    /// Makes these changes atomically.
    Change(Vec<VoterChange>),
    /// Transfers leadership to this node.
    HandOver(NodeId),
}

/// The number of voters for a cluster of this size.
pub fn wanted(nodes: usize) -> usize {
    match nodes {
        0 => 0,
        1 | 2 => 1,
        3 | 4 => 3,
        _ => MAX_VOTERS,
    }
}

/// Plans the next step of the leader `me`. A voter that has been down for `replace_after` is
/// replaced.
pub fn next(
    me: NodeId,
    conf: &GroupConfig,
    nodes: &NodeStandings,
    patience: Duration,
) -> VoterPlan {
    let unknown = nodes.iter().find(|(id, node)| node.member && !conf.contains(**id));
    if let Some((id, _)) = unknown {
        return VoterPlan::Change(vec![VoterChange::Learner(*id)]);
    }
    let voters = desired(me, conf, nodes, patience);
    debug_assert!(voters.len() <= MAX_VOTERS, "planned too many voters: {voters:?}");
    if voters.is_empty() || same(&voters, conf.voters()) {
        return match conf.learners().iter().find(|id| !at(nodes, **id).member) {
            Some(gone) => VoterPlan::Change(vec![VoterChange::Remove(*gone)]),
            None => VoterPlan::Rest,
        };
    }
    if let Err(why) = works(&voters, nodes) {
        return VoterPlan::Wait(why);
    }
    if !voters.contains(&me) {
        return yield_to(me, conf, nodes, &voters);
    }
    VoterPlan::Change(changes(conf, nodes, &voters))
}

/// Checks that a live majority exists both before and after a node's removal. Live nodes are
/// assumed to have caught up.
pub fn removable(node: NodeId, conf: &GroupConfig, nodes: &NodeStandings) -> Result<(), String> {
    if !conf.votes(node) {
        return Ok(());
    }
    works(conf.voters(), nodes).map_err(|why| format!("cannot remove node {node} now: {why}"))?;
    let mut after = nodes.clone();
    after.insert(node, NodeStanding { member: false, ..at(nodes, node) });
    let voters = desired(node, conf, &after, Duration::MAX);
    works(&voters, &after).map_err(|why| format!("cannot remove node {node} now: {why}"))
}

/// Chooses a healthy voter to take over from a leader that is stopping or being demoted. Voters to
/// which a transfer has already failed come last, because they may have crashed unnoticed.
pub fn successor(me: NodeId, conf: &GroupConfig, nodes: &NodeStandings) -> Option<NodeId> {
    let others = conf.voters().iter().copied().filter(|id| *id != me && at(nodes, *id).well());
    others.min_by_key(|id| (at(nodes, *id).asked, *id))
}

fn at(nodes: &NodeStandings, id: NodeId) -> NodeStanding {
    nodes.get(&id).copied().unwrap_or_default()
}

fn same(a: &[NodeId], b: &[NodeId]) -> bool {
    a.len() == b.len() && a.iter().all(|id| b.contains(id))
}

/// Chooses the voters, in this order of preference: current voters that stay, healthy learners,
/// voters that have been down for too long, and voters that are leaving.
fn desired(
    me: NodeId,
    conf: &GroupConfig,
    nodes: &NodeStandings,
    patience: Duration,
) -> Vec<NodeId> {
    let staying = nodes.iter().filter(|(_, node)| node.stays());
    let wanted = wanted(staying.clone().count());
    let mut kept: Vec<NodeId> =
        conf.voters().iter().copied().filter(|id| at(nodes, *id).stays()).collect();
    kept.sort_by_key(|id| (*id != me, !at(nodes, *id).live, *id));
    let (old, lost): (Vec<NodeId>, Vec<NodeId>) =
        kept.into_iter().partition(|id| at(nodes, *id).live || at(nodes, *id).down < patience);
    let spare = staying.clone().filter(|(id, node)| node.well() && !conf.voters().contains(id));
    let spare = spare.map(|(id, _)| *id);
    let coming = staying.clone().any(|(_, node)| node.live && !node.caught_up);
    let leaving = leaving(me, conf, nodes, patience, coming);
    let voters = old.into_iter().chain(spare).chain(lost).chain(leaving);
    let mut voters: Vec<NodeId> = voters.take(wanted).collect();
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
fn leaving(
    me: NodeId,
    conf: &GroupConfig,
    nodes: &NodeStandings,
    patience: Duration,
    coming: bool,
) -> Vec<NodeId> {
    let stays = |id: &NodeId| {
        let node = at(nodes, *id);
        !node.stays() && (node.live || node.down < patience) && (node.member || coming)
    };
    let mut leaving: Vec<NodeId> = conf.voters().iter().copied().filter(stays).collect();
    leaving.sort_by_key(|id| (*id != me, !at(nodes, *id).live, *id));
    leaving
}

/// Checks that a majority of these voters is live.
fn works(voters: &[NodeId], nodes: &NodeStandings) -> Result<(), String> {
    if GroupConfig::new(voters.to_vec(), Vec::new()).quorum(|id| at(nodes, id).live) {
        return Ok(());
    }
    let down = voters.iter().filter(|id| !at(nodes, **id).live).map(NodeId::to_string);
    let down: Vec<String> = down.collect();
    Err(format!(
        "the voters would have no live majority: {} of {} down ({}); start or remove those \
         nodes first",
        down.len(),
        voters.len(),
        down.join(", ")
    ))
}

/// Plans the demotion of the leader. It first transfers leadership to another voter. If no voter
/// can take over, a learner is promoted first.
fn yield_to(me: NodeId, conf: &GroupConfig, nodes: &NodeStandings, voters: &[NodeId]) -> VoterPlan {
    if let Some(successor) = successor(me, conf, nodes) {
        return VoterPlan::HandOver(successor);
    }
    let mut both = voters.to_vec();
    both.push(me);
    let changes: Vec<VoterChange> = changes(conf, nodes, &both)
        .into_iter()
        .filter(|change| matches!(change, VoterChange::Voter(_)))
        .collect();
    if changes.is_empty() {
        return VoterPlan::Wait(format!(
            "no voter has caught up enough to take over leadership from node {me}"
        ));
    }
    VoterPlan::Change(changes)
}

fn changes(conf: &GroupConfig, nodes: &NodeStandings, voters: &[NodeId]) -> Vec<VoterChange> {
    let new =
        voters.iter().filter(|id| !conf.voters().contains(id)).map(|id| VoterChange::Voter(*id));
    let old = conf.voters().iter().filter(|id| !voters.contains(id)).map(|id| {
        if at(nodes, *id).member { VoterChange::Learner(*id) } else { VoterChange::Remove(*id) }
    });
    new.chain(old).collect()
}

#[cfg(test)]
#[path = "voters_tests.rs"]
mod tests;
