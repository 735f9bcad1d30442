//! Lazy mounting of an instance's files. The user's tree is not accessed until a host call needs
//! it, so a function that uses no files pays nothing for them, and one that reads only its layers
//! does not depend on the nodes that store the tree.

use std::sync::Arc;

use faasm_files::change::{Inode, NewEntry, ROOT, TreeChange};
use faasm_files::{FileError, FileTrees, JobDirectory, TreeMount};
use faasm_types::id::Name;
use faasm_util::budget::ByteBudget;
use faasm_wire::function::FunctionSettings;

use super::namespace::FileNamespace;
use super::walk::PathMode;
use crate::layers::{LayerCache, LayerSet};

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
    /// Names the layers and the initial working directory.
    pub settings: Arc<FunctionSettings>,
    /// `None` if the function has no layers.
    pub layer_cache: Option<Arc<LayerCache>>,
    /// The result of [`mount_layers`](Self::mount_layers), once it has been needed.
    pub layers_only: Option<Arc<FileNamespace>>,
    /// The node's guest memory budget.
    pub budget: Arc<ByteBudget>,
    pub path_mode: PathMode,
}

pub enum InstanceFiles {
    Unmounted(FileSource),
    Mounted(Arc<FileNamespace>),
}

impl InstanceFiles {
    /// Returns the namespace that contains whatever the instance has opened so far.
    pub fn namespace(&self) -> Option<&Arc<FileNamespace>> {
        match self {
            Self::Unmounted(source) => source.layers_only.as_ref(),
            Self::Mounted(namespace) => Some(namespace),
        }
    }
}

impl FileSource {
    async fn layers(&self) -> Result<LayerSet, FileError> {
        match (&self.layers_only, &self.layer_cache) {
            (Some(namespace), _) => Ok(namespace.layers.clone()),
            // The cache logs the cause.
            (None, Some(cache)) => {
                cache.load(&self.settings).await.map_err(|_| FileError::Unavailable)
            }
            (None, None) => Ok(LayerSet::default()),
        }
    }

    /// Mounts the layers over an empty tree. The namespace serves only the paths for which
    /// [`FileNamespace::stays_in_layer`] holds.
    pub async fn mount_layers(&self) -> Result<Arc<FileNamespace>, FileError> {
        let layers = self.layers().await?;
        let mount = TreeMount::in_memory(ByteBudget::new(0));
        let directory = JobDirectory { mount, working_dir: ROOT, client_paths: None };
        Ok(FileNamespace::new(directory, self.path_mode, layers))
    }

    /// Mounts the trees, and creates the working directory if it does not exist.
    pub async fn mount(&self) -> Result<Arc<FileNamespace>, FileError> {
        let layers = self.layers().await?;
        let budget = ByteBudget::within(&self.budget, MAX_BYTES);
        let mount = match &self.trees {
            Some(trees) => trees.user_tree(&self.user),
            None => TreeMount::in_memory(budget.clone()),
        };
        mount.refresh().await?;
        let directory = ensure_directory(&mount, ROOT, &self.settings.directory, true).await?;
        let directory = JobDirectory { mount, working_dir: directory, client_paths: None };
        Ok(FileNamespace::with_private_tmp(directory, self.path_mode, layers, budget))
    }

    /// Returns the working directory as the function sees it.
    pub fn working_directory(&self) -> String {
        if self.path_mode != PathMode::Absolute {
            return "/".to_owned();
        }
        let parts =
            self.settings.directory.split('/').filter(|part| !part.is_empty() && *part != ".");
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
