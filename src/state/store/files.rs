//! The files of a shard's values, and the store of overwritten chunks that readers still need.

use std::io;
use std::sync::Arc;

use faasm_wire::state::CHUNK;
use faasm_wire::state::shards::ShardId;
use parking_lot::Mutex;
use rustix::io::Errno;

use super::disk::{DiskFile, DiskPath, OpenFile, OpenMode, is_not_found, read_available};
use super::error::{io_fault, read_fault};
use super::held_chunks::HeldChunks;
use super::log::hashes::PendingHashes;
use super::open_files::OpenValueFiles;
use super::write_back::WriteBackBuffer;
use crate::values::{ApplyFault, FileId, LoggedHash, ShardFileSystem};

/// The most chunks retained for readers: 1 GiB.
const MAX_RETAINED_CHUNKS: u64 = (1 << 30) / CHUNK;

/// Overwritten chunks of all shards, in the slots of an unlinked file.
#[derive(Debug)]
pub struct ReplacedChunks {
    file: DiskFile,
    /// The free slots, and the number of slots in the file.
    slots: Mutex<(Vec<u64>, u64)>,
}

impl ReplacedChunks {
    pub fn new(dir: &DiskPath) -> io::Result<Self> {
        let path = dir.join("replaced");
        let file = path.write(&[])?;
        path.remove_file()?;
        Ok(Self { file, slots: Mutex::new((Vec::new(), 0)) })
    }

    fn put(&self, bytes: &[u8]) -> Option<u64> {
        let slot = {
            let mut slots = self.slots.lock();
            match slots.0.pop() {
                Some(slot) => slot,
                None if slots.1 < MAX_RETAINED_CHUNKS => {
                    slots.1 += 1;
                    slots.1 - 1
                }
                None => return None,
            }
        };
        if self.file.write_all_at(bytes, slot * CHUNK).is_err() {
            self.free(&mut vec![slot]);
            return None;
        }
        Some(slot)
    }

    pub fn read(&self, slot: u64, into: &mut [u8]) -> Result<(), ApplyFault> {
        self.file
            .read_exact_at(into, slot * CHUNK)
            .map_err(|error| io_fault("failed to read a retained chunk", &error))
    }

    /// Frees the slots, and drains the vector.
    pub fn free(&self, slots: &mut Vec<u64>) {
        if slots.is_empty() {
            return;
        }
        let mut all = self.slots.lock();
        all.0.append(slots);
        if all.0.len() as u64 == all.1 {
            *all = (Vec::new(), 0);
            // If this fails, the space is released the next time that all slots are free.
            let _ = self.file.set_len(0);
        }
    }
}

#[derive(Debug)]
pub struct ShardFiles {
    shard: ShardId,
    dir: DiskPath,
    retained: Arc<ReplacedChunks>,
    open: Arc<OpenValueFiles>,
    hashes: Arc<PendingHashes>,
    held: Mutex<HeldChunks>,
    write_back: Mutex<WriteBackBuffer>,
    /// Files to remove after the next checkpoint.
    pub obsolete: Vec<FileId>,
}

impl ShardFiles {
    pub fn new(
        shard: ShardId,
        dir: DiskPath,
        retained: Arc<ReplacedChunks>,
        open: Arc<OpenValueFiles>,
        hashes: Arc<PendingHashes>,
    ) -> Self {
        Self {
            shard,
            dir,
            retained,
            open,
            hashes,
            held: Mutex::default(),
            write_back: Mutex::default(),
            obsolete: Vec::new(),
        }
    }

    pub fn dir(&self) -> &DiskPath {
        &self.dir
    }

    fn path(&self, file: FileId) -> DiskPath {
        self.dir.join(file_name(file))
    }

    /// Opens a file for reading and writing. Returns `None` if it does not exist and `create` is
    /// not set.
    fn open_file(&self, file: FileId, create: bool) -> Result<Option<DiskFile>, ApplyFault> {
        let open =
            || self.path(file).open(if create { OpenMode::Create } else { OpenMode::ReadWrite });
        match self.open.get_or_open(self.shard, file, open) {
            Ok(file) => Ok(Some(file)),
            // A directory that was renamed or unmounted says nothing about its files.
            Err(error) if is_not_found(&error) && !create && self.dir.is_dir() => Ok(None),
            Err(error) => Err(io_fault(&self.failed_to("open", file), &error)),
        }
    }

    /// Like [`Self::open_file`], but also succeeds for a file that cannot be written.
    fn open_for_reading(&self, file: FileId) -> Result<Option<DiskFile>, ApplyFault> {
        self.open_file(file, false)
            .or_else(|fault| self.path(file).open(OpenMode::Read).map(Some).map_err(|_| fault))
    }

    fn failed_to(&self, operation: &str, file: FileId) -> String {
        format!("failed to {operation} {}", self.path(file))
    }

    /// Flushes a file and returns it, so that it can be read without the shard's lock. Returns
    /// `None` if it does not exist or cannot be flushed.
    pub fn reader(&self, file: FileId) -> Result<Option<DiskFile>, ApplyFault> {
        match self.flush_one(file) {
            Ok(()) => self.open_for_reading(file),
            // The file alone is stale, so it must be read through the write-back buffer.
            Err(_) => Ok(None),
        }
    }

    /// The number of chunks that wait for their hashes to be logged, or to be released since.
    pub fn held_chunks(&self) -> usize {
        self.held.lock().count()
    }

    /// Writes the held chunks whose hashes are durable.
    pub fn release_held(&self) -> Result<(), ApplyFault> {
        let write = |file, off, bytes: &[u8]| self.write_buffered(file, off, bytes);
        self.held.lock().release(self.hashes.durable(), write)
    }

    fn write_buffered(&self, file: FileId, off: u64, bytes: &[u8]) -> Result<(), ApplyFault> {
        let mut write_back = self.write_back.lock();
        if !write_back.contains(file) {
            // Take the inode now, while admission control knows that there is one. If that fails,
            // the flush tries again and reports the error.
            let _retried = self.open_file(file, true);
        }
        let put = |file, off, bytes: &[u8]| self.write_through(file, off, bytes);
        write_back.write(file, (off, bytes), &put)
    }

    /// Makes the next reads of a file use the disk, and whichever file has its name now.
    pub fn uncache(&self, file: FileId) -> Result<(), ApplyFault> {
        self.uncache_range(file, 0, 0)
    }

    /// Like [`Self::uncache`], but leaves the rest of the file in the page cache.
    pub fn uncache_range(&self, file: FileId, off: u64, len: u64) -> Result<(), ApplyFault> {
        self.flush_one(file)?;
        self.open.close(self.shard, file);
        if let Some(open) = self.open_for_reading(file)? {
            // The kernel evicts only whole pages.
            let start = off / CHUNK * CHUNK;
            open.evict(start, (off + len).next_multiple_of(CHUNK) - start);
        }
        Ok(())
    }

    /// Writes everything to the files. The caller must have committed the pending hashes. Data that
    /// cannot be written stays in memory.
    pub fn flush(&self) -> Result<(), ApplyFault> {
        self.release_held()?;
        assert_eq!(self.held_chunks(), 0, "flushed before the pending hashes were committed");
        let mut write_back = self.write_back.lock();
        let put = |file, off, bytes: &[u8]| self.write_through(file, off, bytes);
        write_back.files().into_iter().try_for_each(|file| write_back.flush(file, &put))
    }

    fn flush_one(&self, file: FileId) -> Result<(), ApplyFault> {
        self.write_back.lock().flush(file, &|file, off, bytes| self.write_through(file, off, bytes))
    }

    fn write_through(&self, file: FileId, off: u64, bytes: &[u8]) -> Result<(), ApplyFault> {
        let Some(open) = self.open_file(file, true)? else { return Ok(()) };
        let written = open.write_all_at(bytes, off);
        written.map_err(|error| io_fault(&self.failed_to("write", file), &error))
    }

    pub fn retained(&self) -> &Arc<ReplacedChunks> {
        &self.retained
    }

    /// Closes obsolete files, discards their buffered writes, and returns their paths.
    pub fn close(&self, files: &[FileId]) -> Vec<DiskPath> {
        let mut held = self.held.lock();
        let mut write_back = self.write_back.lock();
        let close = |file: &FileId| {
            held.discard(*file, 0);
            write_back.discard(*file);
            self.open.close(self.shard, *file);
            self.path(*file)
        };
        files.iter().map(close).collect()
    }

    pub fn remove(&self, files: &[FileId]) {
        // The next start removes any leftovers.
        self.close(files).iter().for_each(|path| drop(path.remove_file()));
    }

    /// Closes all files, and discards buffered writes and scheduled removals.
    pub fn discard_pending(&mut self) {
        self.open.close_shard(self.shard);
        *self.held.lock() = HeldChunks::default();
        self.write_back.lock().clear();
        self.obsolete.clear();
    }
}

/// The files in a shard's directory, without its checkpoints.
pub fn list_files(dir: &DiskPath) -> io::Result<Vec<FileId>> {
    Ok(dir.list()?.iter().filter_map(|name| parse_file_name(name)).collect())
}

/// Fills `into` from a file. A missing file, or a range past its end, reads as zeros.
pub fn read_at(file: Option<&dyn OpenFile>, off: u64, into: &mut [u8]) -> io::Result<()> {
    let done = file.map_or(Ok(0), |file| read_available(file, off, into))?;
    into[done..].fill(0);
    Ok(())
}

impl ShardFiles {
    /// Reads a file as if no chunks were held.
    fn read_buffered(&self, file: FileId, off: u64, into: &mut [u8]) -> Result<(), ApplyFault> {
        let mut write_back = self.write_back.lock();
        let covered = write_back.covers(file, off, into.len());
        if !covered {
            let open = self.open_for_reading(file)?;
            read_at(open.as_deref(), off, into)
                .map_err(|error| read_fault(&self.failed_to("read", file), &error))?;
        }
        write_back.overlay(file, off, into);
        if covered || !matches!(file, FileId::Value(_)) {
            return Ok(());
        }
        let put = |file, off, bytes: &[u8]| self.write_through(file, off, bytes);
        // Caching is optional, and data that it fails to evict stays buffered.
        let _optional = write_back.cache_read(file, (off, into), &put);
        Ok(())
    }
}

impl ShardFileSystem for ShardFiles {
    fn read(&self, file: FileId, off: u64, into: &mut [u8]) -> Result<(), ApplyFault> {
        let held = self.held.lock();
        if !held.covers(file, off, into.len()) {
            self.read_buffered(file, off, into)?;
        }
        held.overlay(file, off, into);
        Ok(())
    }

    fn write(&self, file: FileId, off: u64, bytes: &[u8]) -> Result<(), ApplyFault> {
        let mut held = self.held.lock();
        if held.count() == 0 {
            return self.write_buffered(file, off, bytes);
        }
        let mut others = held.absorb(file, off, bytes).into_iter();
        others.try_for_each(|range| {
            self.write_buffered(file, off + range.start as u64, &bytes[range])
        })
    }

    fn write_hashed(&self, file: FileId, hash: LoggedHash, chunk: &[u8]) -> Result<(), ApplyFault> {
        self.held.lock().hold(file, hash.chunk, chunk, self.hashes.add(self.shard, hash));
        Ok(())
    }

    fn truncate(&self, file: FileId, len: u64) -> Result<(), ApplyFault> {
        self.held.lock().discard(file, len);
        self.flush_one(file)?;
        let Some(open) = self.open_file(file, false)? else { return Ok(()) };
        let failed = |error| io_fault(&self.failed_to("truncate", file), &error);
        if open.size().map_err(failed)? <= len {
            return Ok(());
        }
        open.set_len(len).map_err(failed)
    }

    fn hard_link(&mut self, file: FileId, name: FileId) -> Result<bool, ApplyFault> {
        self.flush_one(file)?;
        // A file with this name may be left over from before a restart.
        self.remove(&[name]);
        match self.path(file).hard_link(&self.path(name)) {
            Ok(()) => Ok(true),
            // A staging file that is missing is damage, which the copy finds.
            Err(error) if is_not_found(&error) || lacks_hard_links(&error) => {
                tracing::debug!(%error, "failed to link a staging file; copying its data instead");
                Ok(false)
            }
            Err(error) => Err(io_fault(&self.failed_to("link", file), &error)),
        }
    }

    fn is_missing(&self, file: FileId) -> bool {
        let is_buffered = self.write_back.lock().contains(file);
        !is_buffered && matches!(self.open_file(file, false), Ok(None))
    }

    fn is_same_file(&self, one: FileId, other: FileId) -> bool {
        is_same_inode(&self.path(one), &self.path(other))
    }

    fn schedule_removal(&mut self, file: FileId) {
        self.obsolete.push(file);
    }

    fn retain_chunk(&self, bytes: &[u8]) -> Option<u64> {
        self.retained.put(bytes)
    }
}

fn lacks_hard_links(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(
            Errno::PERM
                | Errno::ACCESS
                | Errno::OPNOTSUPP
                | Errno::NOSYS
                | Errno::XDEV
                | Errno::MLINK
        )
    )
}

pub fn is_same_inode(one: &DiskPath, other: &DiskPath) -> bool {
    let inode = |path: &DiskPath| path.status().map(|found| found.inode).ok();
    inode(one).is_some_and(|found| inode(other) == Some(found))
}

pub fn file_name(file: FileId) -> String {
    match file {
        FileId::Value(seq) => format!("v{seq:016x}"),
        FileId::Bounds(seq) => format!("b{seq:016x}"),
        FileId::Stage(seq) => format!("s{seq:016x}"),
        FileId::Packed(seq) => format!("p{seq:016x}"),
        FileId::StagedHashes(seq) => format!("h{seq:016x}"),
        FileId::Rows(seq) => format!("r{seq:016x}"),
    }
}

pub fn parse_file_name(name: &str) -> Option<FileId> {
    let kind = name.chars().next()?;
    let seq = u64::from_str_radix(name.get(1..)?, 16).ok()?;
    match kind {
        'v' => Some(FileId::Value(seq)),
        'b' => Some(FileId::Bounds(seq)),
        's' => Some(FileId::Stage(seq)),
        'p' => Some(FileId::Packed(seq)),
        'h' => Some(FileId::StagedHashes(seq)),
        'r' => Some(FileId::Rows(seq)),
        _ => None,
    }
}
