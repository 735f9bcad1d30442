//! The user's cache directory, and temporary directories within it.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::cli::exit::CliError;

/// The cache directory, chosen in the same way as by the SDK's scripts.
pub fn folder() -> Result<PathBuf, CliError> {
    let named = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let folder = named("FAASM_CACHE")
        .or_else(|| Some(named("XDG_CACHE_HOME")?.join("faasm")))
        .or_else(|| Some(std::env::home_dir()?.join(".cache/faasm")))
        .ok_or_else(|| {
            CliError::local("HOME is not set; set HOME or FAASM_CACHE to a directory")
        })?;
    std::path::absolute(&folder).map_err(|error| CliError::file(&folder, &error))
}

pub fn unwritable(path: &Path, error: &io::Error) -> CliError {
    let path = path.display();
    CliError::local(format!(
        "failed to write {path}: {error}; set FAASM_CACHE to another directory"
    ))
}

/// A private directory that is removed on drop. If the process is killed first, its lock on the
/// directory is released, and the next command that creates one removes it.
pub struct ScratchFolder {
    path: PathBuf,
    _lock: File,
}

impl ScratchFolder {
    pub fn new() -> Result<Self, CliError> {
        let parent = folder()?.join("scratch");
        Self::within(&parent).map_err(|error| unwritable(&parent, &error))
    }

    fn within(parent: &Path) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        // Lock the parent, so that no other process sees the new directory before it is locked.
        let turn = File::open(parent)?;
        turn.lock()?;
        for entry in fs::read_dir(parent)?.flatten() {
            let is_ours = entry.file_name().to_string_lossy().starts_with("faasm-");
            if is_ours && File::open(entry.path()).is_ok_and(|folder| folder.try_lock().is_ok()) {
                let _next_time = fs::remove_dir_all(entry.path());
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

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        let _next_time = fs::remove_dir_all(&self.path);
    }
}
