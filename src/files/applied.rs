//! The effects of an applied record on this node: it updates the cached files, and replies to the
//! callers whose changes the record contains. Both happen under the tree's lock, and therefore in
//! log order.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::change::{Inode, PieceId, TreeChange, WriteTarget};
use super::error::FileError;
use super::file::FileCopy;
use super::follow::{FollowedRecord, FollowedTree};
use super::repeats::{KEPT_NS, RecordResults};
use super::tree::{ChangedBytes, TreeEffects};
use crate::clock::now_ns;

/// The result of each change, or the error that prevented the whole record from being committed.
pub type ChangeResults = Result<RecordResults, FileError>;

/// The state of a mount that its lock protects.
#[derive(Default)]
pub struct MountState {
    pub followed: FollowedTree,
    /// The files that are open here or were recently.
    pub copies: HashMap<Inode, Arc<FileCopy>>,
    /// This node's records that are in flight or whose outcome is indeterminate, by record id.
    pub waiting: HashMap<u64, Vec<SentChanges>>,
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
    pub since: Instant,
}

/// The dirty data that a write-back stores.
pub struct WriteReceipt {
    pub copy: Weak<FileCopy>,
    /// The generation of the dirty data. After a discard, the write-back is treated like another
    /// node's write.
    pub generation: u64,
    pub target: WriteTarget,
}

impl WriteReceipt {
    /// The file, unless the data was discarded.
    pub fn file(&self) -> Option<Arc<FileCopy>> {
        self.copy.upgrade().filter(|copy| copy.bytes.lock().dirty.generation() == self.generation)
    }

    /// Marks the data as stored; returns false if it was discarded.
    fn confirm(&self, at: u64) -> bool {
        let Some(copy) = self.copy.upgrade() else { return false };
        let mut bytes = copy.bytes.lock();
        let is_current = bytes.dirty.generation() == self.generation;
        if is_current {
            bytes.confirm(&self.target, at);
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
    pub fn answer(&mut self, results: ChangeResults) {
        if let Some(reply) = self.reply.take() {
            drop(reply.send(results));
        }
    }
}

impl MountState {
    /// Applies changes to a private tree, whose file data exists only in the cache.
    pub fn apply_privately(&mut self, changes: &[TreeChange]) -> RecordResults {
        self.drop_unnamed();
        let effects = Arc::make_mut(&mut self.followed.tree).apply(changes, now_ns(), (0, 0));
        self.drop_unnamed();
        effects.results
    }

    /// Drops the unlinked files of a private tree that are no longer open.
    pub fn drop_unnamed(&mut self) {
        let Self { followed, copies, .. } = self;
        let is_open =
            |file: Inode| copies.get(&file).is_some_and(|copy| Arc::strong_count(copy) > 1);
        let gone = Arc::make_mut(&mut followed.tree).drop_unnamed(is_open);
        gone.iter().for_each(|file| drop(copies.remove(file)));
    }

    /// Handles an applied record. Returns the pieces that this node must delete.
    pub fn applied(&mut self, record: FollowedRecord) -> Vec<PieceId> {
        let TreeEffects { results, bytes, unused } = record.effects;
        let sent = self.waiting.remove(&record.id);
        let mut receipts = HashMap::new();
        let mut index = 0;
        for part in sent.iter().flatten() {
            if let (Some(receipt), Some(Ok(at))) = (&part.receipt, results.get(index)) {
                receipts.insert(index, (receipt, *at));
            }
            index += part.count;
        }
        for effects in bytes.chunk_by(|one, next| one.0 == next.0) {
            let own = receipts.get(&effects[0].0);
            if !own.is_some_and(|(receipt, at)| receipt.confirm(*at)) {
                effects.iter().for_each(|(_, changed)| self.invalidate(changed));
            }
        }
        let Some(sent) = sent else { return Vec::new() };
        self.may_have_garbage = true;
        answer(sent, results);
        unused
    }

    fn invalidate(&self, changed: &ChangedBytes) {
        let (ChangedBytes::Range(file, _) | ChangedBytes::Length(file, _)) = changed;
        let Some(copy) = self.copies.get(file) else { return };
        match changed {
            ChangedBytes::Range(_, range) => copy.bytes.lock().is_old(range.clone()),
            ChangedBytes::Length(_, len) => copy.bytes.lock().has_length(*len),
        }
    }

    /// Reconciles the pending records and the cache after the tree was replaced by a snapshot that
    /// includes records which this node never read.
    pub fn skipped_records(&mut self) {
        let Self { followed, copies, waiting, .. } = self;
        waiting.retain(|id, sent| {
            let Some(results) = followed.tree.results(*id) else {
                // The tree forgets old records, so a retry could store the data a second time.
                let is_old =
                    |part: &&SentChanges| part.since.elapsed() > Duration::from_nanos(KEPT_NS / 2);
                let files =
                    sent.iter().filter(is_old).filter_map(|part| part.receipt.as_ref()?.file());
                files.for_each(|file| file.bytes.lock().discard(FileError::Unavailable));
                return true;
            };
            let mut index = 0;
            for part in sent.iter() {
                if let (Some(receipt), Some(Ok(at))) = (&part.receipt, results.get(index)) {
                    receipt.confirm(*at);
                }
                index += part.count;
            }
            answer(std::mem::take(sent), results.clone());
            false
        });
        copies.retain(|file, copy| {
            let mut bytes = copy.bytes.lock();
            let Ok(extents) = followed.tree.extents(*file) else {
                bytes.discard(FileError::Missing);
                return false;
            };
            bytes.reset(extents.size);
            true
        });
    }
}

/// Distributes the results of a record among its callers.
fn answer(sent: Vec<SentChanges>, results: RecordResults) {
    debug_assert!(
        results.is_empty() || results.len() == sent.iter().map(|part| part.count).sum::<usize>(),
        "a record has one result for each change that was sent"
    );
    let mut results = results.into_iter();
    for mut part in sent {
        let own: RecordResults = results.by_ref().take(part.count).collect();
        // There are no results if an empty record with the same id was applied instead.
        let is_applied = own.len() == part.count;
        part.answer(if is_applied { Ok(own) } else { Err(FileError::Unavailable) });
    }
}
