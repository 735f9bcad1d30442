//! What the placement of shards knows about each node.

use std::collections::BTreeMap;
use std::time::Duration;

use faasm_types::id::NodeId;
use faasm_util::zones::{FailureDomain, ZoneId};
use faasm_wire::state::shards::ShardEntry;

/// The leader's view of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MemberHealth {
    /// Whether it has a live session.
    pub live: bool,
    /// Whether an admin is draining it.
    pub draining: bool,
    /// How long it has been without a session.
    pub downtime: Duration,
    pub zone: Option<ZoneId>,
    /// Whether its disk is nearly full.
    pub nearly_full: bool,
    /// Whether it has yet to report `zone` and `nearly_full`.
    pub awaits_report: bool,
}

pub type ShardNodes = BTreeMap<NodeId, MemberHealth>;

pub fn is_live(nodes: &ShardNodes, node: NodeId) -> bool {
    nodes.get(&node).is_some_and(|node| node.live)
}

pub fn domain(nodes: &ShardNodes, node: NodeId) -> FailureDomain {
    FailureDomain::new(node, nodes.get(&node).and_then(|node| node.zone))
}

/// The number of nodes in `set`, other than `node`, that share its zone.
pub fn zone_peers(nodes: &ShardNodes, set: &[NodeId], node: NodeId) -> usize {
    let Some(zone) = nodes.get(&node).and_then(|node| node.zone) else { return 0 };
    let is_peer =
        |other: NodeId| other != node && domain(nodes, other) == FailureDomain::Zone(zone);
    set.iter().filter(|other| is_peer(**other)).count()
}

/// Whether too few in-sync replicas are live to commit a write, but one is left to copy from.
pub fn lacks_quorum(shard: &ShardEntry, live: impl Fn(NodeId) -> bool) -> bool {
    (1..shard.quorum()).contains(&shard.in_sync.iter().filter(|node| live(**node)).count())
}
