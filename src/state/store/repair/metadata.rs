//! Verifies a replica's checkpoint and log. A running replica has both in memory, so the next
//! checkpoint repairs them without help from other nodes.

use faasm_wire::state::shards::ShardId;

use crate::store::error::ReplicaFault;
use crate::store::{ShardStore, StoreError, checkpoint_file};

/// The bytes of records that are verified at once.
const VERIFIED_BYTES: usize = 1 << 20;

impl ShardStore {
    /// Returns whether the checkpoint and the records are intact. If they are not, requests the
    /// checkpoint that replaces them.
    pub fn verify_metadata(&self, shard: ShardId) -> Result<bool, StoreError> {
        // Keeps checkpoints from replacing the files and compacting the records.
        let _checkpoints = self.checkpoints.lock();
        let dir = self.lock_replayed(shard)?.files.dir().clone();
        let (metadata, last) = {
            let log_state = self.log_state(shard)?.lock();
            (log_state.metadata.clone(), log_state.last)
        };
        self.log.rewrite_summary()?;
        let mut is_intact = true;
        if let Some((number, len, _)) = metadata.checkpoint
            && let Err(error) = checkpoint_file::verify(&dir, (number, len))
        {
            let fault = ReplicaFault::from(error);
            let reason = fault.damage().ok_or_else(|| fault.to_error(shard))?;
            tracing::warn!(%shard, reason, "a checkpoint is damaged; writing a new one");
            dir.ensure_dir()
                .map_err(|error| StoreError::from_io("failed to repair a checkpoint", &error))?;
            self.lock_usable(shard)?.needs_full_checkpoint = true;
            is_intact = false;
        }
        let mut next = metadata.base.1 + 1;
        while next <= last.min(self.log_state(shard)?.lock().last) {
            match self.log.read(shard, next, last + 1, VERIFIED_BYTES) {
                Ok(records) => next += records.len() as u64,
                Err(StoreError::Replica { reason, .. }) => {
                    tracing::warn!(%shard, reason, "the log is damaged; writing a checkpoint");
                    self.discard_records(shard, last)?;
                    is_intact = false;
                    break;
                }
                Err(error) => return Err(error),
            }
        }
        if !is_intact {
            self.request_checkpoint();
        }
        Ok(is_intact)
    }

    /// Lets the next checkpoint remove damaged records up to `through`. A follower that still needs
    /// them gets a diff instead.
    pub(in crate::store) fn discard_records(
        &self,
        shard: ShardId,
        through: u64,
    ) -> Result<(), StoreError> {
        let applied = self.lock_usable(shard)?.values.applied;
        self.request_checkpoint();
        self.allow_compaction(shard, through.min(applied))
    }
}
