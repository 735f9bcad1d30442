//! Keeps the file of a corrupt blob beside its place, as `dir/a/abcd….corrupt`, until an intact
//! copy is durable or the blob is garbage. It may be the only copy that is left.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use faasm_types::id::BlobHash;
use faasm_wire::function::StoredBlob;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::BlobError;
use super::blocking::blocking;
use super::disk::path_of;

const SUFFIX: &str = ".corrupt";

/// Its callers must hold the lock of the blob that they name.
pub struct BlobQuarantine {
    dir: PathBuf,
    /// The size of each file.
    files: Mutex<BTreeMap<BlobHash, u64>>,
    runtime: Handle,
}

impl BlobQuarantine {
    /// Finds the files in a blob directory, which must have its subdirectories.
    pub async fn open(dir: PathBuf, runtime: Handle) -> Result<Self, BlobError> {
        let path = dir.clone();
        let list = move || list_files(&path).map_err(|error| failed("list", &path, &error));
        let files = Mutex::new(blocking(&runtime, list).await?);
        Ok(Self { dir, files, runtime })
    }

    pub fn list(&self) -> Vec<StoredBlob> {
        let files = self.files.lock();
        files.iter().map(|(hash, size)| StoredBlob { hash: *hash, size: *size }).collect()
    }

    /// Moves a blob's file into the quarantine.
    pub async fn add(&self, hash: &BlobHash) -> Result<(), BlobError> {
        let from = self.dir.join(path_of(hash).to_string());
        let to = self.path(hash);
        let rename = move || {
            let moved = fs::metadata(&from).and_then(|it| fs::rename(&from, to).map(|()| it.len()));
            moved.map_err(|error| failed("quarantine", &from, &error))
        };
        let size = blocking(&self.runtime, rename).await?;
        self.files.lock().insert(*hash, size);
        Ok(())
    }

    /// Deletes a blob's quarantined file, if it has one, and returns its size.
    pub async fn delete(&self, hash: &BlobHash) -> Result<Option<u64>, BlobError> {
        if !self.files.lock().contains_key(hash) {
            return Ok(None);
        }
        let path = self.path(hash);
        let delete = move || match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed("delete", &path, &error))
            }
            _ => Ok(()),
        };
        blocking(&self.runtime, delete).await?;
        Ok(self.files.lock().remove(hash))
    }

    fn path(&self, hash: &BlobHash) -> PathBuf {
        self.dir.join(format!("{}{SUFFIX}", path_of(hash)))
    }
}

fn list_files(dir: &Path) -> io::Result<BTreeMap<BlobHash, u64>> {
    let mut files = BTreeMap::new();
    for digit in 0..16 {
        for entry in fs::read_dir(dir.join(format!("{digit:x}")))? {
            let entry = entry?;
            let name = entry.file_name();
            if let Some(hash) = name.to_str().and_then(|it| it.strip_suffix(SUFFIX)?.parse().ok()) {
                files.insert(hash, entry.metadata()?.len());
            }
        }
    }
    Ok(files)
}

fn failed(operation: &str, path: &Path, error: &io::Error) -> BlobError {
    BlobError::Io(format!("failed to {operation} {}: {error}", path.display()))
}
