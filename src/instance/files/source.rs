//! Lazy mounting of an instance's files. The user's tree is not accessed until a host call needs
//! it, so a function that uses no files pays nothing for them.

use std::sync::Arc;

use super::namespace::FileNamespace;
use super::walk::PathMode;
use crate::budget::ByteBudget;
use crate::files::change::{Inode, NewEntry, ROOT, TreeChange};
use crate::files::{FileError, FileTrees, JobDirectory, TreeMount};
use crate::id::Name;

/// The maximum size of an instance's in-memory files.
const MAX_BYTES: u64 = 1 << 30;
/// The permissions of a working directory that has to be created.
const DIRECTORY_MODE: u32 = 0o755;

/// Everything needed to mount a function's files.
#[derive(Clone)]
pub struct FileSource {
    /// Provides the user's tree. If `None`, the instance gets an in-memory tree.
    pub trees: Option<Arc<dyn FileTrees>>,
    pub user: Name,
    /// The initial working directory. Empty means the root.
    pub working_directory: String,
    /// The node's guest memory budget.
    pub budget: Arc<ByteBudget>,
    pub path_mode: PathMode,
}

pub enum InstanceFiles {
    Unmounted(FileSource),
    Mounted(Arc<FileNamespace>),
}

impl FileSource {
    /// Mounts the trees, and creates the working directory if it does not exist.
    pub async fn mount(&self) -> Result<Arc<FileNamespace>, FileError> {
        let budget = ByteBudget::within(&self.budget, MAX_BYTES);
        let mount = match &self.trees {
            Some(trees) => trees.user_tree(&self.user),
            None => TreeMount::in_memory(budget.clone()),
        };
        mount.refresh().await?;
        let directory = ensure_directory(&mount, ROOT, &self.working_directory, true).await?;
        let directory = JobDirectory { mount, working_dir: directory, client_paths: None };
        Ok(FileNamespace::with_private_tmp(directory, self.path_mode, budget))
    }

    /// Returns the working directory as the function sees it.
    pub fn working_directory(&self) -> String {
        if self.path_mode != PathMode::Absolute {
            return "/".to_owned();
        }
        let parts =
            self.working_directory.split('/').filter(|part| !part.is_empty() && *part != ".");
        let path: String = parts.map(|part| format!("/{part}")).collect();
        if path.is_empty() { "/".to_owned() } else { path }
    }
}

/// Returns the directory at `path` below `start`, creating missing components like `mkdir -p`.
/// Symbolic links are followed only if `follow` is set.
pub(super) async fn ensure_directory(
    mount: &Arc<TreeMount>,
    start: Inode,
    path: &str,
    follow: bool,
) -> Result<Inode, FileError> {
    let mut current = start;
    for name in path.split('/').filter(|part| !part.is_empty() && *part != ".") {
        let lookup =
            || mount.with_tree(|tree| tree.resolve((ROOT, current), name, follow)?.existing());
        let (kind, mode) = (NewEntry::Directory, DIRECTORY_MODE);
        let create = TreeChange::Create { directory: current, name: name.to_owned(), kind, mode };
        current = match lookup() {
            Err(FileError::NotFound) => match mount.commit_change(create).await {
                // Another call created it concurrently.
                Err(FileError::Exists) => lookup()?,
                created => created?,
            },
            existing => existing?,
        };
    }
    Ok(current)
}
