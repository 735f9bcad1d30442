//! The store's interface to its disk. A node uses the [`OsFileSystem`], and the simulation one that
//! fails, loses unsynced writes and corrupts data.

use std::fmt::Debug;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Advice, FallocateFlags};
use rustix::io::Errno;

/// The unit in which a disk fails to read.
pub const BLOCK_BYTES: usize = 4_096;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Also opens a directory.
    Read,
    ReadWrite,
    /// Like `ReadWrite`, but creates the file if it does not exist.
    Create,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileStatus {
    pub is_dir: bool,
    pub len: u64,
    pub inode: u64,
}

/// What an unprivileged process can still use of a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub free_bytes: u64,
    pub free_inodes: u64,
    /// 0 if the file system allocates inodes on demand.
    pub total_inodes: u64,
}

/// Operations on names, with the semantics of the POSIX functions.
pub trait FileSystem: Debug + Send + Sync {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<DiskFile>;
    fn status(&self, path: &Path) -> io::Result<FileStatus>;
    /// The names in a directory, in ascending order.
    fn list(&self, dir: &Path) -> io::Result<Vec<String>>;
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()>;
}

/// Operations on an open file or directory.
pub trait OpenFile: FileExt + Debug + Send + Sync {
    fn size(&self) -> io::Result<u64>;
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Allocates blocks and extends the file, if the file system can do that.
    fn allocate(&self, off: u64, len: u64) -> io::Result<()>;
    fn sync_data(&self) -> io::Result<()>;
    fn sync_all(&self) -> io::Result<()>;
    /// Drops the clean pages in a range from the page cache, so that the next read is from the
    /// disk. A length of 0 means the rest of the file.
    fn evict(&self, off: u64, len: u64);
    /// Makes all writes to the file system durable.
    fn sync_file_system(&self) -> io::Result<()>;
    fn space(&self) -> io::Result<DiskSpace>;
}

pub type DiskFile = Arc<dyn OpenFile>;

#[derive(Debug)]
pub struct OsFileSystem;

impl FileSystem for OsFileSystem {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<DiskFile> {
        let mut options = File::options();
        options.read(true).write(mode != OpenMode::Read).create(mode == OpenMode::Create);
        Ok(Arc::new(options.open(path)?))
    }

    fn status(&self, path: &Path) -> io::Result<FileStatus> {
        let found = fs::metadata(path)?;
        Ok(FileStatus { is_dir: found.is_dir(), len: found.len(), inode: found.ino() })
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir(dir)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn remove_dir_all(&self, dir: &Path) -> io::Result<()> {
        fs::remove_dir_all(dir)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::hard_link(from, to)
    }
}

impl OpenFile for File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }

    fn allocate(&self, off: u64, len: u64) -> io::Result<()> {
        match rustix::fs::fallocate(self, FallocateFlags::empty(), off, len) {
            Ok(()) | Err(Errno::OPNOTSUPP) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        File::sync_data(self)
    }

    fn sync_all(&self) -> io::Result<()> {
        File::sync_all(self)
    }

    fn evict(&self, off: u64, len: u64) {
        // This is only advice.
        let _ = rustix::fs::fadvise(self, off, NonZeroU64::new(len), Advice::DontNeed);
    }

    fn sync_file_system(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(self)?)
    }

    fn space(&self) -> io::Result<DiskSpace> {
        let stat = rustix::fs::fstatvfs(self)?;
        Ok(DiskSpace {
            free_bytes: stat.f_bavail * stat.f_frsize,
            free_inodes: stat.f_favail,
            total_inodes: stat.f_files,
        })
    }
}

/// A path on a [`FileSystem`].
#[derive(Debug, Clone)]
pub struct DiskPath {
    file_system: Arc<dyn FileSystem>,
    path: PathBuf,
}

impl DiskPath {
    pub fn new(file_system: Arc<dyn FileSystem>, path: PathBuf) -> Self {
        Self { file_system, path }
    }

    /// A path on the operating system's file system.
    pub fn os(path: impl Into<PathBuf>) -> Self {
        Self::new(Arc::new(OsFileSystem), path.into())
    }

    /// Only for messages and for raft-engine. Other access would bypass the file system.
    pub fn as_path(&self) -> &Path {
        &self.path
    }

    /// Another path on the same file system.
    pub fn with_path(&self, path: impl Into<PathBuf>) -> Self {
        Self::new(self.file_system.clone(), path.into())
    }

    pub fn join(&self, name: impl AsRef<Path>) -> Self {
        self.with_path(self.path.join(name))
    }

    pub fn parent(&self) -> Self {
        let parent = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
        self.with_path(parent.unwrap_or(Path::new(".")))
    }

    /// The last component.
    pub fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub fn open(&self, mode: OpenMode) -> io::Result<DiskFile> {
        self.file_system.open(&self.path, mode)
    }

    pub fn status(&self) -> io::Result<FileStatus> {
        self.file_system.status(&self.path)
    }

    pub fn exists(&self) -> io::Result<bool> {
        Ok(if_found(self.status())?.is_some())
    }

    /// Whether this is certainly a directory.
    pub fn is_dir(&self) -> bool {
        self.status().is_ok_and(|status| status.is_dir)
    }

    /// The names in this directory, in ascending order.
    pub fn list(&self) -> io::Result<Vec<String>> {
        self.file_system.list(&self.path)
    }

    /// Whether this directory exists and has an entry.
    pub fn has_entries(&self) -> io::Result<bool> {
        Ok(if_found(self.list())?.is_some_and(|names| !names.is_empty()))
    }

    /// Creates this directory unless it exists. It does not create a missing parent, which may only
    /// have been moved.
    pub fn ensure_dir(&self) -> io::Result<()> {
        match self.file_system.create_dir(&self.path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
            created => created,
        }
    }

    /// Creates this directory and its missing parents, durably.
    pub fn create_dirs(&self) -> io::Result<()> {
        match self.ensure_dir() {
            Err(error) if is_not_found(&error) && self.path.parent().is_some() => {
                self.parent().create_dirs()?;
                self.ensure_dir()?;
            }
            created => created?,
        }
        self.sync_parent()
    }

    pub fn remove_file(&self) -> io::Result<()> {
        self.file_system.remove_file(&self.path)
    }

    /// Removes this file durably, if it exists.
    pub fn remove_durably(&self) -> io::Result<()> {
        if_found(self.remove_file())?;
        // An earlier attempt may have removed the file, and then failed to sync its directory.
        self.sync_parent()
    }

    /// Removes this directory with its contents, if it exists.
    pub fn remove_tree(&self) -> io::Result<()> {
        if_found(self.file_system.remove_dir_all(&self.path)).map(drop)
    }

    pub fn rename(&self, to: &Self) -> io::Result<()> {
        self.file_system.rename(&self.path, &to.path)
    }

    pub fn move_durably(&self, to: &Self) -> io::Result<()> {
        self.rename(to)?;
        to.sync_parent()?;
        self.sync_parent()
    }

    pub fn hard_link(&self, to: &Self) -> io::Result<()> {
        self.file_system.hard_link(&self.path, &to.path)
    }

    /// Makes the existence or absence of this name durable.
    pub fn sync_parent(&self) -> io::Result<()> {
        self.parent().open(OpenMode::Read)?.sync_all()
    }

    /// Reads the whole file. Blocks that the disk cannot read are zeros, so the contents need a
    /// checksum.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        Ok(read_around_damage(&*self.open(OpenMode::Read)?)?.0)
    }

    /// Creates or overwrites this file, without syncing it.
    pub fn write(&self, bytes: &[u8]) -> io::Result<DiskFile> {
        let file = self.open(OpenMode::Create)?;
        file.set_len(0)?;
        file.write_all_at(bytes, 0)?;
        Ok(file)
    }

    /// Replaces this file durably, so that a crash leaves either the old or the new contents.
    pub fn replace_atomically(&self, bytes: &[u8]) -> io::Result<()> {
        let temporary = self.with_path(self.path.with_extension("new"));
        temporary.write(bytes)?.sync_all()?;
        temporary.rename(self)?;
        self.sync_parent()
    }
}

impl std::fmt::Display for DiskPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&self.path.display(), f)
    }
}

pub fn is_not_found(error: &io::Error) -> bool {
    error.kind() == ErrorKind::NotFound
}

/// Converts the error of a missing file to `None`.
pub fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_not_found(&error) => Ok(None),
        result => result.map(Some),
    }
}

/// Reads and writes a file sequentially.
#[derive(Debug)]
pub struct FileCursor {
    pub file: DiskFile,
    pub offset: u64,
}

impl Read for FileCursor {
    /// Fills `into` unless the file ends first.
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = read_available(&*self.file, self.offset, into)?;
        self.offset += read as u64;
        Ok(read)
    }
}

impl Write for FileCursor {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write_all_at(bytes, self.offset)?;
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for FileCursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let offset = match to {
            SeekFrom::Start(offset) => Some(offset),
            SeekFrom::Current(distance) => self.offset.checked_add_signed(distance),
            SeekFrom::End(distance) => self.file.size()?.checked_add_signed(distance),
        };
        self.offset = offset.ok_or(ErrorKind::InvalidInput)?;
        Ok(self.offset)
    }
}

/// Reads until `into` is full or the file ends, and returns the number of bytes.
pub fn read_available(file: &dyn OpenFile, off: u64, into: &mut [u8]) -> io::Result<usize> {
    let mut done = 0;
    while done < into.len() {
        match file.read_at(&mut into[done..], off + done as u64) {
            Ok(0) => break,
            Ok(read) => done += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(done)
}

/// Reads a whole file, with zeros for the blocks that the disk cannot read. Also returns whether there
/// were any.
pub fn read_around_damage(file: &dyn OpenFile) -> io::Result<(Vec<u8>, bool)> {
    let mut bytes = vec![0; usize::try_from(file.size()?).map_err(io::Error::other)?];
    let try_read = |off: usize, into: &mut [u8]| match read_available(file, off as u64, into) {
        Err(error) if is_medium_error(&error) => Ok(false),
        read => read.map(|_| true),
    };
    let is_damaged = !try_read(0, &mut bytes)?;
    if is_damaged {
        for (index, block) in bytes.chunks_mut(BLOCK_BYTES).enumerate() {
            if !try_read(index * BLOCK_BYTES, block)? {
                block.fill(0);
            }
        }
    }
    Ok((bytes, is_damaged))
}

/// Whether the device or the file system has reported that stored data is bad.
pub fn is_medium_error(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG | Errno::UCLEAN))
}

/// Whether all bytes are zero. Comparing blocks is fast even without optimization.
pub fn is_zeros(bytes: &[u8]) -> bool {
    const ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    bytes.chunks(ZEROS.len()).all(|block| *block == ZEROS[..block.len()])
}
