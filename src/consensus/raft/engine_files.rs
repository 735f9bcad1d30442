//! The file system layer under the Raft log's engine.
//!
//! When raft-engine opens a log, it truncates the newest file at the first record that it cannot
//! read, and creates the files that it misses. This layer either keeps those changes from reaching
//! the disk, or saves the bytes before they are cut off.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use raft_engine::env::{DefaultFileSystem, FileSystem, Handle, Permission, WriteExt};

use super::engine_header::UnalignedLogReader;
use crate::membership::identity::replace_atomically;

/// The directory beside the log that holds the tails that were cut off.
pub const TAILS_DIR: &str = "tails";

type DefaultHandle = <DefaultFileSystem as FileSystem>::Handle;
type DefaultStream = <DefaultFileSystem as FileSystem>::Writer;
type LogReader = UnalignedLogReader<DefaultStream>;

/// Saves a tail that is not all zeros in [`TAILS_DIR`] before it truncates the file.
pub struct TailSavingFiles;

pub struct TailSavingFile {
    inner: Arc<DefaultHandle>,
    path: PathBuf,
    permission: Permission,
}

impl Handle for TailSavingFile {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        require_writable(self.permission)?;
        save_tail(&self.path, offset)?;
        self.inner.truncate(offset)
    }

    fn file_size(&self) -> io::Result<usize> {
        self.inner.file_size()
    }

    fn sync(&self) -> io::Result<()> {
        unless_panicking(self.inner.sync())
    }
}

/// Hides the failure of a sync from an engine that is being dropped during a panic. It closes two files,
/// and panics for each that it cannot sync, and a second panic would abort the process.
pub fn unless_panicking(synced: io::Result<()>) -> io::Result<()> {
    if std::thread::panicking() { Ok(()) } else { synced }
}

impl FileSystem for TailSavingFiles {
    type Handle = TailSavingFile;
    type Reader = LogReader;
    type Writer = DefaultStream;

    fn create<P: AsRef<Path>>(&self, path: P) -> io::Result<TailSavingFile> {
        let inner = Arc::new(DefaultFileSystem.create(&path)?);
        let path = path.as_ref().to_owned();
        Ok(TailSavingFile { inner, path, permission: Permission::ReadWrite })
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<TailSavingFile> {
        let inner = Arc::new(DefaultFileSystem.open(&path, permission)?);
        Ok(TailSavingFile { inner, path: path.as_ref().to_owned(), permission })
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> io::Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> io::Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<TailSavingFile>) -> io::Result<LogReader> {
        DefaultFileSystem.new_reader(handle.inner.clone()).map(LogReader::new)
    }

    fn new_writer(&self, handle: Arc<TailSavingFile>) -> io::Result<DefaultStream> {
        DefaultFileSystem.new_writer(handle.inner.clone())
    }
}

/// Durably copies the end of a log file, without the zeros that the engine has preallocated.
fn save_tail(path: &Path, offset: usize) -> io::Result<()> {
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(offset as u64))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;
    let Some(last) = tail.iter().rposition(|byte| *byte != 0) else { return Ok(()) };
    tail.truncate(last + 1);
    let raft_dir = path.ancestors().nth(2).expect("a log file is two levels below `raft`");
    let dir = raft_dir.join(TAILS_DIR);
    fs::create_dir_all(&dir)?;
    File::open(raft_dir)?.sync_all()?;
    // With the hash in the name, a later tail at the same offset does not replace this one.
    let name = path.file_name().expect("a log file has a name").display();
    let saved = dir.join(format!("{name}-{offset}-{:.16}", blake3::hash(&tail).to_hex().as_str()));
    replace_atomically(&dir, &saved, &tail)?;
    tracing::warn!(
        saved = %saved.display(),
        bytes = tail.len(),
        "discarding an incomplete write at the end of the Raft log"
    );
    Ok(())
}

/// The engine also tries to truncate a corrupt file that is not the newest. This is the error that
/// `ftruncate` returns for it.
fn require_writable(permission: Permission) -> io::Result<()> {
    match permission {
        Permission::ReadWrite => Ok(()),
        Permission::ReadOnly => {
            Err(io::Error::new(ErrorKind::InvalidInput, "a file other than the newest is damaged"))
        }
    }
}

/// Reads the files on disk, and discards every change to them.
pub struct ReadOnlyFiles;

pub struct ReadOnlyFile {
    /// `None` for a file that the engine believes to have created.
    inner: Option<Arc<DefaultHandle>>,
    /// The size that the file would have after its truncation.
    size: AtomicUsize,
    permission: Permission,
}

impl Handle for ReadOnlyFile {
    fn truncate(&self, offset: usize) -> io::Result<()> {
        require_writable(self.permission)?;
        self.size.store(offset, Ordering::Relaxed);
        Ok(())
    }

    fn file_size(&self) -> io::Result<usize> {
        Ok(self.size.load(Ordering::Relaxed))
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl FileSystem for ReadOnlyFiles {
    type Handle = ReadOnlyFile;
    type Reader = LogReader;
    type Writer = DiscardingWriter;

    fn create<P: AsRef<Path>>(&self, _: P) -> io::Result<ReadOnlyFile> {
        let size = AtomicUsize::new(0);
        Ok(ReadOnlyFile { inner: None, size, permission: Permission::ReadWrite })
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> io::Result<ReadOnlyFile> {
        let inner = DefaultFileSystem.open(path, Permission::ReadOnly)?;
        let size = AtomicUsize::new(inner.file_size()?);
        Ok(ReadOnlyFile { inner: Some(Arc::new(inner)), size, permission })
    }

    fn delete<P: AsRef<Path>>(&self, _: P) -> io::Result<()> {
        Ok(())
    }

    fn rename<P: AsRef<Path>>(&self, _: P, _: P) -> io::Result<()> {
        Ok(())
    }

    fn new_reader(&self, handle: Arc<ReadOnlyFile>) -> io::Result<LogReader> {
        let inner = handle.inner.clone().ok_or(ErrorKind::NotFound)?;
        DefaultFileSystem.new_reader(inner).map(LogReader::new)
    }

    fn new_writer(&self, _: Arc<ReadOnlyFile>) -> io::Result<DiscardingWriter> {
        Ok(DiscardingWriter)
    }
}

pub struct DiscardingWriter;

impl Write for DiscardingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for DiscardingWriter {
    fn seek(&mut self, _: SeekFrom) -> io::Result<u64> {
        Ok(0)
    }
}

impl WriteExt for DiscardingWriter {
    fn truncate(&mut self, _: usize) -> io::Result<()> {
        Ok(())
    }

    fn allocate(&mut self, _: usize, _: usize) -> io::Result<()> {
        Ok(())
    }
}
