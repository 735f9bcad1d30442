//! Checkpoints, which make the values durable so that the log can be compacted.
//!
//! A checkpoint writes each shard's metadata, syncs the file system, and then commits a reference
//! to that metadata in the log. Obsolete files are removed only after this, so a crash at any point
//! leaves a usable checkpoint.

use std::sync::atomic::Ordering;

use super::log::LogStep;
use super::meta;
use super::{ShardStore, StoreError};
use crate::state::values::FileId;
use crate::wire::shards::ShardId;

/// A checkpoint file is appended to until it exceeds both this size and twice its last full size.
/// Then it is rewritten.
const MIN_REWRITE: u64 = 1 << 20;

/// The shards whose logs were compacted, each with the last record removed.
pub type CompactedShards = Vec<(ShardId, u64)>;

/// A shard's checkpoint that is written but not yet durable.
pub(super) struct WrittenCheckpoint {
    shard: ShardId,
    life: u64,
    meta: (u64, u64, u64),
    doomed: Vec<FileId>,
}

impl ShardStore {
    /// Whether the log has grown enough to need a checkpoint.
    pub fn wants_checkpoint(&self) -> bool {
        // Also require growth, because a checkpoint cannot remove records that followers still
        // need.
        let (size, most) = (self.log.size(), self.options.log_bytes);
        size >= most && size >= self.left.load(Ordering::Relaxed) + most / 4
    }

    /// Allows a later checkpoint to remove the log up to `through`, which no other replica needs.
    pub fn compact(&self, shard: ShardId, through: u64) -> Result<(), StoreError> {
        let mut outline = self.outline(shard)?.lock();
        outline.free = outline.free.max(through);
        Ok(())
    }

    /// Makes all values durable and compacts the logs. Returns the compacted shards, and the errors
    /// of replicas that failed. Deleted values release their space after the second checkpoint.
    pub fn checkpoint(&self, now: u64) -> Result<(CompactedShards, Vec<StoreError>), StoreError> {
        let _one = self.checkpoints.lock();
        let mut written = Vec::new();
        let mut failed = Vec::new();
        for shard in (0..).map(ShardId).take(self.shards.len()) {
            match self.write_meta(shard, now) {
                Ok(Some(one)) => written.push(one),
                Ok(None) => {}
                Err(error) => failed.push(error),
            }
        }
        self.sync_values()?;
        let compacted = match self.note_metas(&written) {
            Ok(compacted) => compacted,
            Err(error) => {
                self.unnoted(written)?;
                return Err(error);
            }
        };
        for one in &written {
            self.remove_doomed(one)?;
        }
        self.log.purge();
        self.left.store(self.log.size(), Ordering::Relaxed);
        // Space was freed, so measure it again.
        self.room.lock().0 = None;
        Ok((compacted, failed))
    }

    /// Handles checkpoints that the log failed to commit: the next ones must be full checkpoints.
    fn unnoted(&self, written: Vec<WrittenCheckpoint>) -> Result<(), StoreError> {
        for one in written {
            let mut copy = self.shard(one.shard)?.lock();
            if self.outline(one.shard)?.lock().life == one.life {
                copy.unnoted = true;
                copy.files.doomed.extend(one.doomed);
            }
        }
        Ok(())
    }

    /// Makes all file writes durable. The caller must hold `checkpoints`: an error is reported only
    /// once, so a concurrent call could succeed after a failed write.
    pub(super) fn sync_values(&self) -> Result<(), StoreError> {
        let synced = rustix::fs::syncfs(&self.values_dir);
        // After a failed sync, it is unknown what is durable.
        synced.map_err(|error| self.log.fail(&format!("failed to sync the value files: {error}")))
    }

    pub(super) fn write_meta(
        &self,
        shard: ShardId,
        now: u64,
    ) -> Result<Option<WrittenCheckpoint>, StoreError> {
        let mut copy = self.shard(shard)?.lock();
        let (noted, blank, life) = {
            let outline = self.outline(shard)?.lock();
            (outline.note.meta, outline.note.blank, outline.life)
        };
        if copy.damage.is_some() || blank {
            return Ok(None);
        }
        let of = &mut *copy;
        of.values.snapshots.expire(now);
        of.files.kept().free(&mut of.values.snapshots.freed);
        let files = of.values.snapshots.files.drain(..);
        of.files.doomed.extend(files.map(FileId::Value));
        let same = noted.map_or(0, |(_, _, applied)| applied) == of.values.applied;
        if same && of.files.doomed.is_empty() {
            return Ok(None);
        }
        let (number, len) = noted.map_or((1, 0), |(number, len, _)| (number, len));
        let all = noted.is_none() || of.unnoted || len > MIN_REWRITE.max(2 * of.whole);
        let at = if all && noted.is_some() { (number + 1, 0) } else { (number, len) };
        let dir = of.files.dir().to_owned();
        let flushed = of.files.flush();
        let result = flushed.and_then(|()| {
            let written = meta::write(&dir, at, &mut of.values, all);
            written.map_err(|error| super::files::fault("failed to write a checkpoint", &error))
        });
        let len = result.map_err(|fault| of.failed(shard, &fault))?;
        if all {
            (of.whole, of.unnoted) = (len, false);
        }
        let meta = (at.0, len, of.values.applied);
        let doomed = std::mem::take(&mut of.files.doomed);
        Ok(Some(WrittenCheckpoint { shard, life, meta, doomed }))
    }

    /// Commits references to the synced checkpoints in the log, and compacts each log as far as its
    /// checkpoint and its followers allow.
    pub(super) fn note_metas(
        &self,
        written: &[WrittenCheckpoint],
    ) -> Result<CompactedShards, StoreError> {
        let _writer = self.writer.lock();
        let mut notes = Vec::new();
        for shard in (0..).map(ShardId).take(self.shards.len()) {
            let outline = self.outline(shard)?.lock();
            let mut note = outline.note.clone();
            let of = |one: &&WrittenCheckpoint| one.shard == shard && one.life == outline.life;
            if let Some(one) = written.iter().find(of) {
                note.meta = Some(one.meta);
            }
            let durable = note.meta.map_or(0, |(_, _, applied)| applied);
            let through = outline.free.min(durable);
            let compacts = through > note.before.1;
            if compacts {
                debug_assert!(through <= outline.last, "a checkpoint is ahead of its log");
                note.before = (outline.term(through), through);
                let last = outline.last;
                let next = note.starts.iter().skip(1).map(|(_, first)| *first);
                let gone = next.take_while(|first| *first <= through + 1).count();
                note.starts.drain(..gone);
                if last == through {
                    note.starts.clear();
                }
            }
            if note != outline.note {
                notes.push((shard, note, compacts));
            }
        }
        let mut steps = Vec::new();
        for (shard, note, compacts) in &notes {
            steps.push(LogStep::Note(*shard, note));
            if *compacts {
                steps.push(LogStep::Compact(*shard, note.before.1 + 1));
            }
        }
        if !steps.is_empty() {
            self.log.commit(&steps)?;
        }
        let mut compacted = Vec::new();
        for (shard, note, compacts) in notes {
            if compacts {
                compacted.push((shard, note.before.1));
            }
            self.outline(shard)?.lock().note = note;
        }
        Ok(compacted)
    }

    pub(super) fn remove_doomed(&self, one: &WrittenCheckpoint) -> Result<(), StoreError> {
        let doomed = {
            let copy = self.shard(one.shard)?.lock();
            if self.outline(one.shard)?.lock().life != one.life {
                return Ok(());
            }
            super::open::remove_metas(&copy, Some(one.meta.0));
            copy.files.close(&one.doomed)
        };
        // Removing a large file is slow, so the shard is not locked. The next start removes any
        // leftovers.
        doomed.iter().for_each(|path| drop(std::fs::remove_file(path)));
        Ok(())
    }
}
