//! Lazy mounting of an instance's files. The user's tree is not accessed until a host call needs
//! it, so a function that uses no files pays nothing for them.

use std::sync::Arc;

use super::space::FileSpace;
use super::walk::PathManner;
use crate::budget::ByteBudget;
use crate::files::change::{Inode, NewEntry, ROOT, TreeChange};
use crate::files::{FileError, FileTrees, JobFolder, TreeMount};
use crate::id::Name;

/// The maximum size of an instance's in-memory files.
const MAX_BYTES: u64 = 1 << 30;
/// The permissions of a working directory that has to be created.
const FOLDER_MODE: u32 = 0o755;

/// Everything needed to mount a function's files.
#[derive(Clone)]
pub struct FileSource {
    /// Provides the user's tree. If `None`, the instance gets an in-memory tree.
    pub trees: Option<Arc<dyn FileTrees>>,
    pub user: Name,
    /// The initial working directory. Empty means the root.
    pub directory: String,
    /// The node's guest memory budget.
    pub budget: Arc<ByteBudget>,
    pub manner: PathManner,
}

pub enum InstanceFiles {
    Unused(FileSource),
    Ready(Arc<FileSpace>),
}

impl FileSource {
    /// Mounts the trees, and creates the working directory if it does not exist.
    pub async fn mount(&self) -> Result<Arc<FileSpace>, FileError> {
        let budget = ByteBudget::within(&self.budget, MAX_BYTES);
        let mount = match &self.trees {
            Some(trees) => trees.of_user(&self.user),
            None => TreeMount::in_memory(budget.clone()),
        };
        mount.refresh().await?;
        let folder = folder_at(&mount, &self.directory).await?;
        let folder = JobFolder { mount, folder, home: None };
        Ok(FileSpace::with_scratch(folder, self.manner, budget))
    }

    /// Returns the working directory as the function sees it.
    pub fn directory(&self) -> String {
        if self.manner != PathManner::Whole {
            return "/".to_owned();
        }
        let parts = self.directory.split('/').filter(|part| !part.is_empty() && *part != ".");
        let path: String = parts.map(|part| format!("/{part}")).collect();
        if path.is_empty() { "/".to_owned() } else { path }
    }
}

/// Returns the directory at `path`, creating missing components like `mkdir -p`.
async fn folder_at(mount: &Arc<TreeMount>, path: &str) -> Result<Inode, FileError> {
    let mut at = ROOT;
    for name in path.split('/').filter(|part| !part.is_empty() && *part != ".") {
        let look = || mount.look(|tree| tree.find((ROOT, at), name, true)?.there());
        let (what, mode) = (NewEntry::Folder, FOLDER_MODE);
        let make = TreeChange::Make { folder: at, name: name.to_owned(), what, mode };
        at = match look() {
            Err(FileError::Missing) => match mount.change_one(make).await {
                // Another call created it concurrently.
                Err(FileError::Exists) => look()?,
                made => made?,
            },
            there => there?,
        };
    }
    Ok(at)
}
