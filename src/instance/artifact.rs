//! The on-disk cache of compiled modules (artifacts).

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use faasm_types::id::BlobHash;

/// Compiled code is roughly ten times the size of its module.
const MAX_ARTIFACT_BYTES: u64 = 2 << 30;
/// The oldest artifacts are evicted above this size; they can be compiled again.
const MAX_DISK_BYTES: u64 = 8 << 30;
const EXTENSION: &str = "cwasm";

/// The directory that holds the artifacts of one engine.
pub struct ArtifactDirectory {
    dir: PathBuf,
    engine: u64,
    next_part: AtomicU64,
}

/// A file in the [`ArtifactDirectory`].
pub struct ArtifactFile {
    path: PathBuf,
    /// The module, or `None` if another engine compiled the file.
    pub wasm: Option<BlobHash>,
}

impl ArtifactFile {
    /// Deletes the file and returns its size, or `None` if it no longer exists.
    pub fn delete(&self) -> io::Result<Option<u64>> {
        let delete = |file: fs::Metadata| fs::remove_file(&self.path).map(|()| file.len());
        match fs::metadata(&self.path).and_then(delete) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            deleted => deleted.map(Some),
        }
    }
}

impl ArtifactDirectory {
    /// Creates the directory and removes partial files left by an earlier process.
    pub fn open(dir: PathBuf, engine: u64) -> io::Result<Self> {
        fs::create_dir_all(&dir)?;
        for entry in fs::read_dir(&dir)?.flatten() {
            if is_partial_file(&entry.path()) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(Self { dir, engine, next_part: AtomicU64::new(0) })
    }

    /// Reads a module's artifact without verifying it.
    pub fn read(&self, wasm: &BlobHash) -> Option<Bytes> {
        let file = fs::File::open(self.path(wasm)).ok()?;
        let mut bytes = Vec::new();
        let read = file.take(MAX_ARTIFACT_BYTES).read_to_end(&mut bytes);
        read.is_ok().then(|| Bytes::from(bytes))
    }

    /// Stores a module's artifact. A failure, such as a full disk, only means that the module is
    /// compiled again later.
    pub fn write(&self, wasm: &BlobHash, bytes: &[u8]) {
        let part = self.next_part.fetch_add(1, Ordering::Relaxed);
        let part = self.dir.join(format!("{}.part", part));
        let written = fs::write(&part, bytes).and_then(|()| fs::rename(&part, self.path(wasm)));
        if let Err(error) = written {
            tracing::warn!(%wasm, %error, "failed to write the compiled module to disk");
            let _ = fs::remove_file(&part);
        }
        trim(&self.dir, MAX_DISK_BYTES);
    }

    /// Lists the artifacts of all engines.
    pub fn list(&self) -> io::Result<Vec<ArtifactFile>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            if let Some(wasm) = module_of(&path) {
                files.push(ArtifactFile { wasm: (self.path(&wasm) == path).then_some(wasm), path });
            }
        }
        Ok(files)
    }

    fn path(&self, wasm: &BlobHash) -> PathBuf {
        self.dir.join(format!("{wasm}-{:016x}.{EXTENSION}", self.engine))
    }
}

/// The module of an artifact of any engine, or `None` if the file is not an artifact.
fn module_of(path: &Path) -> Option<BlobHash> {
    let stem = path.file_name()?.to_str()?.strip_suffix(EXTENSION)?.strip_suffix('.')?;
    let (wasm, engine) = stem.split_once('-')?;
    u64::from_str_radix(engine, 16).ok()?;
    wasm.parse().ok()
}

fn is_partial_file(path: &Path) -> bool {
    let number = path.file_name().and_then(|name| name.to_str()?.strip_suffix(".part"));
    number.is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Removes the oldest artifacts until the rest fit in `limit` bytes.
fn trim(dir: &Path, limit: u64) {
    let Ok(listing) = fs::read_dir(dir) else { return };
    let mut files: Vec<_> = listing
        .flatten()
        .filter(|entry| module_of(&entry.path()).is_some())
        .filter_map(|entry| {
            let metadata = entry.metadata().ok()?;
            Some((metadata.modified().ok()?, metadata.len(), entry.path()))
        })
        .collect();
    files.sort();
    let mut total: u64 = files.iter().map(|(_, len, _)| len).sum();
    for (_, len, path) in files {
        if total <= limit {
            break;
        }
        if fs::remove_file(&path).is_ok() {
            total -= len;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn artifacts_are_kept_per_engine() {
        let dir = tempfile::tempdir().unwrap();
        let wasm = BlobHash::of(b"wasm");
        let one = ArtifactDirectory::open(dir.path().into(), 1).unwrap();
        one.write(&wasm, b"code");
        assert_eq!(one.read(&wasm).unwrap(), "code");
        assert_eq!(ArtifactDirectory::open(dir.path().into(), 2).unwrap().read(&wasm), None);
    }

    #[test]
    fn half_written_files_are_removed_and_the_disk_is_bounded() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("7.part"), b"x").unwrap();
        let artifacts = ArtifactDirectory::open(dir.path().into(), 1).unwrap();
        assert!(!dir.path().join("7.part").exists());
        for n in 0..4u8 {
            artifacts.write(&BlobHash([n; 32]), &[0; 10]);
        }
        trim(dir.path(), 20);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }
}
