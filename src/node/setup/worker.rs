//! The directory of a worker node.
//!
//! Such a node is removed when it has been down for a while, and then joins again as a new node. It keeps
//! all its files in a subdirectory of the data directory, so that starting afresh deletes nothing else.
//!
//! ```text
//! D/worker/              the node's data directory
//! D/worker/worker-node   shows that a worker node has created this directory
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use super::atomic_file::{sync_directory, write_atomically};
use super::directory::NodeDirectory;
use super::error::{SetupError, file_error};

const SUBDIRECTORY: &str = "worker";
const MARKER: &str = "worker-node";

/// A directory that has the marker.
pub struct WorkerDirectory {
    root: PathBuf,
}

impl WorkerDirectory {
    /// Whether a node with this directory for its files is a worker node.
    pub fn is_one(dir: &Path) -> bool {
        dir.join(MARKER).exists()
    }

    /// Finds the worker node that was started with this data directory.
    pub fn find(data_dir: &Path) -> Option<Self> {
        let mut candidates = [data_dir.join(SUBDIRECTORY), data_dir.to_owned()].into_iter();
        candidates.find(|root| Self::is_one(root)).map(|root| Self { root })
    }

    /// Fails if the data directory is that of a storage node, since a role never changes.
    pub fn create(data_dir: &Path) -> Result<Self, SetupError> {
        if NodeDirectory::new(data_dir).load()?.is_some() || crate::has_started(data_dir) {
            return Err(SetupError::StorageNode(data_dir.to_owned()));
        }
        let root = data_dir.join(SUBDIRECTORY);
        fs::create_dir_all(&root).map_err(file_error(&root))?;
        for entry in fs::read_dir(&root).map_err(file_error(&root))? {
            // An interrupted start may have left the marker's temporary file.
            let name = entry.map_err(file_error(&root))?.file_name();
            if !name.to_string_lossy().contains(MARKER) {
                return Err(SetupError::ForeignWorkerDirectory(root));
            }
        }
        write_atomically(&root.join(MARKER), b"")?;
        Ok(Self { root })
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn was_removed(&self) -> bool {
        NodeDirectory::new(&self.root).removed_marker().exists()
    }

    /// Deletes the files of a worker node that the cluster has removed. It had only caches, and its
    /// identity is void. The record of the removal goes last, so that an interrupted reset is repeated.
    pub fn reset_if_removed(&self) -> Result<(), SetupError> {
        if !self.was_removed() {
            return Ok(());
        }
        let removed = NodeDirectory::new(&self.root).removed_marker();
        for entry in fs::read_dir(&self.root).map_err(file_error(&self.root))? {
            let entry = entry.map_err(file_error(&self.root))?;
            let path = entry.path();
            if entry.file_type().map_err(file_error(&path))?.is_dir() {
                fs::remove_dir_all(&path).map_err(file_error(&path))?;
            } else if path != removed && entry.file_name() != MARKER {
                fs::remove_file(&path).map_err(file_error(&path))?;
            }
        }
        sync_directory(&self.root).map_err(file_error(&self.root))?;
        fs::remove_file(&removed).map_err(file_error(&removed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_a_removed_worker_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let worker = WorkerDirectory::create(dir.path()).unwrap();
        let [own, users] = [worker.root().join("node.toml"), dir.path().join("token")];
        for file in [&own, &users] {
            fs::write(file, "").unwrap();
        }
        worker.reset_if_removed().unwrap();
        assert!(own.exists());
        fs::write(worker.root().join("removed"), "").unwrap();
        worker.reset_if_removed().unwrap();
        assert!(!own.exists() && !worker.was_removed() && users.exists());
        assert!(WorkerDirectory::find(dir.path()).is_some());
    }

    #[test]
    fn a_directory_with_other_files_is_not_taken_over() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("worker")).unwrap();
        fs::write(dir.path().join("worker/thesis.tex"), "").unwrap();
        let created = WorkerDirectory::create(dir.path());
        assert!(matches!(created, Err(SetupError::ForeignWorkerDirectory(_))));
        assert!(WorkerDirectory::find(dir.path()).is_none());
    }
}
