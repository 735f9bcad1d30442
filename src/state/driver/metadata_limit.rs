//! Counts the metadata of this node's replicas, charges it to the node's memory, and rejects the
//! writes for which [`MetadataAccount`](super::metadata_account::MetadataAccount) finds no memory.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_util::clock;
use faasm_wire::protocol::PROTOCOL_0_5;
use faasm_wire::state::shards::ShardId;
use faasm_wire::state::{OpRejection, OwnerResponse, StateNodeRequest, StateNodeResponse, ValueOp};
use futures_util::future::join_all;

use super::pending_ops::PendingOp;
use super::{ShardDriver, ShardDriverHandle, ShardInput};
use crate::peer_query::query_node;
use crate::ports::NodePorts;
use crate::store::StoreError;
use crate::values::OpDecision;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The part of the node's memory that the metadata holds.
///
/// Metadata exists whether or not the pool has memory for it, and a write must not fail because
/// calls have borrowed the pool. The charge therefore follows the count as far as it can.
pub struct MetadataCharge {
    budget: Arc<ByteBudget>,
    bytes: u64,
}

impl MetadataCharge {
    pub fn new(budget: Arc<ByteBudget>) -> Self {
        Self { budget, bytes: 0 }
    }

    fn resize(&mut self, bytes: u64) {
        if bytes <= self.bytes {
            self.budget.release(self.bytes - bytes);
            self.bytes = bytes;
            return;
        }
        let missing = bytes - self.bytes;
        let share = self.budget.share_within(missing, u64::MAX);
        let share = share.or_else(|| self.budget.share(self.budget.available().min(missing)));
        self.bytes += share.map_or(0, ByteShare::into_bytes);
    }
}

impl Drop for MetadataCharge {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

impl ShardDriver {
    /// Collects the counts that the replicas maintain, and publishes their sum.
    pub(super) fn count_metadata(&mut self) {
        self.metadata.retain_shards(|shard| self.replicas.contains_key(&shard));
        for (shard, hosted) in &self.replicas {
            if let Some(count) = self.store.count_metadata(*shard) {
                self.metadata.record_count(*shard, count, hosted.primary_epoch.is_some());
            }
        }
        let used = self.metadata.used();
        if let Some(charge) = &mut self.metadata_charge {
            charge.resize(used);
        }
        self.shared.spare_metadata.store(self.metadata.spare(), Ordering::Relaxed);
        self.gauges.set_metadata(used, self.metadata.spare());
    }

    /// Replaces a decision to log record `seq` if a replica lacks the memory for its metadata.
    pub(super) fn limit_metadata(
        &mut self,
        op: &PendingOp,
        (shard, seq): (ShardId, u64),
        decision: OpDecision,
        now: Instant,
    ) -> Result<OpDecision, StoreError> {
        let is_change = match decision {
            OpDecision::Append(_) => true,
            // For a value, this logs only a fencing token, which reads need too.
            OpDecision::AppendAndRetry(_) => matches!(op.request.op, ValueOp::Row(_)),
            _ => false,
        };
        if !is_change {
            return Ok(decision);
        }
        let growth = self.store.metadata_growth(shard, &op.request, op.body.len() as u64)?;
        if growth.bytes == 0 {
            return Ok(decision);
        }
        let replicas = self.table.get(shard).map_or(&[][..], |entry| &entry.targets);
        let full = self.metadata.find_full_node(replicas, growth.bytes, now);
        Ok(match (full.filter(|_| !growth.is_exempt), growth.pending) {
            (None, _) => {
                self.metadata.charge(shard, seq, replicas, growth.bytes);
                decision
            }
            (Some(_), Some(pending)) => OpDecision::WaitFor(pending),
            (Some(node), None) => OpDecision::Respond(OwnerResponse::Rejected(rejection(node))),
        })
    }
}

fn rejection(node: NodeId) -> OpRejection {
    OpRejection::TooBig(format!(
        "node {node} has reached its memory limit for the metadata of values, files and durable \
         calls; remove some of them, or ask an administrator to raise state.metadata_bytes on that \
         node or to add nodes"
    ))
}

/// Periodically asks the followers of this node's shards for their spare memory. Never returns.
pub async fn poll_spare_metadata(ports: NodePorts, driver: ShardDriverHandle) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !ports.consensus.cluster_version().allows(PROTOCOL_0_5) {
            continue;
        }
        let table = ports.consensus.shards();
        let owned = table.iter().filter(|(_, entry)| entry.owner == ports.me);
        let mut nodes: BTreeSet<NodeId> =
            owned.flat_map(|(_, entry)| entry.targets.iter().copied()).collect();
        nodes.remove(&ports.me);
        let deadline = clock::now() + POLL_INTERVAL;
        let network = &*ports.network;
        let driver = &driver;
        let requests = nodes.into_iter().map(|node| async move {
            let reply = query_node(network, node, &StateNodeRequest::SpareMetadata, deadline).await;
            if let Some(StateNodeResponse::SpareMetadata(spare)) = reply {
                driver.send(ShardInput::SpareMetadata(node, spare));
            }
        });
        join_all(requests).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_charge_follows_the_count_as_far_as_the_pool_allows() {
        let pool = ByteBudget::new(100);
        let mut charge = MetadataCharge::new(ByteBudget::within(&pool, 50));
        let calls = pool.share(80).unwrap();
        charge.resize(70);
        assert_eq!(pool.used(), 100);
        drop(calls);
        charge.resize(70);
        assert_eq!(pool.used(), 70, "data beyond the limit should be charged too");
        charge.resize(10);
        assert_eq!(pool.used(), 10);
        drop(charge);
        assert_eq!(pool.used(), 0);
    }
}
