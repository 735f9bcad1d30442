//! The files of a shard's values, and the store of overwritten chunks that readers still need.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::ErrorKind;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use faasm_wire::state::CHUNK;
use parking_lot::Mutex;

use super::write_back::WriteBackBuffer;
use crate::values::{ApplyFault, FileId, ShardFileSystem};

/// The most open files per shard.
const MAX_OPEN_FILES: usize = 16;
/// The most chunks retained for readers: 1 GiB.
const MAX_RETAINED_CHUNKS: u64 = (1 << 30) / CHUNK;

/// Overwritten chunks of all shards, in the slots of an unlinked file.
#[derive(Debug)]
pub struct ReplacedChunks {
    file: File,
    /// The free slots, and the number of slots in the file.
    slots: Mutex<(Vec<u64>, u64)>,
}

impl ReplacedChunks {
    pub fn new(dir: &Path) -> std::io::Result<Self> {
        let path = dir.join("replaced");
        let file =
            OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path)?;
        std::fs::remove_file(&path)?;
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
struct OpenFile {
    file: Arc<File>,
    /// Whether it was used since the last [`ShardFiles::close_idle`].
    used: bool,
}

#[derive(Debug)]
pub struct ShardFiles {
    dir: PathBuf,
    retained: Arc<ReplacedChunks>,
    open: Mutex<HashMap<FileId, OpenFile>>,
    write_back: Mutex<WriteBackBuffer>,
    /// Files to remove after the next checkpoint.
    pub obsolete: Vec<FileId>,
}

impl ShardFiles {
    pub fn new(dir: PathBuf, retained: Arc<ReplacedChunks>) -> Self {
        let (open, write_back) = (Mutex::default(), Mutex::default());
        Self { dir, retained, open, write_back, obsolete: Vec::new() }
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    fn path(&self, file: FileId) -> PathBuf {
        self.dir.join(file_name(file))
    }

    fn open_file(&self, file: FileId, create: bool) -> Result<Option<Arc<File>>, ApplyFault> {
        let mut open = self.open.lock();
        if let Some(open) = open.get_mut(&file) {
            open.used = true;
            return Ok(Some(Arc::clone(&open.file)));
        }
        let path = self.path(file);
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(create).truncate(false);
        let opened = options.open(&path).or_else(|error| {
            // The process may be out of descriptors, so close this shard's files and retry.
            if is_not_found(&error) {
                return Err(error);
            }
            open.clear();
            options.open(&path)
        });
        let opened = match opened {
            Ok(file) => Arc::new(file),
            Err(error) if is_not_found(&error) && !create => return Ok(None),
            Err(error) => return Err(file_fault("open", file, &error)),
        };
        if open.len() >= MAX_OPEN_FILES
            && let Some(first) = open.keys().next().copied()
        {
            open.remove(&first);
        }
        open.insert(file, OpenFile { file: Arc::clone(&opened), used: true });
        Ok(Some(opened))
    }

    /// Flushes a file and returns it, so that it can be read without the shard's lock. Returns
    /// `None` if it does not exist or cannot be flushed.
    pub fn reader(&self, file: FileId) -> Result<Option<Arc<File>>, ApplyFault> {
        match self.flush_one(file) {
            // The file alone is stale, so it must be read through the write-back buffer.
            Err(ApplyFault::Full) => Ok(None),
            flushed => flushed.and_then(|()| self.open_file(file, false)),
        }
    }

    /// Flushes the write-back buffer. Data that cannot be written stays in the buffer.
    pub fn flush(&self) -> Result<(), ApplyFault> {
        let mut write_back = self.write_back.lock();
        let put = |file, off, bytes: &[u8]| self.write_through(file, off, bytes);
        write_back.files().into_iter().try_for_each(|file| write_back.flush(file, &put))
    }

    fn flush_one(&self, file: FileId) -> Result<(), ApplyFault> {
        self.write_back.lock().flush(file, &|file, off, bytes| self.write_through(file, off, bytes))
    }

    fn write_through(&self, file: FileId, off: u64, bytes: &[u8]) -> Result<(), ApplyFault> {
        let Some(open) = self.open_file(file, true)? else { return Ok(()) };
        open.write_all_at(bytes, off).map_err(|error| file_fault("write", file, &error))
    }

    /// Closes the files that were unused since the last call.
    pub fn close_idle(&self) {
        self.open.lock().retain(|_, open| std::mem::take(&mut open.used));
    }

    pub fn retained(&self) -> &Arc<ReplacedChunks> {
        &self.retained
    }

    /// Closes obsolete files, discards their buffered writes, and returns their paths.
    pub fn close(&self, files: &[FileId]) -> Vec<PathBuf> {
        let (mut write_back, mut open) = (self.write_back.lock(), self.open.lock());
        let close = |file: &FileId| {
            write_back.discard(*file);
            open.remove(file);
            self.path(*file)
        };
        files.iter().map(close).collect()
    }

    pub fn remove(&self, files: &[FileId]) {
        // The next start removes any leftovers.
        self.close(files).iter().for_each(|path| drop(std::fs::remove_file(path)));
    }

    /// Discards buffered writes and scheduled removals.
    pub fn discard_pending(&mut self) {
        self.write_back.lock().clear();
        self.obsolete.clear();
    }

    /// Removes all files, including checkpoints.
    pub fn wipe(&mut self) -> std::io::Result<()> {
        self.open.lock().clear();
        self.discard_pending();
        match std::fs::remove_dir_all(&self.dir) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        std::fs::create_dir_all(&self.dir)
    }

    pub fn list(&self) -> std::io::Result<Vec<FileId>> {
        let entries = std::fs::read_dir(&self.dir)?;
        let names = entries.filter_map(|entry| parse_file_name(entry.ok()?.file_name().to_str()?));
        Ok(names.collect())
    }
}

/// Fills `into` from a file. A missing file, or a range past its end, reads as zeros.
pub fn read_at(file: Option<&File>, off: u64, into: &mut [u8]) -> std::io::Result<()> {
    let mut done = 0;
    while let Some(file) = file {
        let Some(rest) = into.get_mut(done..).filter(|rest| !rest.is_empty()) else { break };
        match file.read_at(rest, off + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    into[done..].fill(0);
    Ok(())
}

impl ShardFileSystem for ShardFiles {
    fn read(&self, file: FileId, off: u64, into: &mut [u8]) -> Result<(), ApplyFault> {
        let mut write_back = self.write_back.lock();
        let covered = write_back.covers(file, off, into.len());
        if !covered {
            let open = self.open_file(file, false)?;
            read_at(open.as_deref(), off, into)
                .map_err(|error| file_fault("read", file, &error))?;
        }
        write_back.overlay(file, off, into);
        if covered || !matches!(file, FileId::Value(_)) {
            return Ok(());
        }
        let put = |file, off, bytes: &[u8]| self.write_through(file, off, bytes);
        match write_back.cache_read(file, (off, into), &put) {
            // Caching is optional.
            Err(ApplyFault::Full) => Ok(()),
            result => result,
        }
    }

    fn write(&self, file: FileId, off: u64, bytes: &[u8]) -> Result<(), ApplyFault> {
        let put = |file, off, bytes: &[u8]| self.write_through(file, off, bytes);
        self.write_back.lock().write(file, (off, bytes), &put)
    }

    fn truncate(&self, file: FileId, len: u64) -> Result<(), ApplyFault> {
        self.flush_one(file)?;
        let Some(open) = self.open_file(file, false)? else { return Ok(()) };
        let current_len = open.metadata().map_err(|error| file_fault("stat", file, &error))?.len();
        if current_len <= len {
            return Ok(());
        }
        open.set_len(len).map_err(|error| file_fault("truncate", file, &error))
    }

    fn hard_link(&mut self, file: FileId, name: FileId) -> Result<bool, ApplyFault> {
        self.flush_one(file)?;
        // A file with this name may be left over from before a restart.
        self.remove(&[name]);
        match std::fs::hard_link(self.path(file), self.path(name)) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::StorageFull => Err(ApplyFault::Full),
            // The file system may not support hard links.
            Err(error) => {
                tracing::debug!(%error, "failed to link a staging file; copying its data instead");
                Ok(false)
            }
        }
    }

    fn is_same_file(&self, one: FileId, other: FileId) -> bool {
        let inode = |file| std::fs::metadata(self.path(file)).map(|found| found.ino()).ok();
        inode(one).is_some() && inode(one) == inode(other)
    }

    fn schedule_removal(&mut self, file: FileId) {
        self.obsolete.push(file);
    }

    fn retain_chunk(&self, bytes: &[u8]) -> Option<u64> {
        self.retained.put(bytes)
    }
}

fn is_not_found(error: &std::io::Error) -> bool {
    error.kind() == ErrorKind::NotFound
}

fn file_name(file: FileId) -> String {
    match file {
        FileId::Value(seq) => format!("v{seq:016x}"),
        FileId::Bounds(seq) => format!("b{seq:016x}"),
        FileId::Stage(seq) => format!("s{seq:016x}"),
        FileId::Packed(seq) => format!("p{seq:016x}"),
        FileId::Rows(seq) => format!("r{seq:016x}"),
    }
}

fn parse_file_name(name: &str) -> Option<FileId> {
    let kind = name.chars().next()?;
    let seq = u64::from_str_radix(name.get(1..)?, 16).ok()?;
    match kind {
        'v' => Some(FileId::Value(seq)),
        'b' => Some(FileId::Bounds(seq)),
        's' => Some(FileId::Stage(seq)),
        'p' => Some(FileId::Packed(seq)),
        'r' => Some(FileId::Rows(seq)),
        _ => None,
    }
}

fn file_fault(operation: &str, file: FileId, error: &std::io::Error) -> ApplyFault {
    io_fault(&format!("failed to {operation} file {}", file_name(file)), error)
}

/// Classifies an I/O error, and prefixes its message with `context`.
pub fn io_fault(context: &str, error: &std::io::Error) -> ApplyFault {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => ApplyFault::Full,
        _ => ApplyFault::Io(format!("{context}: {error}")),
    }
}
