//! The user's cache directory, and temporary directories within it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::SdkError;

/// The cache directory, chosen in the same way as by the SDK's scripts.
pub fn cache_dir() -> Result<PathBuf, SdkError> {
    let from_env = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let directory = from_env("FAASM_CACHE")
        .or_else(|| Some(from_env("XDG_CACHE_HOME")?.join("faasm")))
        .or_else(|| Some(std::env::home_dir()?.join(".cache/faasm")))
        .ok_or(SdkError::NoHome)?;
    std::path::absolute(&directory)
        .map_err(|error| SdkError::InvalidCache { path: directory, error })
}

/// The directory in which the user's local and temporary nodes share large compiled modules.
pub fn artifact_cache_dir() -> Result<PathBuf, SdkError> {
    Ok(cache_dir()?.join("compiled"))
}

/// A private directory that is removed on drop. If the process is killed first, its lock on the
/// directory is released, and the next command that creates one removes it.
pub struct ScratchDirectory {
    path: PathBuf,
    _lock: File,
}

impl ScratchDirectory {
    pub fn new() -> Result<Self, SdkError> {
        let parent = cache_dir()?.join("scratch");
        Self::create_in(&parent).map_err(|error| SdkError::Write { path: parent, error })
    }

    fn create_in(parent: &Path) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        // Lock the parent, so that no other process sees the new directory before it is locked.
        let parent_lock = File::open(parent)?;
        parent_lock.lock()?;
        for entry in fs::read_dir(parent)?.flatten() {
            let is_ours = entry.file_name().to_string_lossy().starts_with("faasm-");
            if is_ours && File::open(entry.path()).is_ok_and(|dir| dir.try_lock().is_ok()) {
                let _best_effort = fs::remove_dir_all(entry.path());
            }
        }
        let path = parent.join(format!("faasm-{:08x}", rand::random::<u32>()));
        DirBuilder::new().mode(0o700).create(&path)?;
        let lock = File::open(&path)?;
        lock.lock()?;
        Ok(Self { path, _lock: lock })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchDirectory {
    fn drop(&mut self) {
        let _best_effort = fs::remove_dir_all(&self.path);
    }
}
