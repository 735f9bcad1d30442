//! Reads a whole tree for a backup, while writers continue.
//!
//! The names are those of one position of the log. Overwritten data is deleted within seconds, so
//! the content at that position may be gone by the time a file is read. A copy then moves on to the
//! file's current version and transfers only what differs, like the pre-copy phase of a live
//! migration. Stored data is immutable, so two ranges with the same source have the same bytes.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};

use super::change::{Inode, ROOT};
use super::error::FileError;
use super::extents::{FileExtent, FileExtents};
use super::mount::TreeMount;
use super::put::MAX_INLINE_FILE;
use super::read::MAX_FETCH_EXTENTS;
use super::tree::{EntryKind, FileTree};
use super::{CachedFile, FileKind, FileMetadata};

/// The most bytes in one chunk of a [`CopyBatch`].
pub const MAX_COPY_CHUNK: u64 = 1 << 20;
/// The bytes that are read before any is handed on, so that the speed of the receiver does not
/// matter for a file of up to this size.
pub const MAX_COPY_BATCH: u64 = 32 << 20;
const CONCURRENT_CHUNKS: usize = 8;
/// A copy gives up after this many consecutive batches whose data was deleted.
const MAX_FAILED_BATCHES: u32 = 20;
/// It also gives up when it has transferred this many times the size of the file.
const MAX_TRANSFER_FACTOR: u64 = 10;

/// The entries of a tree at one instant, in breadth-first order.
pub struct TreeExport {
    mount: Arc<TreeMount>,
    tree: Arc<FileTree>,
    log: u64,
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
    /// Includes every change that was committed before the call.
    pub async fn open(mount: Arc<TreeMount>) -> Result<Self, FileError> {
        mount.refresh().await?;
        let (tree, log) = mount.current_tree();
        Ok(Self { mount, tree, log, directories: VecDeque::from([ROOT]), position: 0 })
    }

    pub fn root(&self) -> Result<FileMetadata, FileError> {
        self.tree.metadata(ROOT)
    }

    pub fn next_entry(&mut self) -> Result<Option<ExportedEntry>, FileError> {
        while let Some(&parent) = self.directories.front() {
            let Some((position, name, inode)) =
                self.tree.directory(parent)?.after(self.position).next()
            else {
                self.directories.pop_front();
                self.position = 0;
                continue;
            };
            self.position = position;
            let mut target = None;
            match &self.tree.entry(inode)?.kind {
                EntryKind::Directory(_) => self.directories.push_back(inode),
                EntryKind::Link(to) => target = Some(to.clone()),
                EntryKind::File(_) => {}
            }
            let (name, metadata) = (name.clone(), self.tree.metadata(inode)?);
            return Ok(Some(ExportedEntry { parent, name, metadata, target }));
        }
        Ok(None)
    }

    /// Prepares to read a regular file.
    pub fn copy(&self, entry: &ExportedEntry) -> Result<FileCopy, FileError> {
        let mut copy = FileCopy {
            mount: self.mount.clone(),
            entry: entry.clone(),
            log: self.log,
            remaining: self.tree.extents(entry.metadata.inode)?.iter().collect(),
            copied: FileExtents::default(),
            transferred: 0,
            open: None,
        };
        copy.keep_open();
        Ok(copy)
    }
}

impl TreeMount {
    fn current_tree(&self) -> (Arc<FileTree>, u64) {
        let state = self.state.lock();
        (state.replay.tree.clone(), state.replay.log())
    }
}

/// Produces the steps that turn an empty file into one version of a file.
pub struct FileCopy {
    mount: Arc<TreeMount>,
    /// Its metadata is that of the version that is being read.
    entry: ExportedEntry,
    log: u64,
    remaining: VecDeque<FileExtent>,
    /// The sources of the data that the receiver has.
    copied: FileExtents,
    transferred: u64,
    /// Keeps the file from being reclaimed if it is deleted or replaced.
    open: Option<Arc<CachedFile>>,
}

#[derive(Debug)]
pub struct CopyBatch {
    /// The receiver must first discard its data from this offset on.
    pub truncate: Option<u64>,
    /// Data with its offsets.
    pub chunks: Vec<(u64, Bytes)>,
    /// Set in the last batch, to the metadata of the version that the receiver now has.
    pub complete: Option<FileMetadata>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FileCopyError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error(
        "it is overwritten faster than it can be read; pause its writers, or write the backup to \
         a faster destination"
    )]
    TooBusy,
}

impl FileCopy {
    /// Returns `None` if the file has been deleted and its data is gone.
    pub async fn next_batch(&mut self) -> Result<Option<CopyBatch>, FileCopyError> {
        let mut truncate = None;
        for _ in 0..MAX_FAILED_BATCHES {
            let runs = take_runs(&mut self.remaining);
            let extents: Vec<FileExtent> = runs.iter().flatten().copied().collect();
            let (mount, log) = (self.mount.clone(), self.log);
            let reads = stream::iter(runs).map(move |run| read_run(mount.clone(), run, log));
            let chunks: Vec<_> = reads.buffered(CONCURRENT_CHUNKS).try_collect().await?;
            if let Some(chunks) = chunks.into_iter().collect() {
                for extent in extents {
                    self.transferred += extent.len;
                    self.copied.write(extent, |_| {});
                }
                let complete = self.remaining.is_empty().then_some(self.entry.metadata);
                return Ok(Some(CopyBatch { truncate, chunks, complete }));
            }
            if self.transferred / MAX_TRANSFER_FACTOR > self.entry.metadata.size.max(MAX_COPY_BATCH)
            {
                break;
            }
            self.mount.refresh().await?;
            let Some(current) = self.switch_to_current()? else { return Ok(None) };
            if let Some(at) = first_stale_offset(&self.copied, &current) {
                self.copied.resize(at, |_| {});
                truncate = Some(at);
            }
            self.remaining = missing_extents(&self.copied, &current);
        }
        Err(FileCopyError::TooBusy)
    }

    /// Looks up the file again or, if it was reclaimed, the file that has replaced it.
    fn switch_to_current(&mut self) -> Result<Option<FileExtents>, FileError> {
        let (tree, log) = self.mount.current_tree();
        let ExportedEntry { parent, name, metadata, .. } = &self.entry;
        let found = tree.metadata(metadata.inode);
        let found = found.or_else(|_| tree.metadata(tree.child(*parent, name)?));
        let Some(found) = found.ok().filter(|found| found.kind == FileKind::File) else {
            return Ok(None);
        };
        (self.entry.metadata, self.log) = (found, log);
        self.keep_open();
        tree.extents(found.inode).cloned().map(Some)
    }

    fn keep_open(&mut self) {
        if self.entry.metadata.size > MAX_INLINE_FILE as u64 {
            // If the file is gone already, the next read notices.
            self.open = self.mount.open_file(self.entry.metadata.inode).ok();
        }
    }
}

/// Reads adjacent extents. Returns `None` if some of their data has been deleted.
async fn read_run(
    mount: Arc<TreeMount>,
    run: Vec<FileExtent>,
    log: u64,
) -> Result<Option<(u64, Bytes)>, FileError> {
    let start = run[0].off;
    let mut bytes = vec![0; (run[run.len() - 1].end() - start) as usize];
    let parts = run.into_iter().map(|extent| ((extent.off - start) as usize, extent)).collect();
    Ok(mount.gather(parts, log, &mut bytes).await?.then(|| (start, bytes.into())))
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

/// The first offset at which `copied` has data and `target` has none.
fn first_stale_offset(copied: &FileExtents, target: &FileExtents) -> Option<u64> {
    copied.iter().find_map(|extent| {
        let mut covered = extent.off;
        for part in target.within(extent.off, extent.end()) {
            if part.off > covered {
                break;
            }
            covered = part.end();
        }
        (covered < extent.end()).then_some(covered)
    })
}

/// The parts of `target` that `copied` lacks, or has from another source.
fn missing_extents(copied: &FileExtents, target: &FileExtents) -> VecDeque<FileExtent> {
    let mut missing = VecDeque::new();
    for extent in target.iter() {
        let mut at = extent.off;
        for part in copied.within(extent.off, extent.end()) {
            if part == extent.clip(part.off, part.end()) {
                missing.extend((at < part.off).then(|| extent.clip(at, part.off)));
                at = part.end();
            }
        }
        missing.extend((at < extent.end()).then(|| extent.clip(at, u64::MAX)));
    }
    missing
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};

    use super::*;
    use crate::files::change::ByteSource;

    fn extent(off: u64, len: u64, source: u64) -> FileExtent {
        FileExtent { off, len, source: ByteSource::Log(source) }
    }

    fn sources(file: &FileExtents) -> Vec<(u64, ByteSource)> {
        let bytes = |it: FileExtent| (0..it.len).map(move |at| (it.off + at, it.source.skip(at)));
        file.iter().flat_map(bytes).collect()
    }

    #[test]
    fn a_partial_copy_converges_to_the_current_version() {
        for seed in 0..200 {
            crate::harness::announce_seed(seed);
            let mut random = StdRng::seed_from_u64(seed);
            let (mut file, mut copied) = (FileExtents::default(), FileExtents::default());
            for round in 0..20 {
                for write in 0..3 {
                    let (off, len) = (random.random_range(0..80), random.random_range(1..20));
                    match random.random_bool(0.2) {
                        true => file.resize(off, |_| {}),
                        false => file.write(extent(off, len, (round * 3 + write) * 100), |_| {}),
                    }
                }
                if let Some(at) = first_stale_offset(&copied, &file) {
                    copied.resize(at, |_| {});
                }
                let missing = missing_extents(&copied, &file);
                let count = if round == 19 { missing.len() } else { random.random_range(0..4) };
                missing.into_iter().take(count).for_each(|part| copied.write(part, |_| {}));
            }
            assert_eq!(sources(&copied), sources(&file), "seed {seed}");
            assert!(missing_extents(&copied, &file).is_empty(), "seed {seed}");
        }
    }

    #[test]
    fn only_overwritten_ranges_are_copied_again() {
        let mut file = FileExtents::default();
        file.write(extent(0, 1_000, 0), |_| {});
        let copied = file.clone();
        file.write(extent(500, 10, 5_000), |_| {});
        assert_eq!(first_stale_offset(&copied, &file), None);
        assert_eq!(missing_extents(&copied, &file), [extent(500, 10, 5_000)]);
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
