//! Checkpoints, which make the values durable so that the log can be compacted.
//!
//! A checkpoint writes each shard's metadata, syncs the file system, and then commits a reference
//! to that metadata in the log. Obsolete files are removed only after this, so a crash at any point
//! leaves a usable checkpoint.

use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use faasm_wire::state::shards::ShardId;

use super::error::io_fault;
use super::load::remove_checkpoints_except;
use super::log::LogStep;
use super::shard::StoredShard;
use super::{ShardStore, StoreError, checkpoint_file};
use crate::values::{FileId, ShardValues};

/// A smaller checkpoint file is never rewritten, so even an empty shard can occupy this much.
const MIN_REWRITE_BYTES: u64 = 64 << 10;

/// The size of the full checkpoint with which a checkpoint file begins.
#[derive(Debug, Clone, Copy, Default)]
pub struct FullCheckpointSize {
    bytes: u64,
    entries: usize,
}

impl FullCheckpointSize {
    pub fn new(bytes: u64, values: &ShardValues) -> Self {
        Self { bytes, entries: count_entries(values) }
    }

    /// Whether the file, which now has `len` bytes, has doubled or describes mostly deleted entries.
    fn needs_rewrite(self, len: u64, values: &ShardValues) -> bool {
        len > MIN_REWRITE_BYTES
            && (len > 2 * self.bytes || 2 * count_entries(values) < self.entries)
    }
}

fn count_entries(values: &ShardValues) -> usize {
    values.keys.len() + values.rows.count() + values.sessions.all.len()
}

/// The shards whose logs were compacted, each with the last record removed.
pub type CompactedShards = Vec<(ShardId, u64)>;

/// What a checkpoint has compacted, and the errors of the replicas for which it has failed.
pub type CheckpointSummary = (CompactedShards, Vec<StoreError>);

/// Either the result of a checkpoint, or the run with which to continue.
pub type CheckpointStep = ControlFlow<CheckpointSummary, CheckpointRun>;

/// A checkpoint in progress. If another one begins before it is complete, it is abandoned.
pub struct CheckpointRun {
    number: u64,
    phase: CheckpointPhase,
    written: Vec<WrittenCheckpoint>,
    failed: Vec<StoreError>,
}

/// What a checkpoint does next.
enum CheckpointPhase {
    Sync,
    Commit,
    RemoveObsolete(CompactedShards),
}

/// A shard's checkpoint that is written but not yet durable.
pub(super) struct WrittenCheckpoint {
    shard: ShardId,
    generation: u64,
    position: (u64, u64, u64),
    /// The entries of logged hashes up to this one are no longer needed.
    obsolete_hashes: u64,
    is_guarded: bool,
    obsolete_files: Vec<FileId>,
}

impl ShardStore {
    /// Whether the log has grown enough to need a checkpoint.
    pub fn needs_checkpoint(&self) -> bool {
        // Also require growth, because a checkpoint cannot remove records that followers still
        // need.
        let (size, threshold) = (self.log.size(), self.options.log_bytes);
        let after_last = self.log_size_after_checkpoint.load(Ordering::Relaxed);
        self.is_checkpoint_requested.load(Ordering::Relaxed)
            || (self.has_old_checkpoints.load(Ordering::Relaxed) && self.repairs())
            || (size >= threshold && size >= after_last + threshold / 4)
    }

    pub fn request_checkpoint(&self) {
        self.is_checkpoint_requested.store(true, Ordering::Relaxed);
    }

    /// Allows a later checkpoint to remove the log up to `through`, which no other replica needs.
    pub fn allow_compaction(&self, shard: ShardId, through: u64) -> Result<(), StoreError> {
        let mut log_state = self.log_state(shard)?.lock();
        log_state.compactable = log_state.compactable.max(through);
        Ok(())
    }

    /// Makes all values durable and compacts the logs. Deleted values release their space after the
    /// second checkpoint.
    pub fn checkpoint(&self, now: u64) -> Result<CheckpointSummary, StoreError> {
        let mut run = self.begin_checkpoint(now);
        loop {
            run = match self.continue_checkpoint(run)? {
                ControlFlow::Continue(run) => run,
                ControlFlow::Break(summary) => return Ok(summary),
            };
        }
    }

    /// Performs the first step of [`Self::checkpoint`], which writes the metadata.
    pub fn begin_checkpoint(&self, now: u64) -> CheckpointRun {
        let mut number = self.checkpoints.lock();
        *number += 1;
        self.has_old_checkpoints.store(!self.repairs(), Ordering::Relaxed);
        self.is_checkpoint_requested.store(false, Ordering::Relaxed);
        let mut written = Vec::new();
        let mut failed = Vec::new();
        for shard in (0..).map(ShardId).take(self.shards.len()) {
            match self.write_checkpoint(shard, now) {
                Ok(checkpoint) => written.extend(checkpoint),
                Err(error) => failed.push(error),
            }
        }
        CheckpointRun { number: *number, phase: CheckpointPhase::Sync, written, failed }
    }

    /// Performs the next step of a checkpoint.
    pub fn continue_checkpoint(
        &self,
        mut run: CheckpointRun,
    ) -> Result<CheckpointStep, StoreError> {
        let latest = self.checkpoints.lock();
        if *latest != run.number {
            return Ok(ControlFlow::Break((Vec::new(), run.failed)));
        }
        run.phase = match run.phase {
            CheckpointPhase::Sync => {
                self.sync_values()?;
                CheckpointPhase::Commit
            }
            CheckpointPhase::Commit => match self.commit_checkpoints(&run.written) {
                Ok(compacted) => CheckpointPhase::RemoveObsolete(compacted),
                Err(error) => {
                    self.abandon_checkpoints(run.written)?;
                    return Err(error);
                }
            },
            CheckpointPhase::RemoveObsolete(compacted) => {
                for checkpoint in &run.written {
                    self.remove_obsolete_files(checkpoint)?;
                }
                self.log.purge();
                self.log_size_after_checkpoint.store(self.log.size(), Ordering::Relaxed);
                // Space was freed, so measure it again.
                self.free_space.lock().measured_at = None;
                return Ok(ControlFlow::Break((compacted, run.failed)));
            }
        };
        Ok(ControlFlow::Continue(run))
    }

    /// Leaves the obsolete files of checkpoints that the log failed to commit to the next ones.
    fn abandon_checkpoints(&self, written: Vec<WrittenCheckpoint>) -> Result<(), StoreError> {
        for checkpoint in written {
            let mut replica = self.shard(checkpoint.shard)?.lock();
            if self.log_state(checkpoint.shard)?.lock().generation == checkpoint.generation {
                replica.files.obsolete.extend(checkpoint.obsolete_files);
            }
        }
        Ok(())
    }

    /// Makes all file writes durable. The caller must hold `checkpoints`: an error is reported only
    /// once, so a concurrent call could succeed after a failed write.
    pub(super) fn sync_values(&self) -> Result<(), StoreError> {
        let synced = self.values_dir.sync_file_system();
        // After a failed sync, it is unknown what is durable.
        synced.map_err(|error| self.log.fail(&format!("failed to sync the value files: {error}")))
    }

    pub(super) fn write_checkpoint(
        &self,
        shard: ShardId,
        now: u64,
    ) -> Result<Option<WrittenCheckpoint>, StoreError> {
        let mut replica = self.shard(shard)?.lock();
        let (committed, blank, generation) = {
            let log_state = self.log_state(shard)?.lock();
            (log_state.metadata.checkpoint, log_state.metadata.blank, log_state.generation)
        };
        if replica.fault.is_some() || blank {
            return Ok(None);
        }
        let stored = &mut *replica;
        stored.values.snapshots.expire(now);
        stored.files.retained().free(&mut stored.values.snapshots.freed_slots);
        let files = stored.values.snapshots.obsolete_files.drain(..);
        stored.files.obsolete.extend(files.map(FileId::Value));
        stored.values.repairs |= self.repairs();
        let values = &mut stored.values;
        values.logged_hashes.retain(|hash| hash.seq > values.applied);
        stored.needs_full_checkpoint |=
            committed.is_some() && values.is_guarded() && !values.has_guarded_checkpoint;
        let is_unchanged = committed.map_or(0, |(_, _, applied)| applied) == values.applied
            && values.dirty.is_empty()
            && !stored.needs_full_checkpoint;
        if is_unchanged && stored.files.obsolete.is_empty() {
            return Ok(None);
        }
        if stored.files.held_chunks() > 0 {
            self.commit_hashes()?;
        }
        let is_past_hashes = values.applied >= values.last_hashed;
        let obsolete_hashes = if is_past_hashes { self.log.last_hash_entry(shard) } else { 0 };
        let result = stored.files.flush().and_then(|()| {
            let written = write_file(stored, committed.map(|(number, len, _)| (number, len)));
            written.map_err(|error| {
                io_fault(&format!("failed to write a checkpoint in {}", stored.files.dir()), &error)
            })
        });
        // The changes are no longer marked, so an append is correct only after the commit.
        stored.needs_full_checkpoint |= result.is_ok();
        let (number, len) = result.map_err(|fault| stored.record_fault(shard, &fault))?;
        let position = (number, len, stored.values.applied);
        let obsolete_files = std::mem::take(&mut stored.files.obsolete);
        Ok(Some(WrittenCheckpoint {
            shard,
            generation,
            position,
            obsolete_hashes,
            is_guarded: stored.values.is_guarded(),
            obsolete_files,
        }))
    }

    /// Commits references to the synced checkpoints in the log, and compacts each log as far as its
    /// checkpoint and its followers allow.
    pub(super) fn commit_checkpoints(
        &self,
        written: &[WrittenCheckpoint],
    ) -> Result<CompactedShards, StoreError> {
        let _writer = self.writer.lock();
        let mut updates = Vec::new();
        let mut steps = Vec::new();
        for shard in (0..).map(ShardId).take(self.shards.len()) {
            let log_state = self.log_state(shard)?.lock();
            let mut metadata = log_state.metadata.clone();
            let is_current = |checkpoint: &&WrittenCheckpoint| {
                checkpoint.shard == shard && checkpoint.generation == log_state.generation
            };
            if let Some(checkpoint) = written.iter().find(is_current) {
                metadata.checkpoint = Some(checkpoint.position);
                // The engine rewrites the entries that remain, and cannot if they are damaged.
                match checkpoint.obsolete_hashes {
                    0 => {}
                    last if last == self.log.last_hash_entry(shard) => {
                        steps.push(LogStep::CleanHashes(shard));
                    }
                    last => steps.push(LogStep::CompactHashes(shard, last + 1)),
                }
            }
            let through = log_state.compactable.min(metadata.checkpointed());
            let compacts = through > metadata.base.1;
            if compacts {
                metadata.compact(through, log_state.last);
            }
            if metadata != log_state.metadata {
                updates.push((shard, metadata, compacts));
            }
        }
        for (shard, metadata, compacts) in &updates {
            steps.push(LogStep::Metadata(*shard, metadata));
            if *compacts {
                steps.push(LogStep::Compact(*shard, metadata.base.1 + 1));
            }
        }
        if !steps.is_empty() {
            steps.push(LogStep::Summary);
            self.log.commit(&steps)?;
        }
        let mut compacted = Vec::new();
        for (shard, metadata, compacts) in updates {
            if compacts {
                compacted.push((shard, metadata.base.1));
            }
            self.log_state(shard)?.lock().metadata = metadata;
        }
        Ok(compacted)
    }

    pub(super) fn remove_obsolete_files(
        &self,
        checkpoint: &WrittenCheckpoint,
    ) -> Result<(), StoreError> {
        let obsolete_files = {
            let mut replica = self.shard(checkpoint.shard)?.lock();
            if self.log_state(checkpoint.shard)?.lock().generation != checkpoint.generation {
                return Ok(());
            }
            replica.needs_full_checkpoint = false;
            replica.values.has_guarded_checkpoint = checkpoint.is_guarded;
            remove_checkpoints_except(&replica, Some(checkpoint.position.0));
            replica.files.close(&checkpoint.obsolete_files)
        };
        // Removing a large file is slow, so the shard is not locked. The next start removes any
        // leftovers.
        obsolete_files.iter().for_each(|path| drop(path.remove_file()));
        Ok(())
    }
}

/// Appends to the committed checkpoint file, or writes the next one. Returns its number and length.
fn write_file(stored: &mut StoredShard, committed: Option<(u64, u64)>) -> io::Result<(u64, u64)> {
    let next = committed.map_or(1, |(number, _)| number + 1);
    // Appending to a file that was removed or truncated would leave a gap of zeros.
    let is_whole = |at: &(u64, u64)| {
        checkpoint_file::has_length(stored.files.dir(), *at, stored.values.is_guarded())
    };
    let Some((number, len)) = committed.filter(|it| !stored.needs_full_checkpoint && is_whole(it))
    else {
        return write_full(stored, next);
    };
    if stored.full_checkpoint.needs_rewrite(len, &stored.values) {
        match write_full(stored, next) {
            Ok(position) => return Ok(position),
            // A nearly full disk may still take an append, which frees the deleted values.
            Err(error) => tracing::warn!(%error, "failed to rewrite a checkpoint file; will retry"),
        }
        remove_checkpoints_except(stored, Some(number));
    }
    let len = checkpoint_file::write(stored.files.dir(), (number, len), &mut stored.values, false)?;
    Ok((number, len))
}

fn write_full(stored: &mut StoredShard, number: u64) -> io::Result<(u64, u64)> {
    let len = checkpoint_file::write(stored.files.dir(), (number, 0), &mut stored.values, true)?;
    stored.full_checkpoint = FullCheckpointSize::new(len, &stored.values);
    Ok((number, len))
}
