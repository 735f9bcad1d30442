//! The conditions of this node's replicas, for the gauges and `faasm cluster status`, and the search
//! for shards that have no complete replica on any node.

use std::collections::BTreeSet;
use std::time::Instant;

use faasm_types::id::NodeId;
use faasm_wire::state::shards::{SHARDS, ShardId, StateKey};
use faasm_wire::state::{
    OpRejection, OwnerRequest, OwnerResponse, StateNodeRequest, StateNodeResponse, ValueOp,
};
use futures_util::future::join_all;

use super::ShardDriver;
use super::hosted_replica::HostedReplica;
use crate::State;
use crate::peer_query::{PROBE_USER, has_shard, query_node, served_shards};
use crate::replica::ReplicaTrust;

/// Why a replica cannot be relied on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaCondition {
    /// It is intact, but its disk is full or its files are inaccessible.
    Failed,
    /// It has failed a checksum, or a part of it is missing.
    Damaged,
    /// It is a member of the in-sync set, but may lack acknowledged writes.
    Suspect,
    /// It is a member of the in-sync set, but has no data.
    Lost,
}

impl ReplicaCondition {
    pub const ALL: [Self; 4] = [Self::Failed, Self::Damaged, Self::Suspect, Self::Lost];

    pub const fn name(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Damaged => "damaged",
            Self::Suspect => "suspect",
            Self::Lost => "lost",
        }
    }
}

/// The state of this node's replicas, as of the driver's last tick.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaHealth {
    pub unhealthy: Vec<(ShardId, ReplicaCondition)>,
    /// The shards whose primary is this node, and for which it finds no complete replica.
    pub unavailable: Vec<ShardId>,
    /// Whether any replica has data, and so can acknowledge writes.
    pub has_data: bool,
}

impl ShardDriver {
    /// Publishes the conditions of the replicas, and logs the shards that have become unavailable.
    pub(super) fn update_health(&mut self, now: Instant) {
        let mut health = ReplicaHealth::default();
        for (shard, hosted) in &self.replicas {
            health.unhealthy.extend(self.condition_of(*shard, hosted).map(|it| (*shard, it)));
            health.has_data |= !hosted.replica.is_blank();
            if hosted.replica.lacks_complete_replica(now) {
                health.unavailable.push(*shard);
            }
        }
        self.gauges.set_health(&health);
        let mut published = self.shared.health.lock();
        if published.unavailable.is_empty() && !health.unavailable.is_empty() {
            tracing::error!(
                shards = health.unavailable.len(),
                "shards have no complete replica and are not served; start any nodes that are \
                 down, and see `faasm cluster status`"
            );
        }
        *published = health;
    }

    fn condition_of(&self, shard: ShardId, hosted: &HostedReplica) -> Option<ReplicaCondition> {
        if hosted.is_damaged {
            return Some(ReplicaCondition::Damaged);
        }
        if hosted.replica.failure().is_some() || hosted.replica.has_exhausted_attempts() {
            return Some(ReplicaCondition::Failed);
        }
        // A replica outside the in-sync set is expected to be incomplete.
        if !self.table.get(shard)?.in_sync.contains(&self.me) {
            return None;
        }
        match hosted.replica.trust() {
            ReplicaTrust::Accepted => Some(ReplicaCondition::Suspect),
            _ if hosted.replica.is_blank() => Some(ReplicaCondition::Lost),
            ReplicaTrust::Suspect => Some(ReplicaCondition::Suspect),
            ReplicaTrust::Trusted => None,
        }
    }

    /// The rejection for an operation on a shard that this node does not serve.
    pub(super) fn unserved_rejection(&self, shard: ShardId, now: Instant) -> OpRejection {
        let Some(hosted) = self.replicas.get(&shard) else { return OpRejection::NotOwner };
        if hosted.is_out_of_space() {
            return OpRejection::NoSpace;
        }
        if !hosted.replica.lacks_complete_replica(now) {
            return OpRejection::NotOwner;
        }
        OpRejection::Unavailable(format!(
            "{shard} is not served, because its replicas are damaged or incomplete; an \
             administrator can find the remedy with `faasm cluster status`"
        ))
    }
}

impl State {
    pub fn replica_health(&self) -> ReplicaHealth {
        self.driver_handle().health()
    }

    /// The shards whose primaries report that they find no complete replica.
    pub async fn shards_without_complete_replica(&self, deadline: Instant) -> Vec<ShardId> {
        let (me, net, consensus) = self.cluster();
        let table = consensus.shards();
        let peers = net.peers().borrow().clone();
        let is_peer_up =
            |node: &NodeId| *node != me && peers.get(node).is_some_and(|peer| peer.up.is_some());
        let others: BTreeSet<NodeId> =
            table.iter().map(|(_, shard)| shard.owner).filter(is_peer_up).collect();
        // Of the shards that a node does not serve, only these reject an operation as unavailable.
        let table = &*table;
        let ask = |node: NodeId| async move {
            let Some(served) = served_shards(net, node, deadline).await else { return Vec::new() };
            let mut probes = Vec::new();
            for (shard, entry) in table.iter() {
                if entry.owner == node && !has_shard(served, shard) {
                    probes.push(async move {
                        let reply = query_node(net, node, &probe(shard), deadline).await;
                        reply.is_some_and(|reply| is_unavailable(&reply)).then_some(shard)
                    });
                }
            }
            join_all(probes).await.into_iter().flatten().collect()
        };
        let mut shards = self.replica_health().unavailable;
        shards.extend(join_all(others.into_iter().map(ask)).await.into_iter().flatten());
        shards.sort();
        shards.dedup();
        shards
    }
}

/// A read of some key of the shard.
fn probe(shard: ShardId) -> StateNodeRequest {
    debug_assert!(shard.0 < SHARDS, "{shard} does not exist");
    let mut keys = (0_u32..).map(|n| StateKey { user: PROBE_USER.into(), key: n.to_string() });
    let key = keys.find(|key| key.shard() == shard).expect("every shard has keys");
    StateNodeRequest::Owner(OwnerRequest { key, proof: None, op: ValueOp::Stat, wait_ms: 0 })
}

fn is_unavailable(reply: &StateNodeResponse) -> bool {
    matches!(reply, StateNodeResponse::Owner(OwnerResponse::Rejected(OpRejection::Unavailable(_))))
}
