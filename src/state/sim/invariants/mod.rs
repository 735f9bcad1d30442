//! The invariants of shard replication, one per file.

mod appends_once;
mod durability;
pub mod healed;
mod logs_agree;
mod quorum;
mod reads_are_fresh;
mod single_primary;

use std::collections::{BTreeMap, BTreeSet};

use faasm_harness::Violation;
use faasm_types::id::NodeId;
use faasm_wire::state::shards::ShardId;

use super::clients::SimRequest;
use super::disk::SimAppend;
use super::table::SimShardTable;
use super::world::SimStateNode;
use crate::replica::{ReplicaRecord, ReplicaTrust};

/// The history that the checks need, and the first violation.
#[derive(Default)]
pub struct StateInvariants {
    /// Replicas that lost data and may not have recovered it yet.
    pub damaged: BTreeSet<(NodeId, ShardId)>,
    pub order: appends_once::LongestList,
    pub acknowledged: durability::AcknowledgedAppends,
    fresh: reads_are_fresh::ReadFreshness,
    logs: logs_agree::AppliedLogs,
    primaries: single_primary::LatestPrimaries,
    /// For each shard, the latest start time of a request that succeeded.
    pub last_success: BTreeMap<ShardId, u64>,
    first_violation: Option<Violation>,
}

impl StateInvariants {
    /// Returns the first violation, if any.
    pub fn first_violation(&self) -> Result<(), Violation> {
        self.first_violation.clone().map_or(Ok(()), Err)
    }

    /// Records the result of a check.
    pub fn record(&mut self, checked: Result<(), Violation>) {
        if let Err(reason) = checked {
            self.first_violation.get_or_insert(reason);
        }
    }

    pub fn on_request(&mut self, request: SimRequest) {
        self.fresh.on_request(&request);
    }

    /// Checks a response: all of a shard's elements, or those up to the client's append.
    pub fn on_response(
        &mut self,
        _now: u64,
        request: &SimRequest,
        list: &[SimAppend],
    ) -> Result<(), Violation> {
        let answered = self.last_success.entry(request.shard).or_default();
        *answered = request.began.max(*answered);
        self.order.seen(request.shard, list)?;
        self.fresh.on_response(request, list)?;
        self.acknowledged.on_response(request);
        Ok(())
    }

    /// Checks that a node may respond as the primary in this epoch.
    pub fn check_primary(
        &mut self,
        shard: ShardId,
        epoch: u64,
        node: NodeId,
    ) -> Result<(), Violation> {
        self.primaries.check(shard, epoch, node)
    }

    pub fn check_applied(
        &mut self,
        id: NodeId,
        shard: ShardId,
        record: &ReplicaRecord,
    ) -> Result<(), Violation> {
        self.logs.applied(id, shard, record)
    }

    /// Checks a primary's claim that a record is committed.
    pub fn check_committed(
        &mut self,
        nodes: &BTreeMap<NodeId, SimStateNode>,
        table: &SimShardTable,
        primary: NodeId,
        shard: ShardId,
        seq: u64,
    ) -> Result<(), Violation> {
        quorum::check(nodes, table, &self.damaged, (primary, shard, seq))
    }

    /// Stops treating a replica as damaged once it has as many records as any other, and thus all
    /// that it had acknowledged.
    pub fn clear_recovered(
        &mut self,
        nodes: &BTreeMap<NodeId, SimStateNode>,
        table: &SimShardTable,
    ) {
        self.damaged.retain(|(node, shard)| {
            let stores = nodes.values().filter_map(|node| node.stores.get(shard));
            let max = stores.map(|store| store.live.last()).max().unwrap_or(0);
            let store = nodes.get(node).and_then(|node| node.stores.get(shard));
            let durable = store.map(|store| &store.durable);
            let is_complete = durable
                .is_some_and(|durable| !durable.blank && durable.last() >= max)
                && store.is_some_and(|store| store.doubt.trust == ReplicaTrust::Trusted);
            let member = table.shards.get(shard).is_some_and(|t| t.in_sync.contains(node));
            member && !is_complete
        });
    }
}
