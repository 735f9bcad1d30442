//! Stores each blob as a file `dir/a/abcd…` in the [format](mod@format) of blobs. Writes are
//! atomic, and reads are verified.

use std::error::Error;
use std::fs;
use std::io::{self, Read};
use std::path::{Path as FsPath, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use faasm_types::id::BlobHash;
use faasm_util::rlimits::file_size_hint;
use futures_util::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, PutPayload};
use rustix::fs::{Advice, fadvise};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::BlobError;
use super::blocking::blocking;
use super::format::{self, BlobFormatError, BlobVerifier};
use super::space::DiskSpace;

/// Enough to keep a disk busy, while using few descriptors and blocking threads.
const MAX_CONCURRENT_OPERATIONS: usize = 16;

/// A directory of blobs.
pub struct BlobDisk {
    /// Syncs the file and its directory before a write returns.
    durable: LocalFileSystem,
    /// Does not sync, and is used for blobs that can be fetched again. A file that a power failure
    /// left incomplete is detected when it is read.
    relaxed: LocalFileSystem,
    operations: Semaphore,
    dir: PathBuf,
    pub space: DiskSpace,
    /// Runs the tasks and the blocking work of the blob store.
    pub runtime: Handle,
}

/// A blob file that was found at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundBlob {
    pub hash: BlobHash,
    /// Derived from the size of the file.
    pub len: u64,
    pub modified: SystemTime,
}

#[derive(Debug, PartialEq, Eq)]
pub enum BlobReadResult {
    Valid(Bytes),
    Missing,
    /// The file exists, but fails verification.
    Invalid(BlobFormatError),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteDurability {
    /// The write is on stable storage when it returns.
    Synced,
    /// The write may be lost in a power failure.
    Relaxed,
}

impl BlobDisk {
    /// Opens or creates the directory, removes the temporary files of incomplete writes, and lists
    /// the blobs, oldest first. `reserve` is the disk space to keep free, in bytes.
    pub async fn open(
        dir: PathBuf,
        reserve: u64,
        runtime: Handle,
    ) -> Result<(Self, Vec<FoundBlob>), BlobError> {
        let path = dir.clone();
        let (durable, relaxed) = blocking(&runtime, move || {
            prepare(&dir)
                .map_err(|e| BlobError::Io(format!("failed to prepare {}: {e}", dir.display())))?;
            let store = || LocalFileSystem::new_with_prefix(&dir).map_err(io_error);
            Ok((store()?.with_fsync(true), store()?))
        })
        .await?;
        let operations = Semaphore::new(MAX_CONCURRENT_OPERATIONS);
        let space = DiskSpace::new(path.clone(), reserve, runtime.clone());
        let disk = Self { durable, relaxed, operations, dir: path, space, runtime };
        let blobs = disk.relaxed.list(None).try_filter_map(|meta| async move {
            let blob = hash_of(&meta.location).zip(format::blob_len(meta.size));
            let modified = meta.last_modified.into();
            Ok(blob.map(|(hash, len)| FoundBlob { hash, len, modified }))
        });
        let mut found: Vec<FoundBlob> = blobs.try_collect().await.map_err(io_error)?;
        found.sort_by_key(|found| (found.modified, found.hash));
        Ok((disk, found))
    }

    /// Makes all writes [`WriteDurability::Relaxed`].
    pub fn disable_fsync(&mut self) {
        self.durable = self.relaxed.clone();
    }

    /// Writes a blob, replacing any existing file. The caller must have verified its hash. A failed
    /// write leaves no partial file.
    pub async fn write(
        &self,
        hash: &BlobHash,
        bytes: Bytes,
        durability: WriteDurability,
    ) -> Result<(), BlobError> {
        let _permit = self.acquire_permit().await?;
        let header = Bytes::copy_from_slice(&format::header(bytes.len() as u64));
        let file = PutPayload::from_iter([header, bytes]);
        let store = match durability {
            WriteDurability::Synced => &self.durable,
            WriteDurability::Relaxed => &self.relaxed,
        };
        store.put(&path_of(hash), file).await.map_err(io_error)?;
        Ok(())
    }

    /// Reads and verifies a blob. Only I/O failures are errors.
    pub async fn read(&self, hash: &BlobHash) -> Result<BlobReadResult, BlobError> {
        let _permit = self.acquire_permit().await?;
        let file = match self.relaxed.get(&path_of(hash)).await {
            Ok(file) => file,
            Err(object_store::Error::NotFound { .. }) => return Ok(BlobReadResult::Missing),
            Err(e) => return Err(io_error(e)),
        };
        if format::blob_len(file.meta.size).is_none() {
            let reason = format!("invalid file size {}", file.meta.size);
            return Ok(BlobReadResult::Invalid(BlobFormatError::Corrupt(reason)));
        }
        let file = file.bytes().await.map_err(io_error)?;
        let hash = *hash;
        let decoded = blocking(&self.runtime, move || Ok(format::decode(&hash, &file))).await?;
        Ok(decoded.map_or_else(BlobReadResult::Invalid, BlobReadResult::Valid))
    }

    /// Verifies a blob by reading it in chunks, at no more than `rate` bytes per second. Bypasses
    /// the page cache, and leaves nothing in memory.
    pub async fn verify(&self, hash: &BlobHash, rate: u64) -> Result<VerifiedFile, BlobError> {
        let mut file = {
            let _permit = self.acquire_permit().await?;
            let path = self.dir.join(path_of(hash).to_string());
            let open = move || Ok(VerifyingReader::open(&path, chunk_size(rate)));
            match blocking(&self.runtime, open).await? {
                Ok(file) => file,
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    return Ok(VerifiedFile { is_valid: false, bytes: 0 });
                }
                Err(e) => return Err(read_error(&e)),
            }
        };
        loop {
            let started = tokio::time::Instant::now();
            let permit = self.acquire_permit().await?;
            let read = blocking(&self.runtime, move || Ok(file.read_chunk())).await?;
            drop(permit);
            let (len, next) = read.map_err(|e| read_error(&e))?;
            file = next;
            if len == 0 {
                let bytes = file.len;
                let is_valid = file.verifier.finish(hash).is_ok();
                return Ok(VerifiedFile { is_valid, bytes });
            }
            let time = Duration::from_secs_f64(len as f64 / rate.max(1) as f64);
            tokio::time::sleep_until(started + time).await;
        }
    }

    /// Flushes an existing blob file and its directory to stable storage.
    pub async fn sync(&self, hash: &BlobHash) -> Result<(), BlobError> {
        let _permit = self.acquire_permit().await?;
        let path = self.dir.join(path_of(hash).to_string());
        let sync = move || {
            fs::File::open(&path)?.sync_all()?;
            path.parent().map_or(Ok(()), |dir| fs::File::open(dir)?.sync_all())
        };
        blocking(&self.runtime, move || sync().map_err(|e| read_error(&e))).await
    }

    /// Removes a blob's file, if it exists.
    pub async fn remove(&self, hash: &BlobHash) -> Result<(), BlobError> {
        let _permit = self.acquire_permit().await?;
        match self.relaxed.delete(&path_of(hash)).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(e) => Err(io_error(e)),
        }
    }

    async fn acquire_permit(&self) -> Result<SemaphorePermit<'_>, BlobError> {
        self.operations.acquire().await.map_err(|e| BlobError::Io(e.to_string()))
    }
}

/// The result of [`BlobDisk::verify`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerifiedFile {
    pub is_valid: bool,
    /// The number of bytes that were read.
    pub bytes: u64,
}

/// A file that is being verified in chunks.
struct VerifyingReader {
    file: fs::File,
    verifier: BlobVerifier,
    buffer: Vec<u8>,
    len: u64,
}

impl VerifyingReader {
    fn open(path: &FsPath, size: usize) -> io::Result<Self> {
        let file = fs::File::open(path)?;
        // Drop the cached pages, so that the disk itself is checked. If the advice is not
        // supported, corruption is detected only after the file has left the page cache.
        let _ = fadvise(&file, 0, None, Advice::DontNeed);
        Ok(Self { file, verifier: BlobVerifier::default(), buffer: vec![0; size], len: 0 })
    }

    /// Reads the next chunk and returns its length, which is 0 at the end of the file.
    fn read_chunk(mut self) -> io::Result<(usize, Self)> {
        let len = self.file.read(&mut self.buffer)?;
        self.verifier.update(&self.buffer[..len]);
        self.len += len as u64;
        if len == 0 {
            let _ = fadvise(&self.file, 0, None, Advice::DontNeed);
        }
        Ok((len, self))
    }
}

/// The number of bytes that are read in an eighth of a second at this rate, within bounds.
fn chunk_size(rate: u64) -> usize {
    (rate / 8).clamp(4 << 10, 1 << 20) as usize
}

pub(super) fn path_of(hash: &BlobHash) -> Path {
    let name = hash.to_string();
    Path::from_iter([&name[..1], &name])
}

fn hash_of(path: &Path) -> Option<BlobHash> {
    let hash = path.filename()?.parse().ok()?;
    (path_of(&hash) == *path).then_some(hash)
}

fn io_error(error: object_store::Error) -> BlobError {
    let mut text = error.to_string();
    let mut cause: Option<&(dyn Error + 'static)> = Some(&error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            if is_full(error) {
                return BlobError::Full(text);
            }
            text += &file_size_hint(error);
        }
        cause = error.source();
    }
    BlobError::Io(text)
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn read_error(error: &io::Error) -> BlobError {
    BlobError::Io(error.to_string())
}

/// `object_store` writes a blob to `HASH#NUMBER`, and then renames that file.
fn is_temporary_name(name: &str) -> bool {
    name.split_once('#').is_some_and(|(hash, number)| {
        hash.parse::<BlobHash>().is_ok() && number.parse::<u64>().is_ok()
    })
}

/// Durably creates the directory and its 16 subdirectories, so that a write only has to sync its
/// own subdirectory, and removes the temporary files of incomplete writes. Creating 256 took 0.6 s
/// on a busy ext4, which is too slow for a node that must start within a second.
fn prepare(dir: &FsPath) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    for digit in 0..16 {
        let sub = dir.join(format!("{digit:x}"));
        fs::create_dir_all(&sub)?;
        for file in fs::read_dir(&sub)? {
            let file = file?;
            if file.file_name().to_str().is_some_and(is_temporary_name) {
                fs::remove_file(file.path())?;
            }
        }
    }
    fs::File::open(dir)?.sync_all()?;
    match dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => fs::File::open(parent)?.sync_all(),
        None => Ok(()),
    }
}
