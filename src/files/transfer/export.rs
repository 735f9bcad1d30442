//! Reads all entries and contents of a pinned tree, for a backup.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::pin::{PinnedReadError, PinnedTree};
use crate::change::{Inode, ROOT};
use crate::error::FileError;
use crate::io::read::MAX_FETCH_EXTENTS;
use crate::metadata::FileMetadata;
use crate::tree::EntryKind;
use crate::tree::extents::FileExtent;

/// The most bytes in one chunk of a [`CopyBatch`].
pub const MAX_COPY_CHUNK: u64 = 1 << 20;
const CONCURRENT_CHUNKS: usize = 8;
/// The bytes that are read before any is handed on.
const MAX_COPY_BATCH: u64 = CONCURRENT_CHUNKS as u64 * MAX_COPY_CHUNK;

/// The entries of a tree at one instant, in breadth-first order.
pub struct TreeExport {
    pinned: Arc<PinnedTree>,
    /// The directories that remain, and the last position that was read of the first.
    directories: VecDeque<Inode>,
    position: u64,
}

#[derive(Debug, Clone)]
pub struct ExportedEntry {
    pub parent: Inode,
    pub name: Arc<str>,
    pub metadata: FileMetadata,
    /// The target of a symbolic link.
    pub target: Option<Arc<str>>,
}

impl TreeExport {
    pub fn new(pinned: PinnedTree) -> Self {
        Self { pinned: Arc::new(pinned), directories: VecDeque::from([ROOT]), position: 0 }
    }

    pub fn root(&self) -> Result<FileMetadata, FileError> {
        self.pinned.tree().metadata(ROOT)
    }

    pub fn next_entry(&mut self) -> Result<Option<ExportedEntry>, FileError> {
        while let Some(&parent) = self.directories.front() {
            let Some((position, name, inode)) =
                self.pinned.tree().directory(parent)?.after(self.position).next()
            else {
                self.directories.pop_front();
                self.position = 0;
                continue;
            };
            self.position = position;
            let mut target = None;
            match &self.pinned.tree().entry(inode)?.kind {
                EntryKind::Directory(_) => self.directories.push_back(inode),
                EntryKind::Link(to) => target = Some(to.clone()),
                EntryKind::File(_) => {}
            }
            let (name, metadata) = (name.clone(), self.pinned.tree().metadata(inode)?);
            return Ok(Some(ExportedEntry { parent, name, metadata, target }));
        }
        Ok(None)
    }

    /// The absolute path of an entry. It searches each directory above it.
    pub fn path(&self, entry: &ExportedEntry) -> Result<String, FileError> {
        let (tree, mut directory) = (self.pinned.tree(), entry.parent);
        let mut path = format!("/{}", entry.name);
        while directory != ROOT {
            let parent = tree.directory(directory)?.parent;
            let found = tree.directory(parent)?.after(0).find(|(.., inode)| *inode == directory);
            path = format!("/{}{path}", found.ok_or(FileError::NotFound)?.1);
            directory = parent;
        }
        Ok(path)
    }

    /// Prepares to read a regular file.
    pub fn copy(&self, entry: &ExportedEntry) -> Result<FileCopy, FileError> {
        let remaining = self.pinned.tree().extents(entry.metadata.inode)?.iter().collect();
        Ok(FileCopy { pinned: self.pinned.clone(), remaining })
    }
}

/// Reads the data of a file in order, and skips its holes.
pub struct FileCopy {
    pinned: Arc<PinnedTree>,
    remaining: VecDeque<FileExtent>,
}

#[derive(Debug)]
pub struct CopyBatch {
    /// Data with its offsets.
    pub chunks: Vec<(u64, Bytes)>,
    pub is_last: bool,
}

impl FileCopy {
    /// The copy cannot continue after an error.
    pub async fn next_batch(&mut self) -> Result<CopyBatch, PinnedReadError> {
        let (runs, pinned) = (take_runs(&mut self.remaining), self.pinned.clone());
        let reads = stream::iter(runs).map(move |run| read_run(pinned.clone(), run));
        let chunks = reads.buffered(CONCURRENT_CHUNKS).try_collect().await?;
        Ok(CopyBatch { chunks, is_last: self.remaining.is_empty() })
    }
}

/// Reads adjacent extents.
async fn read_run(
    pinned: Arc<PinnedTree>,
    run: Vec<FileExtent>,
) -> Result<(u64, Bytes), PinnedReadError> {
    let start = run[0].off;
    let mut bytes = vec![0; (run[run.len() - 1].end() - start) as usize];
    let parts = run.into_iter().map(|extent| ((extent.off - start) as usize, extent)).collect();
    pinned.read(parts, &mut bytes).await?;
    Ok((start, bytes.into()))
}

/// Removes the extents of one batch, and groups adjacent ones into runs of at most one chunk.
fn take_runs(remaining: &mut VecDeque<FileExtent>) -> Vec<Vec<FileExtent>> {
    let (mut runs, mut bytes) = (Vec::<Vec<FileExtent>>::new(), 0);
    for _ in 0..MAX_FETCH_EXTENTS {
        let Some(extent) = remaining.pop_front_if(|_| bytes < MAX_COPY_BATCH) else { break };
        let continues = |run: &Vec<FileExtent>| {
            run[run.len() - 1].end() == extent.off && extent.off - run[0].off < MAX_COPY_CHUNK
        };
        if !runs.last().is_some_and(continues) {
            runs.push(Vec::new());
        }
        let run = runs.last_mut().expect("a run was just added");
        let limit = run.first().unwrap_or(&extent).off + MAX_COPY_CHUNK;
        if extent.end() > limit {
            remaining.push_front(extent.clip(limit, u64::MAX));
        }
        let taken = extent.clip(0, limit);
        bytes += taken.len;
        run.push(taken);
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::ByteSource;

    fn extent(off: u64, len: u64, source: u64) -> FileExtent {
        FileExtent { off, len, source: ByteSource::Log(source) }
    }

    #[test]
    fn batches_and_chunks_are_bounded_and_skip_holes() {
        let large = extent(100, 2 * MAX_COPY_BATCH, 1_000);
        let mut remaining = VecDeque::from([extent(0, 10, 0), extent(90, 10, 500), large]);
        let runs = take_runs(&mut remaining);
        assert_eq!(runs[0], [extent(0, 10, 0)]);
        assert_eq!(runs[1], [extent(90, 10, 500), extent(100, MAX_COPY_CHUNK - 10, 1_000)]);
        assert_eq!(runs.len() as u64, 1 + MAX_COPY_BATCH / MAX_COPY_CHUNK);
        assert_eq!(remaining, [large.clip(90 + MAX_COPY_BATCH, u64::MAX)]);
    }
}
