//! The driver's part in repairs: reads that find damage, and the comparison of replicas.

use std::sync::Arc;
use std::time::Instant;

use faasm_util::clock;
use faasm_wire::state::OpRejection;
use faasm_wire::state::repair::{StoredItem, VerifyPosition};
use faasm_wire::state::shards::ShardId;
use tokio::sync::oneshot;

use super::pending_ops::{AfterCommit, PendingOp};
use super::{ShardDriver, ShardDriverShared};
use crate::repair::restore::ReplicaRepair;
use crate::store::VerifyScope;
use crate::values::{DamageState, ShardChangeRecord, lost_item};

/// Repairs the page that a read has found damaged, and then performs the read again.
pub fn repair_and_retry(
    replica: ReplicaRepair,
    shared: Arc<ShardDriverShared>,
    op: PendingOp,
    (item, page): (StoredItem, u64),
) {
    replica.ports.clone().spawn(async move {
        let from = VerifyPosition::At { item: item.clone(), page };
        let repair = async {
            let _permit = shared.read_repairs.acquire().await;
            replica.repair_slice(from, VerifyScope::Item).await
        };
        let repaired = tokio::time::timeout_at(op.deadline.into(), repair).await;
        let (state, is_final) = match repaired.ok().and_then(Result::ok) {
            Some(slice) if clock::now() < op.deadline => {
                (slice.damaged.get(&(item.clone(), page)).copied(), !slice.has_skipped_nodes)
            }
            _ => (Some(DamageState::Unrepaired), false),
        };
        match state {
            None => shared.requeue(op),
            Some(DamageState::Lost) => op.reject(lost_item(&item, is_final)),
            Some(DamageState::Found | DamageState::Unrepaired) => {
                let reason = format!("{item} is damaged, and has not been repaired yet");
                op.reject(OpRejection::Unavailable(reason));
            }
        }
    });
}

impl ShardDriver {
    pub(super) fn replica_repair(&self, shard: ShardId) -> ReplicaRepair {
        ReplicaRepair { ports: self.ports.clone(), store: self.store.clone(), shard }
    }

    /// Logs a record at which each replica computes its digest, and replies once it is committed.
    pub(super) fn start_digest(
        &mut self,
        shard: ShardId,
        reply: oneshot::Sender<u64>,
        now: Instant,
    ) {
        if self.serving_epoch(shard).is_some() && self.store.repairs() {
            let body = ShardChangeRecord::Digest.encode(&[]);
            self.write_record(shard, body, AfterCommit::Report(reply), now);
        }
    }

    /// Has a replica rebuilt, because its digest at this record differs from that of a majority.
    pub(super) fn on_outvoted(&mut self, shard: ShardId, seq: u64, now: Instant) {
        if let Some(error) = self.store.mark_outvoted(shard, seq) {
            self.fail_replica(shard, &error, now);
        }
    }
}
