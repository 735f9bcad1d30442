//! Temporary files for outputs and objects that must be kept but do not fit in memory. They do not
//! outlive the process, so they are never synced to disk.

mod deletion;

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use faasm_util::budget::{ByteBudget, ByteShare};
use faasm_util::rlimits::describe_write_error;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use self::deletion::DeletionQueue;

/// One user may use at most half of the limit, which leaves capacity for the others.
const USER_LIMIT_DIVISOR: u64 = 2;
/// File sizes are rounded up to this, the size of a file system block.
const BLOCK_SIZE: u64 = 4 << 10;
/// Spilling leaves a tenth of the disk free for the Raft and shard logs, up to this many bytes.
const MAX_RESERVE: u64 = 4 << 30;
/// A file is open only during an operation, so this also bounds the descriptors of all spill files.
const MAX_CONCURRENT_OPERATIONS: usize = 16;

/// Why bytes were not spilled.
#[derive(Debug, thiserror::Error)]
pub enum SpillError {
    #[error("the `calls.spill_bytes` limit has been reached")]
    Limit,
    #[error("the disk is nearly full")]
    DiskFull,
    #[error("{}", describe_write_error(.0))]
    Io(#[from] io::Error),
}

/// The directory of a node's spill files.
#[derive(Debug)]
pub struct SpillDirectory {
    path: PathBuf,
    budget: Arc<ByteBudget>,
    runtime: Handle,
    operations: Arc<Semaphore>,
    files_created: AtomicU64,
    deletions: Arc<DeletionQueue>,
}

/// Bytes in a spill file. Dropping this deletes the file.
#[derive(Debug)]
pub struct SpillFile {
    path: PathBuf,
    len: usize,
    runtime: Handle,
    operations: Arc<Semaphore>,
    deletions: Arc<DeletionQueue>,
    disk_share: Arc<ByteShare>,
    _user_share: ByteShare,
}

impl SpillDirectory {
    /// Uses a directory for at most `limit` bytes, and deletes the spill files that an earlier
    /// process left there.
    pub fn open(path: PathBuf, limit: u64, runtime: Handle) -> io::Result<Self> {
        std::fs::create_dir_all(&path)?;
        delete_leftovers(&path)?;
        let operations = Arc::new(Semaphore::new(MAX_CONCURRENT_OPERATIONS));
        let (files_created, deletions) = Default::default();
        Ok(Self {
            path,
            budget: ByteBudget::new(limit),
            runtime,
            operations,
            files_created,
            deletions,
        })
    }

    /// Writes bytes to a new file. `user` counts the bytes that their user has spilled.
    pub async fn write(
        &self,
        user: &Arc<ByteBudget>,
        bytes: Bytes,
    ) -> Result<SpillFile, SpillError> {
        self.create(user, bytes.len(), bytes).await
    }

    /// Creates a file of `len` bytes that begins with `start`. [`SpillFile::write_at`] adds the rest.
    pub async fn create(
        &self,
        user: &Arc<ByteBudget>,
        len: usize,
        start: Bytes,
    ) -> Result<SpillFile, SpillError> {
        let cost = (len as u64).next_multiple_of(BLOCK_SIZE);
        let own = user.share_within(cost, self.budget.limit() / USER_LIMIT_DIVISOR);
        let file = SpillFile {
            path: self.path.join(self.files_created.fetch_add(1, Ordering::Relaxed).to_string()),
            len,
            runtime: self.runtime.clone(),
            operations: self.operations.clone(),
            deletions: self.deletions.clone(),
            _user_share: own.ok_or(SpillError::Limit)?,
            disk_share: Arc::new(self.budget.share(cost).ok_or(SpillError::Limit)?),
        };
        let write = move || {
            file.check_free_space(cost)?;
            std::fs::write(&file.path, &start)?;
            Ok(file)
        };
        run_operation(&self.runtime, &self.operations, write).await?
    }
}

/// Spill files are named by their numbers. Anything else is not the node's.
fn delete_leftovers(directory: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let is_number = |name: &str| name.parse::<u64>().is_ok_and(|it| it.to_string() == name);
        if entry.file_name().to_str().is_some_and(is_number) && entry.file_type()?.is_file() {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

async fn run_operation<T: Send + 'static>(
    runtime: &Handle,
    operations: &Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let permit = operations.clone().acquire_owned().await.map_err(io::Error::other)?;
    let task = runtime.spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    task.await.map_err(io::Error::other)
}

impl SpillFile {
    pub fn size(&self) -> usize {
        self.len
    }

    pub async fn read(self: Arc<Self>) -> io::Result<Bytes> {
        let file = self.clone();
        let read = move || {
            let bytes = std::fs::read(&file.path)?;
            if bytes.len() != file.len {
                return Err(io::Error::other("the spill file has an unexpected size"));
            }
            Ok(bytes.into())
        };
        run_operation(&self.runtime, &self.operations, read).await?
    }

    pub async fn read_range(self: Arc<Self>, range: Range<u64>) -> io::Result<Bytes> {
        let file = self.clone();
        let read = move || {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            File::open(&file.path)?.read_exact_at(&mut bytes, range.start)?;
            Ok(bytes.into())
        };
        run_operation(&self.runtime, &self.operations, read).await?
    }

    pub async fn write_at(self: Arc<Self>, offset: u64, bytes: Bytes) -> Result<(), SpillError> {
        debug_assert!(offset as usize + bytes.len() <= self.len, "wrote beyond the reservation");
        let file = self.clone();
        let write = move || {
            file.check_free_space(bytes.len() as u64)?;
            Ok(File::options().write(true).open(&file.path)?.write_all_at(&bytes, offset)?)
        };
        run_operation(&self.runtime, &self.operations, write).await?
    }

    fn check_free_space(&self, needed: u64) -> Result<(), SpillError> {
        let directory = self.path.parent().expect("a spill file is in a directory");
        let disk = rustix::fs::statvfs(directory).map_err(io::Error::from)?;
        let reserve = (disk.f_blocks.saturating_mul(disk.f_frsize) / 10).min(MAX_RESERVE);
        match disk.f_bavail.saturating_mul(disk.f_frsize) < reserve + needed {
            true => Err(SpillError::DiskFull),
            false => Ok(()),
        }
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        let path = std::mem::take(&mut self.path);
        self.deletions.push((path, self.disk_share.clone()), &self.runtime);
    }
}
