//! The only two ways in which a replica stops being stored: it is deleted with a proof, or a
//! rebuild replaces it.

use faasm_types::id::NodeId;
use faasm_wire::state::shards::{ShardEntry, ShardId};

use super::error::ReplicaFault;
use super::load::remove_checkpoints_except;
use super::log::{LogStep, ShardLogMetadata};
use super::shard::{ShardLogState, StoredShard};
use super::{ReplicaDoubt, ShardStore, StoreError, checkpoint_file, failed_record, old_rows};
use crate::replica::ShardReplica;

/// A failing disk could otherwise fill the quarantine with one copy of a shard after another.
const MAX_QUARANTINED_REPLICAS: usize = 4;

/// Why a replica can be deleted without losing anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeletionProof {
    shard: ShardId,
    /// Whether the shard is still assigned to this node, so that the replica awaits a rebuild.
    stays_blank: bool,
}

impl DeletionProof {
    pub fn shard(self) -> ShardId {
        self.shard
    }

    /// The shard is assigned to other nodes, and all of them are in sync. The entry must be current,
    /// and its primary must have been seen to serve the shard.
    pub fn reassigned(shard: ShardId, entry: &ShardEntry, me: NodeId) -> Option<Self> {
        let is_elsewhere = !entry.in_sync.contains(&me)
            && entry.targets.iter().all(|node| entry.in_sync.contains(node));
        is_elsewhere.then_some(Self { shard, stays_blank: false })
    }

    /// A quorum of other replicas has everything that this one has, and more.
    pub(crate) fn superseded(shard: ShardId, replica: &ShardReplica) -> Option<Self> {
        replica.is_superseded().then_some(Self { shard, stays_blank: true })
    }
}

/// What a rebuild replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OldReplica {
    /// The primary has all of its committed records. If it is intact, it is updated in place.
    Outdated,
    /// It has committed records that the primary lacks.
    Diverged,
}

impl ShardStore {
    /// The proof for a replica that consists only of an unfinished import.
    pub fn unfinished_import(&self, shard: ShardId) -> Option<DeletionProof> {
        let replica = self.lock_usable(shard).ok()?;
        let is_blank = self.log_state(shard).ok()?.lock().metadata.blank;
        let is_unfinished = is_blank && self.has_own_data(shard, &replica) == Ok(false);
        is_unfinished.then_some(DeletionProof { shard, stays_blank: true })
    }

    /// Deletes the logs and values of replicas, with two fsyncs for all of them.
    pub fn delete_replicas(&self, proofs: &[DeletionProof]) -> Result<(), StoreError> {
        let shards: Vec<ShardId> = proofs.iter().map(|proof| proof.shard).collect();
        let mut replicas = self.lock_shards(&shards)?;
        let mut resets = Vec::new();
        for (shard, replica) in &replicas {
            // A commit would keep a lost log from being put back, so none is made needlessly.
            let is_empty = self.log_state(*shard)?.lock().metadata.blank
                && replica.files.dir().has_entries().is_ok_and(|has_files| !has_files);
            let stays_blank = proofs.iter().any(|it| it.shard == *shard && it.stays_blank);
            resets.extend(
                (!is_empty).then(|| (*shard, stays_blank.then_some(ShardLogMetadata::BLANK))),
            );
        }
        self.reset_logs(&resets)?;
        let mut result = Ok(());
        for (shard, replica) in &mut replicas {
            replica.reset();
            self.doubts.set(*shard, ReplicaDoubt::default());
            let dir = replica.files.dir();
            if let Err(error) = dir.remove_tree().and_then(|()| dir.ensure_dir()) {
                let reason = format!("failed to empty {dir}: {error}");
                replica.fault = Some(ReplicaFault::Inaccessible(reason.clone()));
                result = Err(StoreError::Io(reason));
            }
        }
        // Files that a power failure brought back would look like a replica that has lost its log.
        if !resets.is_empty() {
            let synced = self.values_dir.sync_all();
            synced.map_err(|error| StoreError::from_io("failed to remove replicas", &error))?;
        }
        result
    }

    /// Deletes a replica. It is then either `blank`, or new.
    #[cfg(test)]
    pub fn wipe(&self, shard: ShardId, blank: bool) -> Result<super::OpenedShard, StoreError> {
        self.delete_replicas(&[DeletionProof { shard, stays_blank: blank }])?;
        self.shard_status(shard)
    }

    /// Makes replicas blank with one fsync, because a complete primary is about to rebuild them.
    /// Those that are damaged or have diverged move to the quarantine first.
    pub fn prepare_imports(&self, imports: &[(ShardId, OldReplica)]) -> Result<(), StoreError> {
        let shards: Vec<ShardId> = imports.iter().map(|(shard, _)| *shard).collect();
        let mut replicas = self.lock_shards(&shards)?;
        let mut damaged = Vec::new();
        let mut diverged = Vec::new();
        let mut resets = Vec::new();
        for (shard, replica) in &mut replicas {
            if let Some(fault @ ReplicaFault::Inaccessible(_)) = &replica.fault {
                return Err(fault.to_error(*shard));
            }
            create_dir(replica)?;
            let has_data = self.has_own_data(*shard, replica)?;
            let is_blank = self.log_state(*shard)?.lock().metadata.blank;
            if has_data && imports.contains(&(*shard, OldReplica::Diverged)) {
                diverged.push((*shard, &mut **replica));
            } else if has_data && (is_blank || replica.fault.is_some()) {
                damaged.push((*shard, &mut **replica));
            }
            resets.extend((!is_blank).then_some((*shard, Some(ShardLogMetadata::BLANK))));
        }
        self.move_to_quarantine(&mut damaged, false)?;
        self.move_to_quarantine(&mut diverged, true)?;
        self.remove_hashes(&diverged.iter().map(|(shard, _)| *shard).collect::<Vec<_>>())?;
        self.reset_logs(&resets)?;
        for (shard, replica) in &mut replicas {
            if self.repairs()
                && let Err(fault) = old_rows::set_aside(replica)
            {
                // With its checkpoints, the next attempt moves it to the quarantine.
                replica.reset();
                return Err(StoreError::from_fault(*shard, &fault));
            }
            // They refer to records that are no longer in the log.
            remove_checkpoints_except(replica, None);
            replica.reset();
            failed_record::discard(replica.files.dir())
                .map_err(|error| StoreError::from_io("failed to prepare a rebuild", &error))?;
        }
        Ok(())
    }

    /// Whether the replica is more than an unfinished import. A blank one is if its log was lost.
    fn has_own_data(&self, shard: ShardId, replica: &StoredShard) -> Result<bool, StoreError> {
        if !self.log_state(shard)?.lock().metadata.blank {
            return Ok(true);
        }
        let checkpoints = checkpoint_file::numbers(replica.files.dir())
            .map_err(|error| StoreError::from_io("failed to list a shard's files", &error))?;
        Ok(replica.import.is_none() && !checkpoints.is_empty())
    }

    fn move_to_quarantine(
        &self,
        replicas: &mut [(ShardId, &mut StoredShard)],
        is_kept: bool,
    ) -> Result<(), StoreError> {
        let shards: Vec<ShardId> = replicas.iter().map(|(shard, _)| *shard).collect();
        for shard in &shards {
            let entries = self.quarantine.entries_of(*shard)?;
            if let Some(oldest) = entries.get(MAX_QUARANTINED_REPLICAS - 1) {
                return Err(StoreError::Io(format!(
                    "{shard} has been quarantined {MAX_QUARANTINED_REPLICAS} times; check the \
                     disk, and move {} elsewhere",
                    oldest.dir
                )));
            }
        }
        if shards.is_empty() {
            return Ok(());
        }
        let entry = self.quarantine.add_records(&self.log, &shards, is_kept)?;
        for (shard, replica) in replicas {
            // Until the log is reset, the replica must not be loaded without its files.
            replica.reset();
            replica.fault = Some(ReplicaFault::Damaged("it is in the quarantine".into()));
            replica
                .files
                .dir()
                .move_durably(&entry.replica_dir(*shard))
                .map_err(|error| self.quarantine.failed(&error))?;
            create_dir(replica)?;
        }
        let dir = &entry.dir;
        tracing::warn!(?shards, %dir, "moved replicas to the quarantine before their rebuild");
        Ok(())
    }

    /// Empties logs and sets their metadata. Without metadata, a shard becomes new.
    pub(super) fn reset_logs(
        &self,
        logs: &[(ShardId, Option<ShardLogMetadata>)],
    ) -> Result<(), StoreError> {
        if logs.is_empty() {
            return Ok(());
        }
        let _writer = self.writer.lock();
        let mut steps = Vec::new();
        for (shard, metadata) in logs {
            steps.push(LogStep::Clean(*shard));
            steps.extend(metadata.iter().map(|metadata| LogStep::Metadata(*shard, metadata)));
        }
        self.log.commit(&steps)?;
        for (shard, metadata) in logs {
            let mut log_state = self.log_state(*shard)?.lock();
            *log_state = ShardLogState {
                metadata: metadata.clone().unwrap_or_default(),
                last: metadata.as_ref().map_or(0, |metadata| metadata.base.1),
                is_new: metadata.is_none(),
                generation: log_state.generation + 1,
                ..ShardLogState::default()
            };
        }
        Ok(())
    }
}

fn create_dir(replica: &StoredShard) -> Result<(), StoreError> {
    let dir = replica.files.dir();
    dir.ensure_dir()
        .map_err(|error| StoreError::from_io(&format!("failed to create {dir}"), &error))
}
