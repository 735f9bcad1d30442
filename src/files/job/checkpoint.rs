//! Rolls the files of a job back to a checkpoint.
//!
//! Each attempt has its own log, so the ranks of a lost attempt cannot change the files of its
//! successor. All attempts share the pieces. A checkpoint is a copy of the log, with which a later
//! attempt starts, and a [pin](crate::PinnedTree) without a lease on the pieces.
//!
//! A pin covers all pieces up to some time, and that of a job only moves forward. It would keep
//! every version of a file, so the launcher itself deletes the pieces that no checkpoint needs.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::MalformedMessage;
use parking_lot::Mutex;
use rkyv::{Archive, Deserialize, Serialize};
use tokio::sync::{Mutex as AsyncMutex, OnceCell};

use super::{JobDirectory, JobInput, TreeListing};
use crate::cache::file::CachedFile;
use crate::change::{ByteSource, Inode, PieceId};
use crate::error::FileError;
use crate::log::RollbackStorage;
use crate::mount::TreeMount;
use crate::tree::FileTree;

/// The log is copied in memory. One of this size describes about a million files.
const MAX_LOG_BYTES: u64 = 512 << 20;

#[derive(Debug, thiserror::Error)]
pub enum TreeCheckpointError {
    #[error("failed to store the job's files: {0}")]
    Start(FileError),
    #[error("failed to get the job's remaining input files from `faasm mpirun`: {0}")]
    Inputs(FileError),
    #[error("failed to save the job's files: {0}")]
    Capture(FileError),
    #[error("failed to restore the job's files: {0}")]
    Restore(FileError),
    #[error("failed to restore the job's files: {0}")]
    Corrupt(#[from] MalformedMessage),
}

impl TreeCheckpointError {
    /// Whether another attempt may succeed.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Start(it) | Self::Inputs(it) | Self::Capture(it) | Self::Restore(it) => {
                matches!(
                    it,
                    FileError::Damaged
                        | FileError::Unavailable
                        | FileError::NoSpace
                        | FileError::Quota
                )
            }
            Self::Corrupt(_) => false,
        }
    }
}

/// The fields that change least come first, so that successive checkpoints have a common prefix.
#[derive(Archive, Serialize, Deserialize)]
struct SavedJobTree {
    /// The [`TreeListing`] of the job's input.
    inputs: Vec<(String, u64, u64, u32)>,
    records: Vec<u8>,
    log: u64,
}

type PieceSet = Arc<BTreeSet<PieceId>>;

/// One instant of a job's files. If it is just dropped, its pieces stay until the next commit.
pub struct TreeCheckpoint {
    /// The argument for [`TreeCheckpoints::start`].
    pub bytes: Bytes,
    pieces: PieceSet,
    /// Pieces that the tree had stopped using by then.
    deferred: Vec<PieceId>,
}

/// The launcher's handle of the files of one attempt.
pub struct TreeCheckpoints {
    directory: JobDirectory,
    inputs: TreeListing,
    storage: Arc<dyn RollbackStorage>,
    has_inputs: OnceCell<()>,
    /// The time up to which pieces are pinned. It is locked while the pin changes.
    pinned_until_ms: Arc<AsyncMutex<u64>>,
    /// The pieces of each checkpoint from which the job may restart.
    retained: Mutex<Vec<PieceSet>>,
    /// Keeps the restored unlinked files from being reclaimed before the ranks reopen them.
    orphans: Mutex<Vec<Arc<CachedFile>>>,
}

impl TreeCheckpoints {
    /// Fills the tree of a new attempt from the job's last checkpoint, or else from its input. This
    /// frees everything else that earlier attempts wrote, so they must be unable to commit.
    pub async fn start(
        mount: Arc<TreeMount>,
        input: &JobInput,
        saved: Option<&[u8]>,
    ) -> Result<Self, TreeCheckpointError> {
        use TreeCheckpointError::{Restore, Start};
        let storage = mount.rollback.get().ok_or(Start(FileError::Invalid))?.clone();
        let Some(saved) = saved else {
            storage.take_over(&BTreeSet::new()).await.map_err(Start)?;
            let directory = input.populate(mount).await.map_err(Start)?;
            return Ok(Self::new(directory.list(), directory, storage, PieceSet::default()));
        };
        let SavedJobTree { inputs, records, log } = faasm_wire::decode("file checkpoint", saved)?;
        let end = log.saturating_add(records.len() as u64);
        storage.create_log(log, records.into()).await.map_err(Restore)?;
        mount.refresh().await.map_err(Restore)?;
        if mount.state.lock().replay.end() != end {
            return Err(Restore(FileError::Exists));
        }
        let (pieces, orphans) = mount.with_tree(|tree| (pieces_of(tree), orphans_of(tree)));
        let orphans = orphans.into_iter().map(|file| mount.open_file(file));
        let orphans = Mutex::new(orphans.collect::<Result<_, _>>().map_err(Restore)?);
        storage.take_over(&pieces).await.map_err(Restore)?;
        let directory = JobDirectory::open(mount, input.client_paths.clone()).await;
        let inputs =
            inputs.into_iter().map(|(path, inode, version, mode)| (path, (inode, version, mode)));
        Ok(Self {
            orphans,
            ..Self::new(inputs.collect(), directory.map_err(Restore)?, storage, pieces)
        })
    }

    fn new(
        inputs: TreeListing,
        directory: JobDirectory,
        storage: Arc<dyn RollbackStorage>,
        pieces: PieceSet,
    ) -> Self {
        Self {
            directory,
            inputs,
            storage,
            has_inputs: OnceCell::new(),
            pinned_until_ms: Arc::new(AsyncMutex::new(PieceId::newest_ms(&pieces))),
            retained: Mutex::new(vec![pieces]),
            orphans: Mutex::default(),
        }
    }

    pub fn directory(&self) -> &JobDirectory {
        &self.directory
    }

    /// The files that were submitted with the job.
    pub fn inputs(&self) -> &TreeListing {
        &self.inputs
    }

    /// Completes the lazy upload, so that a checkpoint does not depend on the client.
    pub async fn fetch_inputs(&self) -> Result<(), TreeCheckpointError> {
        let fetched = self.has_inputs.get_or_try_init(|| self.directory.mount.fetch_lazy_parts());
        fetched.await.copied().map_err(TreeCheckpointError::Inputs)
    }

    /// Saves the tree. All ranks must have stopped and flushed their files.
    pub async fn capture(&self) -> Result<TreeCheckpoint, TreeCheckpointError> {
        self.orphans.lock().clear();
        let (mount, storage) = (self.directory.mount.clone(), self.storage.clone());
        let inputs = self.inputs.iter();
        let inputs = inputs.map(|(path, it)| (path.clone(), it.0, it.1, it.2)).collect();
        let mut until_ms = self.pinned_until_ms.clone().lock_owned().await;
        let capture = async move {
            // If the pin can still be changed afterwards, no later attempt has added to this list.
            let deferred = storage.deferred_pieces().await?;
            storage.pin(u64::MAX).await?;
            let copied = mount.copy_log().await;
            if let Ok((.., pieces)) = &copied {
                *until_ms = PieceId::newest_ms(pieces).max(*until_ms);
            }
            storage.pin(*until_ms).await?;
            let (log, records, pieces) = copied?;
            let bytes = faasm_wire::encode(&SavedJobTree { inputs, records, log });
            Ok(TreeCheckpoint { bytes: Bytes::from_owner(bytes), pieces, deferred })
        };
        let checkpoint = self.directory.mount.uninterrupted(capture).await;
        let checkpoint = checkpoint.map_err(TreeCheckpointError::Capture)?;
        self.retained.lock().push(checkpoint.pieces.clone());
        Ok(checkpoint)
    }

    /// Call this if the capture has failed. It may have left all pieces pinned, also later ones.
    pub async fn reset_pin(&self) -> Result<(), FileError> {
        let (until_ms, storage) =
            (self.pinned_until_ms.clone().lock_owned().await, self.storage.clone());
        self.directory.mount.uninterrupted(async move { storage.pin(*until_ms).await }).await
    }

    /// Frees what only earlier checkpoints needed. Call it before the next capture.
    pub async fn committed(&self, checkpoint: TreeCheckpoint) {
        *self.retained.lock() = vec![checkpoint.pieces];
        self.free(checkpoint.deferred).await;
    }

    /// Gives up a checkpoint that was certainly not committed, so that repeated failures do not
    /// exhaust the quota.
    pub async fn abandoned(&self, checkpoint: TreeCheckpoint) {
        self.retained.lock().retain(|pieces| !Arc::ptr_eq(pieces, &checkpoint.pieces));
        self.free(checkpoint.deferred).await;
    }

    async fn free(&self, mut unused: Vec<PieceId>) {
        for pieces in self.retained.lock().iter() {
            unused.retain(|piece| !pieces.contains(piece));
        }
        // Without a checkpoint, a restart needs the input files again.
        unused.retain(|piece| !piece.is_lazy());
        if let Err(error) = self.storage.delete_deferred(unused).await {
            tracing::warn!(%error, "failed to free a job's old file data; will retry");
        }
    }
}

impl TreeMount {
    /// Returns the current log's id and records, and the pieces that the tree uses at its end.
    async fn copy_log(&self) -> Result<(u64, Vec<u8>, PieceSet), FileError> {
        let (log, len, pieces) = {
            let _guard = self.refreshes.replay_lock.lock().await;
            self.catch_up(u64::MAX).await?;
            let replay = &self.state.lock().replay;
            (replay.log(), replay.sizes().1, pieces_of(&replay.tree))
        };
        if len > MAX_LOG_BYTES {
            return Err(FileError::TooLarge);
        }
        let mut records = vec![0; len as usize];
        match self.fetch_exact(ByteSource::Log(log), log, &mut records).await? {
            true => Ok((log, records, pieces)),
            false => Err(FileError::Unavailable),
        }
    }
}

fn pieces_of(tree: &FileTree) -> PieceSet {
    Arc::new(tree.usage().pieces().map(|(piece, _)| piece).collect())
}

fn orphans_of(tree: &FileTree) -> Vec<Inode> {
    tree.files().map(|(file, _)| file).filter(|file| !tree.is_linked(*file)).collect()
}
