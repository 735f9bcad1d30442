//! The invariants of shard replication, one per file.

mod acknowledged_is_kept;
mod appends_once;
pub mod healed;
mod logs_agree;
mod one_owner;
mod quorum;
mod reads_are_fresh;

use std::collections::{BTreeMap, BTreeSet};

use super::clients::SimRequest;
use super::disk::SimAppend;
use super::table::SimShardTable;
use super::world::SimStateNode;
use crate::id::NodeId;
use crate::state::replica::ReplicaRecord;
use crate::wire::shards::ShardId;

/// The history that the checks need, and the first violation.
#[derive(Default)]
pub struct StateInvariants {
    /// Replicas that lost data and may not have recovered it yet.
    pub damaged: BTreeSet<(NodeId, ShardId)>,
    pub order: appends_once::LongestList,
    pub kept: acknowledged_is_kept::AcknowledgedAppends,
    fresh: reads_are_fresh::ReadFreshness,
    logs: logs_agree::AppliedLogs,
    owners: one_owner::LastOwners,
    /// For each shard, the latest start time of a request that succeeded.
    pub answers: BTreeMap<ShardId, u64>,
    broken: Option<String>,
}

impl StateInvariants {
    /// Returns the first violation, if any.
    pub fn broken(&self) -> Result<(), String> {
        self.broken.clone().map_or(Ok(()), Err)
    }

    /// Records the result of a check.
    pub fn note(&mut self, checked: Result<(), String>) {
        if let Err(why) = checked {
            self.broken.get_or_insert(why);
        }
    }

    pub fn begins(&mut self, request: SimRequest) {
        self.fresh.begins(&request);
    }

    /// Checks a response: all of a shard's elements, or those up to the client's append.
    pub fn ends(
        &mut self,
        _now: u64,
        request: &SimRequest,
        list: &[SimAppend],
    ) -> Result<(), String> {
        let answered = self.answers.entry(request.shard).or_default();
        *answered = request.began.max(*answered);
        self.order.seen(request.shard, list)?;
        self.fresh.ends(request, list)?;
        self.kept.ends(request);
        Ok(())
    }

    /// Checks that a node may respond as the primary in this epoch.
    pub fn answered(&mut self, shard: ShardId, epoch: u64, node: NodeId) -> Result<(), String> {
        self.owners.answered(shard, epoch, node)
    }

    pub fn applied(
        &mut self,
        id: NodeId,
        shard: ShardId,
        record: &ReplicaRecord,
    ) -> Result<(), String> {
        self.logs.applied(id, shard, record)
    }

    /// Checks a primary's claim that a record is committed.
    pub fn committed(
        &mut self,
        nodes: &BTreeMap<NodeId, SimStateNode>,
        table: &SimShardTable,
        owner: NodeId,
        shard: ShardId,
        seq: u64,
    ) -> Result<(), String> {
        quorum::check(nodes, table, &self.damaged, (owner, shard, seq))
    }

    /// Stops treating a replica as damaged once it has as many records as any other, and thus all
    /// that it had acknowledged.
    pub fn forgive(&mut self, nodes: &BTreeMap<NodeId, SimStateNode>, table: &SimShardTable) {
        self.damaged.retain(|(node, shard)| {
            let stores = nodes.values().filter_map(|node| node.stores.get(shard));
            let most = stores.map(|store| store.live.last()).max().unwrap_or(0);
            let store = nodes.get(node).and_then(|node| node.stores.get(shard));
            let image = store.map(|store| &store.durable);
            let whole = image.is_some_and(|image| !image.blank && image.last() >= most);
            let member = table.shards.get(shard).is_some_and(|t| t.in_sync.contains(node));
            member && !whole
        });
    }
}
