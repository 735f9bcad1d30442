//! Answers the [`RepairRequest`]s of this node and others.

use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::state::repair::{
    MAX_LISTED_DAMAGE, RepairRequest, RepairResponse, StoredParts, VerifiedSlice, VerifyPosition,
};
use faasm_wire::state::shards::ShardId;

use super::metrics::REPAIRED_PARTS;
use super::restore::ReplicaRepair;
use crate::driver::{ShardDriverHandle, ShardInput};
use crate::peer_query::request_repair;
use crate::ports::NodePorts;
use crate::store::{StoreError, VerifyScope};

/// How long to wait for the checkpoint that repairs a replica's metadata.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(20);
const CHECKPOINT_POLL_DELAY: Duration = Duration::from_millis(250);

/// Cheap to clone.
#[derive(Clone)]
pub struct RepairService {
    pub ports: NodePorts,
    pub driver: ShardDriverHandle,
}

impl RepairService {
    /// Hold the result for one slice only, because a restart of the driver waits for it.
    pub(super) fn replica(&self, shard: ShardId) -> Result<ReplicaRepair, StoreError> {
        let store = self.driver.store().ok_or_else(not_running)?;
        Ok(ReplicaRepair { ports: self.ports.clone(), store, shard })
    }

    /// Sends a request to any node. Returns `None` unless a reply arrives.
    pub(super) async fn ask(
        &self,
        node: NodeId,
        request: RepairRequest,
        deadline: Instant,
    ) -> Option<RepairResponse> {
        let answer = if node == self.ports.me {
            tokio::time::timeout_at(deadline.into(), self.serve(request)).await.ok()
        } else {
            request_repair(&*self.ports.network, node, request, deadline).await
        };
        answer.map(|(response, _)| response)
    }

    pub async fn serve(&self, request: RepairRequest) -> (RepairResponse, Bytes) {
        let served = self.try_serve(request).await;
        served
            .unwrap_or_else(|error| (RepairResponse::Unavailable(error.to_string()), Bytes::new()))
    }

    async fn try_serve(
        &self,
        request: RepairRequest,
    ) -> Result<(RepairResponse, Bytes), StoreError> {
        let response = match request {
            RepairRequest::Fetch { shard, parts, written } => {
                let replica = self.replica(shard)?;
                let entry = self.ports.consensus.shard(shard);
                let me = &self.ports.me;
                let needs_sync = matches!(parts, StoredParts::DamagedRecord { .. });
                let is_assigned = entry.is_some_and(|it| {
                    it.in_sync.contains(me) || (it.targets.contains(me) && !needs_sync)
                });
                let written = is_assigned.then_some(written);
                let copies =
                    replica.with_store(move |store, shard| store.copies(shard, &parts, written));
                let (copies, body) = copies.await?;
                return Ok((RepairResponse::Copies(copies), body));
            }
            RepairRequest::Verify { shard, from } => {
                RepairResponse::Verified(self.verify(shard, from).await?)
            }
            RepairRequest::StartDigest { shard } => {
                let seq = self.driver.query(|reply| ShardInput::StartDigest(shard, reply)).await;
                let not_served = || StoreError::InvalidRequest(format!("{shard} is not served"));
                RepairResponse::DigestRecord(seq.ok_or_else(not_served)?)
            }
            RepairRequest::Digest { shard, seq } => {
                let replica = self.replica(shard)?;
                let digest = replica.with_store(move |store, shard| store.digest_at(shard, seq));
                RepairResponse::Digest(digest.await?)
            }
            RepairRequest::Outvoted { shard, seq } => {
                let done = self.driver.query(|reply| ShardInput::Outvoted(shard, seq, reply)).await;
                done.map(|()| RepairResponse::Done).ok_or_else(not_running)?
            }
            RepairRequest::ListDamage => {
                let store = self.driver.store().ok_or_else(not_running)?;
                let listed =
                    self.ports.run_blocking(move || store.unrepaired_items(MAX_LISTED_DAMAGE));
                RepairResponse::Damage(listed.await.ok_or_else(not_running)?.1)
            }
        };
        Ok((response, Bytes::new()))
    }

    /// Verifies and repairs the next slice of a replica.
    pub(super) async fn verify(
        &self,
        shard: ShardId,
        from: VerifyPosition,
    ) -> Result<VerifiedSlice, StoreError> {
        let has_repaired_metadata =
            from == VerifyPosition::Start && self.repair_metadata(shard).await?;
        let slice = self.replica(shard)?.repair_slice(from, VerifyScope::Replica).await?;
        Ok(VerifiedSlice {
            damaged: slice.damaged_items().into_keys().take(MAX_LISTED_DAMAGE).collect(),
            is_final: slice.is_final(),
            next: slice.next,
            bytes: slice.bytes,
            repaired: slice.repaired + u64::from(has_repaired_metadata),
        })
    }

    /// Returns whether the checkpoint or the log was damaged, once it no longer is.
    async fn repair_metadata(&self, shard: ShardId) -> Result<bool, StoreError> {
        let deadline = clock::now() + CHECKPOINT_TIMEOUT;
        let mut was_damaged = false;
        while !self.replica(shard)?.with_store(|store, shard| store.verify_metadata(shard)).await? {
            if clock::now() >= deadline {
                return Err(StoreError::Io(format!(
                    "the checkpoint or the log of {shard} is damaged, and no new checkpoint has \
                     replaced it"
                )));
            }
            was_damaged = true;
            self.driver.send(ShardInput::CheckpointRequested);
            tokio::time::sleep(CHECKPOINT_POLL_DELAY).await;
        }
        metrics::counter!(REPAIRED_PARTS).increment(was_damaged.into());
        Ok(was_damaged)
    }
}

fn not_running() -> StoreError {
    StoreError::Io("the shard driver is not running, or is overloaded".into())
}
