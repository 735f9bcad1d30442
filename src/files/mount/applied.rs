//! The effects of an applied record on this node: it updates the cached files, and replies to the
//! callers whose changes the record contains. Both happen under the tree's lock, and therefore in
//! log order.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use faasm_util::clock::now_ns;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::cache::file::CachedFile;
use crate::change::{Inode, PieceId, TreeChange, WriteTarget};
use crate::error::FileError;
use crate::tree::dedup::{DEDUP_WINDOW_NS, RecordResults};
use crate::tree::replay::{ReplayedTreeRecord, TreeReplayer};
use crate::tree::{ChangedBytes, TreeEffects};

/// The result of each change, or the error that prevented the whole record from being committed.
pub type ChangeResults = Result<RecordResults, FileError>;

/// The state of a mount that its lock protects.
#[derive(Default)]
pub struct MountState {
    pub replay: TreeReplayer,
    /// The files that are open here or were recently.
    pub cached_files: HashMap<Inode, Arc<CachedFile>>,
    /// This node's records that are in flight or whose outcome is indeterminate, by record id.
    pub pending: HashMap<u64, Vec<SentChanges>>,
    /// This node changed the tree since it last checked whether compaction would free storage.
    pub may_have_garbage: bool,
}

/// The changes that one caller has in a record.
pub struct SentChanges {
    pub count: usize,
    /// Present if the only change is a write-back.
    pub receipt: Option<WriteReceipt>,
    /// Taken when the reply is sent.
    pub reply: Option<oneshot::Sender<ChangeResults>>,
    pub queued_at: Instant,
}

/// The dirty data that a write-back stores.
pub struct WriteReceipt {
    pub cached: Weak<CachedFile>,
    /// The generation of the dirty data. After a discard, the write counts as another node's.
    pub generation: u64,
    pub target: WriteTarget,
}

impl WriteReceipt {
    /// The file, unless the data was discarded.
    pub fn file(&self) -> Option<Arc<CachedFile>> {
        let cached = self.cached.upgrade()?;
        let is_current = cached.cache.lock().dirty.generation() == self.generation;
        is_current.then_some(cached)
    }

    /// Marks the data as stored; returns false if it was discarded.
    fn confirm(&self, offset: u64) -> bool {
        let Some(cached) = self.cached.upgrade() else { return false };
        let mut cache = cached.cache.lock();
        let is_current = cache.dirty.generation() == self.generation;
        if is_current {
            cache.confirm(&self.target, offset);
        }
        is_current
    }
}

impl SentChanges {
    /// Whether anyone still wants the changes to be applied.
    pub fn is_wanted(&self) -> bool {
        self.reply.as_ref().is_some_and(|reply| !reply.is_closed())
            && self.receipt.as_ref().is_none_or(|receipt| receipt.file().is_some())
    }

    /// Replies to the caller, at most once.
    pub fn complete(&mut self, results: ChangeResults) {
        if let Some(reply) = self.reply.take() {
            drop(reply.send(results));
        }
    }
}

impl MountState {
    /// Applies changes to a private tree, whose file data exists only in the cache.
    pub fn apply_privately(&mut self, changes: &[TreeChange]) -> RecordResults {
        self.drop_closed_orphans();
        let effects = Arc::make_mut(&mut self.replay.tree).apply(changes, now_ns(), (0, 0));
        self.drop_closed_orphans();
        effects.results
    }

    /// Drops the unlinked files of a private tree that are no longer open.
    pub fn drop_closed_orphans(&mut self) {
        let Self { replay, cached_files, .. } = self;
        let is_open = |file: Inode| {
            cached_files.get(&file).is_some_and(|cached| Arc::strong_count(cached) > 1)
        };
        let dropped = Arc::make_mut(&mut replay.tree).drop_closed_orphans(is_open);
        dropped.iter().for_each(|file| drop(cached_files.remove(file)));
    }

    /// Handles an applied record. Returns the pieces that this node must delete.
    pub fn on_record_applied(&mut self, record: ReplayedTreeRecord) -> Vec<PieceId> {
        let TreeEffects { results, bytes, unused } = record.effects;
        let sent = self.pending.remove(&record.id);
        let mut receipts = HashMap::new();
        let mut index = 0;
        for part in sent.iter().flatten() {
            if let (Some(receipt), Some(Ok(offset))) = (&part.receipt, results.get(index)) {
                receipts.insert(index, (receipt, *offset));
            }
            index += part.count;
        }
        for effects in bytes.chunk_by(|one, next| one.0 == next.0) {
            let own = receipts.get(&effects[0].0);
            if !own.is_some_and(|(receipt, offset)| receipt.confirm(*offset)) {
                effects.iter().for_each(|(_, changed)| self.invalidate(changed));
            }
        }
        let Some(sent) = sent else { return Vec::new() };
        self.may_have_garbage = true;
        complete_all(sent, results);
        unused
    }

    fn invalidate(&self, changed: &ChangedBytes) {
        let (ChangedBytes::Range(file, _) | ChangedBytes::Length(file, _)) = changed;
        let Some(cached) = self.cached_files.get(file) else { return };
        match changed {
            ChangedBytes::Range(_, range) => cached.cache.lock().invalidate_written(range.clone()),
            ChangedBytes::Length(_, len) => cached.cache.lock().set_stored_len(*len),
        }
    }

    /// Reconciles the pending records and the cache after the tree was replaced by a snapshot that
    /// includes records which this node never read.
    pub fn on_records_skipped(&mut self) {
        let Self { replay, cached_files, pending, .. } = self;
        pending.retain(|id, sent| {
            let Some(results) = replay.tree.results(*id) else {
                // The tree forgets old records, so a retry could store the data a second time.
                let is_old = |part: &&SentChanges| {
                    part.queued_at.elapsed() > Duration::from_nanos(DEDUP_WINDOW_NS / 2)
                };
                let files =
                    sent.iter().filter(is_old).filter_map(|part| part.receipt.as_ref()?.file());
                files.for_each(|file| file.cache.lock().discard(FileError::Unavailable));
                return true;
            };
            let mut index = 0;
            for part in sent.iter() {
                if let (Some(receipt), Some(Ok(offset))) = (&part.receipt, results.get(index)) {
                    receipt.confirm(*offset);
                }
                index += part.count;
            }
            complete_all(std::mem::take(sent), results.clone());
            false
        });
        cached_files.retain(|file, cached| {
            let mut cache = cached.cache.lock();
            let Ok(extents) = replay.tree.extents(*file) else {
                cache.discard(FileError::NotFound);
                return false;
            };
            cache.reset(extents.size);
            true
        });
    }
}

/// Distributes the results of a record among its callers.
fn complete_all(sent: Vec<SentChanges>, results: RecordResults) {
    debug_assert!(
        results.is_empty() || results.len() == sent.iter().map(|part| part.count).sum::<usize>(),
        "a record has one result for each change that was sent"
    );
    let mut results = results.into_iter();
    for mut part in sent {
        let own: RecordResults = results.by_ref().take(part.count).collect();
        // There are no results if an empty record with the same id was applied instead.
        let is_applied = own.len() == part.count;
        part.complete(if is_applied { Ok(own) } else { Err(FileError::Unavailable) });
    }
}
