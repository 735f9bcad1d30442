//! The user's cache, and folders in it that last as long as one command.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use crate::cli::exit::CliError;

/// The cache: the same folder that the SDK's scripts choose.
pub fn folder() -> Result<PathBuf, CliError> {
    let named = |name| std::env::var_os(name).filter(|path| !path.is_empty()).map(PathBuf::from);
    let folder = named("FAASM_CACHE")
        .or_else(|| Some(named("XDG_CACHE_HOME")?.join("faasm")))
        .or_else(|| Some(std::env::home_dir()?.join(".cache/faasm")))
        .ok_or_else(|| CliError::local("HOME is not set: set it, or FAASM_CACHE, to a folder"))?;
    std::path::absolute(&folder).map_err(|error| CliError::file(&folder, &error))
}

/// The error for something in the cache that cannot be made.
pub fn unwritable(path: &Path, error: &io::Error) -> CliError {
    let path = path.display();
    CliError::local(format!("cannot write {path}: {error}; set FAASM_CACHE to another folder"))
}

/// A private folder that is removed when this is dropped. If the process is killed before, its lock
/// on the folder ends, and the next command that makes one removes it.
pub struct ScratchFolder {
    path: PathBuf,
    _lock: File,
}

impl ScratchFolder {
    /// Makes one.
    pub fn new() -> Result<Self, CliError> {
        let parent = folder()?.join("scratch");
        Self::within(&parent).map_err(|error| unwritable(&parent, &error))
    }

    fn within(parent: &Path) -> io::Result<Self> {
        fs::create_dir_all(parent)?;
        // Nobody may find a new folder before it is locked.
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

    /// Where it is.
    pub fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        let _next_time = fs::remove_dir_all(&self.path);
    }
}
