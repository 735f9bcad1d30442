//! Loads a replica from its checkpoint, at startup and after a failure.

use faasm_wire::state::shards::ShardId;

use super::checkpoint_file::LoadedCheckpoint;
use super::disk::DiskPath;
use super::error::{ReplicaFault, ShardLoadError};
use super::files::list_files;
use super::log::ShardLog;
use super::shard::{OpenedShard, ShardLogState, StoredShard};
use super::{ShardStore, StoreError, checkpoint_file, failed_record};
use crate::values::{FIRST_IMPORTED_FILE, FileId, ShardValues};

/// The bytes of records that are verified at once.
const VERIFIED_BYTES: usize = 1 << 20;

impl ShardStore {
    /// The current state of a shard's log and values.
    pub fn shard_status(&self, shard: ShardId) -> Result<OpenedShard, StoreError> {
        let replica = self.shard(shard)?.lock();
        let log_state = self.log_state(shard)?.lock();
        let damage = replica.fault.as_ref().and_then(ReplicaFault::damage);
        Ok(OpenedShard {
            base: log_state.metadata.base,
            epoch_starts: log_state.metadata.epoch_starts.clone(),
            last: log_state.last,
            applied: replica.values.applied.max(log_state.metadata.base.1),
            blank: log_state.metadata.blank || damage.is_some(),
            is_new: log_state.is_new && damage.is_none(),
            damage,
            doubt: self.doubts.get(shard),
        })
    }

    /// Like [`Self::shard_status`], but first loads a replica again if its files were inaccessible
    /// or missing. Fails if they are still inaccessible.
    pub fn reload(&self, shard: ShardId, now: u64) -> Result<OpenedShard, StoreError> {
        let mut replica = self.shard(shard)?.lock();
        let needs_loading = match &replica.fault {
            Some(
                ReplicaFault::Inaccessible(_)
                | ReplicaFault::Missing(_)
                | ReplicaFault::RecordsRestored,
            ) => true,
            Some(ReplicaFault::Damaged(_) | ReplicaFault::LostRecord(_)) => false,
            None => !replica.files.dir().is_dir(),
        };
        if needs_loading {
            match self.roll_back(shard, &mut replica, now) {
                // The status reports damage.
                Ok(()) | Err(StoreError::Replica { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        drop(replica);
        self.shard_status(shard)
    }

    /// Whether a file, directory or record that the replica lacked has been put back.
    pub fn has_returned(&self, shard: ShardId) -> bool {
        self.shard(shard).is_ok_and(|replica| match &replica.lock().fault {
            Some(ReplicaFault::Missing(path)) => {
                self.options.dir.with_path(path).exists().unwrap_or(false)
            }
            fault => *fault == Some(ReplicaFault::RecordsRestored),
        })
    }

    /// Rolls a replica back to its checkpoint, as after a crash, because a record could not be
    /// applied completely. Later records are replayed from the log.
    pub(super) fn roll_back(
        &self,
        shard: ShardId,
        replica: &mut StoredShard,
        now: u64,
    ) -> Result<(), StoreError> {
        // The lock prevents a checkpoint commit, and the new generation invalidates one in
        // progress.
        let _writer = self.writer.lock();
        self.log_state(shard)?.lock().generation += 1;
        replica.reset();
        load_replica(&self.log, shard, replica, now);
        replica.fault.as_ref().map_or(Ok(()), |fault| Err(fault.to_error(shard)))
    }
}

/// Loads a replica and removes the files that it no longer needs. A replica that fails to load gets
/// a fault instead, and keeps all its files.
pub(super) fn load_replica(
    log: &ShardLog,
    shard: ShardId,
    replica: &mut StoredShard,
    now: u64,
) -> ShardLogState {
    let log_state = match read_log_state(log, shard) {
        Ok(log_state) => log_state,
        Err(error) => {
            replica.fault = Some(error.into());
            return ShardLogState::default();
        }
    };
    let dir = replica.files.dir().clone();
    let loaded = read_values(&log_state, &dir, now).and_then(|loaded| {
        dir.ensure_dir().map_err(|error| ShardLoadError::Access(dir.as_path().into(), error))?;
        Ok(loaded)
    });
    let loaded = loaded.map_err(ReplicaFault::from).and_then(|mut loaded| {
        if !log_state.metadata.blank {
            verify_records(log, shard, loaded.values.applied + 1, log_state.last)?;
            prepare_replay(&mut loaded.values, log, shard)
                .map_err(|error| ReplicaFault::Inaccessible(error.to_string()))?;
        }
        Ok(loaded)
    });
    match loaded {
        Ok(LoadedCheckpoint { values, full, is_damaged }) => {
            if is_damaged {
                tracing::warn!(%shard, "a checkpoint is damaged; loaded its second copy");
            }
            replica.values = values;
            replica.values.find_unknown_chunks();
            replica.full_checkpoint = full;
            replica.needs_full_checkpoint = is_damaged;
            if !log_state.is_new && !log_state.metadata.blank {
                let number = log_state.metadata.checkpoint.map(|(number, ..)| number);
                remove_unused_files(replica, number, false);
            }
        }
        Err(fault) => replica.fault = Some(fault),
    }
    log_state
}

/// Tells values that were just loaded how far their replay can be verified.
pub(super) fn prepare_replay(
    values: &mut ShardValues,
    log: &ShardLog,
    shard: ShardId,
) -> Result<(), StoreError> {
    values.repairs = values.has_guarded_checkpoint || log.has_summary();
    // Without a checkpoint, the replay writes every chunk from the start.
    if !values.has_guarded_checkpoint && values.applied > 0 {
        values.unhashed_through = values.replay_through;
    }
    values.logged_hashes = log.logged_hashes(shard, values.applied)?;
    values.keep_hashes_until_replayed();
    Ok(())
}

/// Reads the records that await their replay. The log checks a payload only when it is read, and a
/// replica must not count as complete until then.
fn verify_records(
    log: &ShardLog,
    shard: ShardId,
    mut next: u64,
    last: u64,
) -> Result<(), ReplicaFault> {
    while next <= last {
        match log.read(shard, next, last + 1, VERIFIED_BYTES) {
            Ok(records) => next += records.len() as u64,
            Err(StoreError::Replica { reason, .. }) => {
                let is_lost =
                    log.lost_records(shard, next..next + 1, 1).is_ok_and(|it| !it.is_empty());
                return Err(if is_lost {
                    ReplicaFault::LostRecord(next)
                } else {
                    ReplicaFault::Damaged(reason)
                });
            }
            Err(error) => return Err(ReplicaFault::Inaccessible(error.to_string())),
        }
    }
    Ok(())
}

/// Reads and checks the bounds of a shard's log.
pub(super) fn read_log_state(
    log: &ShardLog,
    shard: ShardId,
) -> Result<ShardLogState, ShardLoadError> {
    let Some(metadata) = log.metadata(shard)? else {
        return match log.span(shard) {
            None => Ok(ShardLogState { is_new: true, ..ShardLogState::default() }),
            Some(_) => Err(ShardLoadError::NoMetadata),
        };
    };
    let base = metadata.base.1;
    let mut log_state = ShardLogState { last: base, metadata, ..ShardLogState::default() };
    if let Some((first, last)) = log.span(shard) {
        if first > base + 1 {
            return Err(ShardLoadError::MissingRecords(first));
        }
        if first <= base {
            log.repeat_compaction(shard, base + 1);
        }
        log_state.last = log_state.metadata.last(last);
    }
    Ok(log_state)
}

/// Reads the checkpoint that the log names, and checks it against the log. Changes nothing.
pub(super) fn read_values(
    log_state: &ShardLogState,
    dir: &DiskPath,
    now: u64,
) -> Result<LoadedCheckpoint, ShardLoadError> {
    let metadata = &log_state.metadata;
    let has_files = dir.has_entries().map_err(|error| ShardLoadError::reading(dir, error))?;
    if log_state.is_new && has_files {
        return Err(ShardLoadError::NoLog);
    }
    let mut loaded = LoadedCheckpoint::default();
    if log_state.is_new || metadata.blank {
        return Ok(loaded);
    }
    if let Some((number, len, applied)) = metadata.checkpoint {
        loaded = checkpoint_file::read(dir, (number, len), now)?;
        if loaded.values.applied != applied {
            return Err(ShardLoadError::CheckpointMismatch);
        }
    }
    let values = &mut loaded.values;
    if values.applied < metadata.base.1 || values.applied > log_state.last {
        let log = (metadata.base.1, log_state.last);
        return Err(ShardLoadError::CheckpointOutsideLog(values.applied, log));
    }
    let committed = metadata.checkpoint.map(|(number, len, _)| (number, len));
    let newest = if has_files { checkpoint_file::newest_applied(dir, committed)? } else { 0 };
    if newest > log_state.last {
        return Err(ShardLoadError::LogTruncated(log_state.last, newest));
    }
    values.replay_through = values.replay_through.max(log_state.last);
    if has_files {
        values.failed_record =
            failed_record::read(dir).map_err(|error| ShardLoadError::reading(dir, error))?;
    }
    Ok(loaded)
}

/// The files in `dir` that `values` does not refer to. Unless `all` is set, omits files that
/// unapplied records created.
pub(super) fn unused_files(
    values: &ShardValues,
    dir: &DiskPath,
    all: bool,
) -> std::io::Result<Vec<FileId>> {
    let (contents, bounds, stages) = values.files_in_use();
    let rows = values.rows.files();
    // Replay recreates or reuses the files of later records.
    let applied = if all { u64::MAX } else { values.applied };
    let needed = |file: &FileId| match file {
        FileId::Value(seq) => *seq > applied || contents.contains(seq),
        FileId::Bounds(seq) => *seq > applied || bounds.contains(seq),
        FileId::Stage(seq) | FileId::Packed(seq) | FileId::StagedHashes(seq) => {
            *seq > applied || stages.contains(seq)
        }
        FileId::Rows(seq) => (*seq > applied && *seq < FIRST_IMPORTED_FILE) || rows.contains(seq),
    };
    Ok(list_files(dir)?.into_iter().filter(|file| !needed(file)).collect())
}

/// Removes the [`unused_files`] of a replica that matches its durable checkpoint, and all
/// checkpoints except `number`. The next start removes any leftovers.
pub(super) fn remove_unused_files(replica: &StoredShard, number: Option<u64>, all: bool) {
    let unused = unused_files(&replica.values, replica.files.dir(), all);
    replica.files.remove(&unused.unwrap_or_default());
    remove_checkpoints_except(replica, number);
}

/// Removes all checkpoint files except `number`.
pub(super) fn remove_checkpoints_except(replica: &StoredShard, number: Option<u64>) {
    let dir = replica.files.dir();
    for found in checkpoint_file::numbers(dir).unwrap_or_default() {
        if Some(found) != number {
            checkpoint_file::paths(dir, found).iter().for_each(|path| drop(path.remove_file()));
        }
    }
}
