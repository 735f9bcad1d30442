//! Exports the parts of diffs, when the [pacer](super::export_pacer) allows.

use std::time::Instant;

use bytes::Bytes;
use faasm_wire::state::shards::ShardId;

use super::ShardDriver;
use super::export_pacer::RebuildId;
use super::hosted_replica::HostedReplica;
use crate::replica::ReplicaEffect;
use crate::store::is_last_part;

impl ShardDriver {
    /// Queues an export, unless writes are waiting for it. Returns any other effect.
    pub(super) fn pace_effect(
        &mut self,
        shard: ShardId,
        effect: ReplicaEffect,
        now: Instant,
    ) -> Option<ReplicaEffect> {
        let ReplicaEffect::Export { to, lacks_quorum, .. } = effect else { return Some(effect) };
        if lacks_quorum {
            self.exports.withdraw((to, shard));
            return Some(effect);
        }
        self.exports.push((to, shard), effect, now);
        None
    }

    /// Performs the queued exports that are due.
    pub(super) fn run_due_exports(&mut self, now: Instant) {
        while let Some(((to, shard), effect)) = self.exports.pop(now) {
            if !self.replicas.get(&shard).is_some_and(can_export) {
                self.exports.finish((to, shard));
            } else if let Some(effect) = self.defer_effect(shard, effect) {
                self.perform_effect(shard, effect, now);
            }
        }
    }

    /// Accounts for the part that was exported for a request.
    pub(super) fn on_exported(
        &mut self,
        id: RebuildId,
        (request, part): (&Bytes, &Bytes),
        lacks_quorum: bool,
        now: Instant,
    ) {
        if !lacks_quorum {
            self.exports.record_part(part.len(), now);
        }
        if is_last_part(request, part) {
            self.exports.finish(id);
        }
    }

    pub(super) fn expire_exports(&mut self, now: Instant) {
        self.exports.expire(|shard| self.replicas.get(&shard).is_some_and(can_export), now);
    }
}

fn can_export(hosted: &HostedReplica) -> bool {
    hosted.replica.primary_epoch().is_some() && hosted.replica.failure().is_none()
}
