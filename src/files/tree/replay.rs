//! Replays the log of a tree. Pure.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use faasm_wire::MalformedMessage;

use super::{FileTree, TreeEffects};
use crate::change::{LAZY_REQUEST_DIR, ROOT, TreeChange, TreeRecord};

/// A tree as of some position in its log.
#[derive(Debug, Default)]
pub struct TreeReplayer {
    /// Compaction shares the tree while the log is sealed, when nothing can change it.
    pub tree: Arc<FileTree>,
    /// The log that the extents of `tree` refer to.
    log: u64,
    /// The tree that is being restored from a snapshot, which replaces `tree` when it is complete.
    restoring: Option<FileTree>,
    /// Records between `tree` and `restoring` were not read.
    skipped: bool,
    /// The starting position of the log that is being read, which is also its id.
    current_log: u64,
    /// The position after the last complete record.
    end: u64,
    /// The beginning of an incomplete record.
    partial_record: BytesMut,
    /// The size of the snapshot with which the log begins.
    snapshot_size: u64,
    /// The number of entries in that snapshot.
    snapshot_entries: usize,
    /// The log is sealed: the next one begins at `end`.
    sealed: bool,
    /// See [`take_changed`](Self::take_changed).
    changed: bool,
}

#[derive(Debug)]
pub enum TreeReplayStep {
    /// A record of changes was applied.
    Record(ReplayedTreeRecord),
    /// The tree was replaced by a snapshot.
    Restored {
        /// Changes were missed, so anything cached may be out of date.
        skipped: bool,
        /// The previous tree, for the caller to drop while it holds no lock.
        old: Arc<FileTree>,
    },
}

#[derive(Debug)]
pub struct ReplayedTreeRecord {
    pub id: u64,
    pub effects: TreeEffects,
}

impl TreeReplayer {
    /// The log to read next, and the offset in it.
    pub fn next_read(&self) -> (u64, u64) {
        if self.sealed {
            return (self.end, 0);
        }
        (self.current_log, self.end - self.current_log + self.partial_record.len() as u64)
    }

    /// The current log, if it is sealed. Its successor may not exist yet.
    pub fn sealed(&self) -> Option<u64> {
        self.sealed.then_some(self.current_log)
    }

    /// The log to which [`ByteSource::Log`](crate::change::ByteSource::Log) refers.
    pub fn log(&self) -> u64 {
        self.log
    }

    /// The position after the last record that was read.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Whether the tree is still that of an earlier log, because a snapshot is being read.
    pub fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }

    /// Whether anything other than lazy upload requests has changed since the last call.
    pub fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// The size of the log's snapshot, and the size of the whole log.
    pub fn sizes(&self) -> (u64, u64) {
        (self.snapshot_size, self.end - self.current_log)
    }

    /// An estimate of the snapshot's bytes that describe entries which have since been removed.
    pub fn stale_snapshot_bytes(&self) -> u64 {
        let removed = self.snapshot_entries.saturating_sub(self.tree.len()) as u64;
        (self.snapshot_size * removed).checked_div(self.snapshot_entries as u64).unwrap_or(0)
    }

    /// Applies the next record in `bytes`, which continue the log at
    /// [`next_read`](Self::next_read), and advances `bytes` past it. Returns `None` when no
    /// complete record is left or the log is sealed.
    pub fn step(&mut self, bytes: &mut Bytes) -> Result<Option<TreeReplayStep>, MalformedMessage> {
        if bytes.is_empty() {
            return Ok(None);
        }
        if self.sealed {
            debug_assert!(self.partial_record.is_empty(), "bytes after a seal are dropped");
            (self.current_log, self.sealed, self.snapshot_size) = (self.end, false, 0);
        }
        // Usually the input consists of whole records, and nothing is copied.
        if !self.partial_record.is_empty() {
            self.partial_record.extend_from_slice(bytes);
            *bytes = std::mem::take(&mut self.partial_record).freeze();
        }
        while let Some(read) = TreeRecord::decode(bytes)? {
            if !matches!(read.record, TreeRecord::Snapshot(_))
                && let Some(restored) = self.finish_snapshot()
            {
                return Ok(Some(restored));
            }
            let (position, inline_start) = (self.end, self.end + read.inline_start as u64);
            self.end += read.end as u64;
            bytes.advance(read.end);
            match read.record {
                TreeRecord::Changes { id, now, changes } => {
                    self.changed |= !are_lazy_requests(&self.tree, &changes);
                    let tree = Arc::make_mut(&mut self.tree);
                    let positions = (position + 1, inline_start);
                    if let Some(effects) = tree.apply_record(id, &changes, now, positions) {
                        let record = ReplayedTreeRecord { id, effects };
                        return Ok(Some(TreeReplayStep::Record(record)));
                    }
                }
                TreeRecord::Snapshot(items) => {
                    self.restoring.get_or_insert_default().restore(items);
                    self.snapshot_size = self.end - self.current_log;
                }
                TreeRecord::Seal => {
                    self.sealed = true;
                    bytes.clear();
                }
            }
        }
        self.partial_record = BytesMut::from(&std::mem::take(bytes)[..]);
        Ok(None)
    }

    /// Switches to the tree that was restored from a snapshot, if any. A snapshot is stored
    /// atomically, so it is complete once the log has been read up to any length that it ever had.
    pub fn finish_snapshot(&mut self) -> Option<TreeReplayStep> {
        let old = std::mem::replace(&mut self.tree, Arc::new(self.restoring.take()?));
        (self.log, self.snapshot_entries) = (self.current_log, self.tree.len());
        Some(TreeReplayStep::Restored { skipped: std::mem::take(&mut self.skipped), old })
    }

    /// Starts over with another log. The tree stays visible until that log's snapshot is read.
    pub fn restart_at(&mut self, current_log: u64) {
        let (tree, log) = (self.tree.clone(), self.log);
        let (restoring, end) = (Some(FileTree::default()), current_log);
        *self = Self { tree, log, restoring, skipped: true, current_log, end, ..Self::default() };
    }
}

/// Whether the changes only add or remove requests for parts of lazily uploaded files.
fn are_lazy_requests(tree: &FileTree, changes: &[TreeChange]) -> bool {
    let request_dir = tree.child(ROOT, LAZY_REQUEST_DIR).ok();
    request_dir.is_some()
        && changes.iter().all(|change| match change {
            TreeChange::Create { directory, .. } | TreeChange::Remove { directory, .. } => {
                Some(*directory) == request_dir
            }
            _ => false,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{NewEntry, ROOT, TreeChange};

    fn make(id: u64, name: &str) -> Bytes {
        let (name, what) = (name.to_owned(), NewEntry::File);
        let changes = vec![TreeChange::Create { directory: ROOT, name, kind: what, mode: 0o644 }];
        TreeRecord::Changes { id, now: id, changes }.encode(&[])
    }

    fn replay_all(tree: &mut TreeReplayer, bytes: &[u8]) -> Vec<ReplayedTreeRecord> {
        let (mut bytes, mut records) = (Bytes::copy_from_slice(bytes), Vec::new());
        while let Some(step) = tree.step(&mut bytes).unwrap() {
            if let TreeReplayStep::Record(record) = step {
                records.push(record);
            }
        }
        records
    }

    #[test]
    fn a_partly_read_snapshot_is_never_visible() {
        let mut tree = TreeReplayer::default();
        replay_all(&mut tree, &[make(1, "a"), make(2, "b")].concat());
        let items = tree.tree.snapshot();
        tree.restart_at(1_000);
        for item in items {
            replay_all(&mut tree, &TreeRecord::Snapshot(vec![item]).encode(&[]));
            assert_eq!((tree.tree.len(), tree.log()), (3, 0));
        }
        assert!(matches!(
            tree.finish_snapshot(),
            Some(TreeReplayStep::Restored { skipped: true, .. })
        ));
        assert_eq!((tree.tree.len(), tree.log()), (3, 1_000));
    }

    #[test]
    fn a_log_is_read_in_chunks_and_continues_in_the_next() {
        let all = [make(1, "a"), make(2, "b"), TreeRecord::Seal.encode(&[]), make(3, "void")];
        let log = Bytes::from(all.concat());
        let mut tree = TreeReplayer::default();
        let mut seen = Vec::new();
        for chunk in log.chunks(7) {
            assert_eq!(tree.next_read().0, 0);
            seen.extend(replay_all(&mut tree, chunk));
            if tree.sealed().is_some() {
                break;
            }
        }
        let ids: Vec<u64> = seen.iter().map(|record| record.id).collect();
        let end = log.len() as u64 - all[3].len() as u64;
        assert_eq!((ids, tree.next_read(), tree.sealed()), (vec![1, 2], (end, 0), Some(0)));
        let snapshot = TreeRecord::Snapshot(tree.tree.snapshot()).encode(&[]);
        let next = Bytes::from([snapshot.clone(), make(4, "a"), make(5, "c")].concat());
        let results: Vec<_> =
            replay_all(&mut tree, &next).into_iter().map(|r| r.effects.results).collect();
        assert!(results[0][0].is_err() && results[1][0].is_ok(), "{results:?}");
        assert_eq!(tree.next_read(), (end, next.len() as u64));
        assert_eq!(tree.sizes(), (snapshot.len() as u64, next.len() as u64));
        assert_eq!(tree.tree.directory(ROOT).unwrap().len(), 3);
    }
}
