//! Loads the module of a spawned MPI rank from its job's file tree. Such a module is not in the
//! blob store, so each node reads and compiles it, as it does a shared library.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use faasm_files::{FileError, TreeMount};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::BlobHash;
use faasm_wire::function::module::{InvalidModule, MAX_MODULE, check_program};
use faasm_wire::mpi::processes::ModuleFile;

use super::ModuleError;
use super::delivery::failure;
use super::loader::ModuleLoader;
use super::ranks::AttachedRank;
use super::state::InstanceState;
use super::task::CallTask;
use crate::files::{InodeRef, OpenFlags, OpenedPath};

/// Why a file cannot be spawned. Each message is a predicate of the file's name.
#[derive(Debug, thiserror::Error)]
pub enum ModuleFileError {
    #[error("does not exist")]
    Missing,
    #[error("is private to this rank; move it to the job's working directory")]
    Private,
    #[error("cannot be read: {0}")]
    Unreadable(#[from] FileError),
    #[error(transparent)]
    Invalid(#[from] InvalidModule),
    #[error("cannot be loaded: {0}")]
    Unloadable(#[from] ModuleError),
}

/// Finds and compiles modules among the files of a rank.
pub struct ModuleFinder {
    pub namespace: Arc<super::files::FileNamespace>,
    modules: Arc<ModuleLoader>,
}

impl ModuleFinder {
    /// Returns `None` if the instance has not mounted any files, which a rank always has.
    pub fn of(state: &InstanceState) -> Option<Self> {
        let namespace = state.wasi.files.namespace()?.clone();
        Some(Self { namespace, modules: state.libraries.loader() })
    }

    /// Returns the canonical form of a directory's absolute path.
    pub async fn directory(&self, path: &str) -> Result<String, ModuleFileError> {
        self.namespace.refresh().await?;
        let entry = self.namespace.resolve(None, path, true)?.entry;
        let directory = self.namespace.check_directory(entry.ok_or(ModuleFileError::Missing)?)?;
        Ok(self.namespace.path_of(directory)?)
    }

    /// Checks and compiles the module at an absolute path.
    pub async fn load(&self, path: &str) -> Result<ModuleFile, ModuleFileError> {
        let flags = OpenFlags { follow: true, read: true, ..OpenFlags::default() };
        self.namespace.refresh().await?;
        let file = match self.namespace.open(None, path, flags).await {
            Ok(OpenedPath::File(file)) => file,
            Ok(_) | Err(FileError::NotFound | FileError::NotDirectory | FileError::Outside) => {
                return Err(ModuleFileError::Missing);
            }
            Err(error) => return Err(error.into()),
        };
        let InodeRef::Tree(inode) = file.inode else { return Err(ModuleFileError::Private) };
        // Other nodes must see what was written to it here.
        file.sync().await?;
        let bytes = read(&file.mount, inode).await?;
        check_program(&bytes)?;
        let failed = |error: wasmtime::Error| ModuleError::Unavailable(error.to_string());
        let hash = self.modules.hash(bytes.clone()).await.map_err(failed)?;
        let size = bytes.len() as u64;
        self.modules.load(hash, Some(bytes)).await?;
        Ok(ModuleFile { inode, hash, size })
    }
}

async fn read(mount: &Arc<TreeMount>, inode: u64) -> Result<Bytes, ModuleFileError> {
    let size = usize::try_from(mount.metadata(inode)?.size).unwrap_or(usize::MAX);
    if size > MAX_MODULE {
        return Err(InvalidModule::TooLarge.into());
    }
    let (file, mut bytes) = (mount.open_file(inode)?, vec![0; size]);
    let len = mount.read_file(&file, 0, &mut bytes).await?;
    bytes.truncate(len);
    Ok(bytes.into())
}

/// Returns the file of a task's module, if it is a rank that was spawned from one.
pub(super) fn of_task(task: &CallTask) -> Option<ModuleFile> {
    AttachedRank::of(task)?.module_file
}

/// Loads a task's module from its file, and returns the task. If that fails, completes the task.
pub(super) async fn preload(
    modules: Arc<ModuleLoader>,
    task: CallTask,
    file: ModuleFile,
) -> Option<CallTask> {
    let (control, tree) = (task.control.clone(), task.job_tree.clone());
    let terminated = poll_fn(|cx| control.poll_terminated(cx).map_or(Poll::Pending, Poll::Ready));
    let error = tokio::select! {
        reason = terminated => control.error(reason),
        loaded = load_from_tree(&modules, tree, file.inode, file.hash) => match loaded {
            Ok(()) => return Some(task),
            Err(error) => {
                let detail = format!("the spawned module {} {error}", task.call.key.name);
                CallError::new(Errno::Failed, detail)
            }
        },
    };
    let CallTask { rank, done, .. } = task;
    drop(rank);
    done(failure(error));
    None
}

async fn load_from_tree(
    modules: &Arc<ModuleLoader>,
    tree: Option<Arc<TreeMount>>,
    inode: u64,
    hash: BlobHash,
) -> Result<(), ModuleFileError> {
    if modules.cached(&hash).is_none() {
        let tree = tree.ok_or(ModuleFileError::Missing)?;
        tree.refresh().await?;
        // The loader rejects the bytes if the file has changed since the spawn.
        let bytes = read(&tree, inode).await?;
        modules.load(hash, Some(bytes)).await?;
    }
    Ok(())
}
