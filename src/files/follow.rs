//! Replays the log of a tree. Pure.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};

use super::change::{ROOT, TreeChange, TreeRecord, WANTED};
use super::tree::{FileTree, TreeEffects};
use crate::wire::MalformedMessage;

/// A tree as of some position in its log.
#[derive(Debug, Default)]
pub struct FollowedTree {
    /// Compaction shares the tree while the log is sealed, when nothing can change it.
    pub tree: Arc<FileTree>,
    /// The log that the extents of `tree` refer to.
    log: u64,
    /// The tree that is being restored from a snapshot. It replaces `tree` only when it is
    /// complete.
    incoming: Option<FileTree>,
    /// Records between `tree` and `restoring` were not read.
    skipped: bool,
    /// The starting position of the log that is being read, which is also its id.
    reading: u64,
    /// The position after the last complete record.
    end: u64,
    /// The beginning of an incomplete record.
    rest: BytesMut,
    /// The size of the snapshot with which the log begins.
    image: u64,
    /// The number of entries in that snapshot.
    image_entries: usize,
    /// The log is sealed: the next one begins at `end`.
    sealed: bool,
    /// Something other than lazy upload requests has changed since the last
    /// [`take_changed`](Self::take_changed).
    changed: bool,
}

#[derive(Debug)]
pub enum FollowedStep {
    /// A record of changes was applied.
    Record(FollowedRecord),
    /// The tree was replaced by a snapshot.
    Restored {
        /// Changes were missed, so anything cached may be out of date.
        skipped: bool,
        /// The previous tree, for the caller to drop while it holds no lock.
        old: Arc<FileTree>,
    },
}

#[derive(Debug)]
pub struct FollowedRecord {
    pub id: u64,
    pub effects: TreeEffects,
}

impl FollowedTree {
    /// The log to read next, and the offset in it.
    pub fn next(&self) -> (u64, u64) {
        match self.sealed {
            true => (self.end, 0),
            false => (self.reading, self.end - self.reading + self.rest.len() as u64),
        }
    }

    /// The current log, if it is sealed. Its successor may not exist yet.
    pub fn sealed(&self) -> Option<u64> {
        self.sealed.then_some(self.reading)
    }

    /// The log to which [`ByteSource::Log`](super::change::ByteSource::Log) refers.
    pub fn log(&self) -> u64 {
        self.log
    }

    /// The position after the last record that was read.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Whether the tree is still that of an earlier log, because a snapshot is being read.
    pub fn is_restoring(&self) -> bool {
        self.incoming.is_some()
    }

    /// Whether anything other than lazy upload requests has changed since the last call.
    pub fn was_changed(&mut self) -> bool {
        std::mem::take(&mut self.changed)
    }

    /// The size of the log's snapshot, and the size of the whole log.
    pub fn sizes(&self) -> (u64, u64) {
        (self.image, self.end - self.reading)
    }

    /// An estimate of the bytes of the snapshot that describe entries which have since been
    /// removed.
    pub fn stale_image(&self) -> u64 {
        let removed = self.image_entries.saturating_sub(self.tree.len()) as u64;
        (self.image * removed).checked_div(self.image_entries as u64).unwrap_or(0)
    }

    /// Applies the next record in `bytes`, which continue the log at
    /// [`next_read`](Self::next_read), and advances `bytes` past it. Returns `None` when no
    /// complete record is left or the log is sealed.
    pub fn step(&mut self, bytes: &mut Bytes) -> Result<Option<FollowedStep>, MalformedMessage> {
        if bytes.is_empty() {
            return Ok(None);
        }
        if self.sealed {
            debug_assert!(self.rest.is_empty(), "bytes after a seal are dropped");
            (self.reading, self.sealed, self.image) = (self.end, false, 0);
        }
        // Usually the input consists of whole records, and nothing is copied.
        if !self.rest.is_empty() {
            self.rest.extend_from_slice(bytes);
            *bytes = std::mem::take(&mut self.rest).freeze();
        }
        while let Some(read) = TreeRecord::decode(bytes)? {
            if !matches!(read.record, TreeRecord::Image(_))
                && let Some(restored) = self.finish_image()
            {
                return Ok(Some(restored));
            }
            let (at, beside) = (self.end, self.end + read.beside as u64);
            self.end += read.end as u64;
            bytes.advance(read.end);
            match read.record {
                TreeRecord::Changes { id, now, changes } => {
                    self.changed |= !are_notes(&self.tree, &changes);
                    let tree = Arc::make_mut(&mut self.tree);
                    if let Some(effects) = tree.take_record(id, &changes, now, (at + 1, beside)) {
                        return Ok(Some(FollowedStep::Record(FollowedRecord { id, effects })));
                    }
                }
                TreeRecord::Image(items) => {
                    self.incoming.get_or_insert_default().restore(items);
                    self.image = self.end - self.reading;
                }
                TreeRecord::Seal => {
                    self.sealed = true;
                    bytes.clear();
                }
            }
        }
        self.rest = BytesMut::from(&std::mem::take(bytes)[..]);
        Ok(None)
    }

    /// Switches to the tree that was restored from a snapshot, if there is one. A snapshot is
    /// stored atomically, so it is complete once the log has been read up to any length that it
    /// ever had.
    pub fn finish_image(&mut self) -> Option<FollowedStep> {
        let old = std::mem::replace(&mut self.tree, Arc::new(self.incoming.take()?));
        (self.log, self.image_entries) = (self.reading, self.tree.len());
        Some(FollowedStep::Restored { skipped: std::mem::take(&mut self.skipped), old })
    }

    /// Starts over with another log. The current tree stays visible until that log's snapshot has
    /// been read.
    pub fn begin(&mut self, reading: u64) {
        let (tree, log) = (self.tree.clone(), self.log);
        let incoming = Some(FileTree::default());
        *self =
            Self { tree, log, incoming, skipped: true, reading, end: reading, ..Self::default() };
    }
}

/// Whether the changes only add or remove requests for parts of lazily uploaded files.
fn are_notes(tree: &FileTree, changes: &[TreeChange]) -> bool {
    let notes = tree.child(ROOT, WANTED).ok();
    notes.is_some()
        && changes.iter().all(|change| match change {
            TreeChange::Make { folder, .. } | TreeChange::Remove { folder, .. } => {
                Some(*folder) == notes
            }
            _ => false,
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::change::{NewEntry, ROOT, TreeChange};

    fn make(id: u64, name: &str) -> Bytes {
        let (name, what) = (name.to_owned(), NewEntry::File);
        let changes = vec![TreeChange::Make { folder: ROOT, name, what, mode: 0o644 }];
        TreeRecord::Changes { id, now: id, changes }.encode(&[])
    }

    fn take(tree: &mut FollowedTree, bytes: &[u8]) -> Vec<FollowedRecord> {
        let (mut bytes, mut records) = (Bytes::copy_from_slice(bytes), Vec::new());
        while let Some(step) = tree.step(&mut bytes).unwrap() {
            if let FollowedStep::Record(record) = step {
                records.push(record);
            }
        }
        records
    }

    #[test]
    fn a_partly_read_image_is_never_visible() {
        let mut tree = FollowedTree::default();
        take(&mut tree, &[make(1, "a"), make(2, "b")].concat());
        let items = tree.tree.image();
        tree.begin(1_000);
        for item in items {
            take(&mut tree, &TreeRecord::Image(vec![item]).encode(&[]));
            assert_eq!((tree.tree.len(), tree.log()), (3, 0));
        }
        assert!(matches!(tree.finish_image(), Some(FollowedStep::Restored { skipped: true, .. })));
        assert_eq!((tree.tree.len(), tree.log()), (3, 1_000));
    }

    #[test]
    fn a_log_is_read_in_pieces_and_goes_on_in_the_next() {
        let all = [make(1, "a"), make(2, "b"), TreeRecord::Seal.encode(&[]), make(3, "void")];
        let log = Bytes::from(all.concat());
        let mut tree = FollowedTree::default();
        let mut seen = Vec::new();
        for piece in log.chunks(7) {
            assert_eq!(tree.next().0, 0);
            seen.extend(take(&mut tree, piece));
            if tree.sealed().is_some() {
                break;
            }
        }
        let ids: Vec<u64> = seen.iter().map(|record| record.id).collect();
        let end = log.len() as u64 - all[3].len() as u64;
        assert_eq!((ids, tree.next(), tree.sealed()), (vec![1, 2], (end, 0), Some(0)));
        let image = TreeRecord::Image(tree.tree.image()).encode(&[]);
        let next = Bytes::from([image.clone(), make(4, "a"), make(5, "c")].concat());
        let results: Vec<_> =
            take(&mut tree, &next).into_iter().map(|r| r.effects.results).collect();
        assert!(results[0][0].is_err() && results[1][0].is_ok(), "{results:?}");
        assert_eq!(tree.next(), (end, next.len() as u64));
        assert_eq!(tree.sizes(), (image.len() as u64, next.len() as u64));
        assert_eq!(tree.tree.folder(ROOT).unwrap().len(), 3);
    }
}
