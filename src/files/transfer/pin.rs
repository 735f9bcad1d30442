//! Keeps one instant of a tree readable while writers continue.
//!
//! A pin is a hazard pointer with a lease. The reader first publishes a pin on all of the tree's
//! storage, then catches up with the log, and then narrows the pin to what that tree refers to. A
//! node that deletes a log or a piece reads the pins after the change that made it garbage. So
//! either that node sees the pin, or the reader sees the change and does not need the data.
//!
//! Stored data is immutable. If a pin expires, or a node of protocol version 12 ignores it, a read
//! may therefore fail, but never returns the data of another instant.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::change::ByteSource;
use crate::error::FileError;
use crate::log::{PinnedStorage, TreeLog, TreePinChange};
use crate::mount::TreeMount;
use crate::tree::FileTree;
use crate::tree::extents::FileExtent;

/// Several renewals in a row may fail before a lease expires.
const RENEWALS_PER_LEASE: u32 = 6;
/// A read times out if a failover is slow. The attempts together last longer than a minute.
const READ_ATTEMPTS: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PinnedReadError {
    #[error(transparent)]
    File(#[from] FileError),
    /// The current tree lacks the data too, as after the loss of a shard.
    #[error("some of its data is lost")]
    Lost,
    #[error("it was changed or deleted, and its earlier content was not retained")]
    NotRetained,
}

/// A tree at one position of its log. The pin is renewed in the background until this is dropped.
pub struct PinnedTree {
    mount: Arc<TreeMount>,
    tree: Arc<FileTree>,
    log: u64,
    /// Reads that log, which `mount` forgets after a few compactions.
    log_reader: TreeMount,
    _release: oneshot::Sender<()>,
}

impl TreeMount {
    /// Pins the tree with every change that was committed before the call. If this node fails, the
    /// storage is freed after `lease`. If the disks are too full to store the pin, the result stays
    /// readable only while its files are unchanged.
    pub async fn pin(self: &Arc<Self>, lease: Duration) -> Result<PinnedTree, FileError> {
        let mount = self.clone();
        self.uninterrupted(async move { mount.acquire_pin(lease).await }).await
    }

    async fn acquire_pin(self: Arc<Self>, lease: Duration) -> Result<PinnedTree, FileError> {
        let (store, id) = (self.shared_log()?.clone(), rand::random());
        let is_stored = match store.change_pin(id, TreePinChange::Acquire { lease }).await {
            Ok(()) => true,
            // A primary of protocol version 12 applies the quota to pins.
            Err(
                error @ (FileError::NoSpace
                | FileError::Quota
                | FileError::Damaged
                | FileError::Irreparable),
            ) => {
                tracing::warn!(%error, "failed to pin a file tree; reading it without a pin");
                false
            }
            Err(error) => return Err(error),
        };
        // After an error, the pin is left to expire.
        let (tree, log, reader) = {
            let _guard = self.refreshes.replay_lock.lock().await;
            self.catch_up(u64::MAX).await?;
            let state = self.state.lock();
            (state.replay.tree.clone(), state.replay.log(), store.fork_reader())
        };
        let (release, released) = oneshot::channel();
        if is_stored {
            let newest = tree.usage().pieces().map(|(piece, _)| piece.created_ms).max();
            let storage = PinnedStorage { log, pieces_until_ms: newest.unwrap_or(0) };
            let runtime = self.runtime.as_ref().expect("a tree with a log has a runtime");
            runtime.spawn(hold(store, id, storage, lease, released));
        }
        let log_reader = Self::for_fetching(reader, self.budget.clone());
        Ok(PinnedTree { mount: self, tree, log, log_reader, _release: release })
    }
}

/// Renews a pin until `released` is closed, and then releases it.
async fn hold(
    store: Arc<dyn TreeLog>,
    id: u64,
    storage: PinnedStorage,
    lease: Duration,
    mut released: oneshot::Receiver<()>,
) {
    loop {
        match store.change_pin(id, TreePinChange::Renew(storage)).await {
            Ok(()) => {}
            Err(FileError::NotFound) => {
                tracing::warn!("the pin of a file tree has expired");
                return;
            }
            Err(error) => tracing::warn!(%error, "failed to renew the pin of a file tree"),
        }
        if tokio::time::timeout(lease / RENEWALS_PER_LEASE, &mut released).await.is_ok() {
            break;
        }
    }
    if let Err(error) = store.change_pin(id, TreePinChange::Release).await {
        tracing::warn!(%error, "failed to release the pin of a file tree; leaving it to expire");
    }
}

impl PinnedTree {
    pub fn tree(&self) -> &FileTree {
        &self.tree
    }

    /// Copies the data of each extent of [`tree`](Self::tree) to its offset in `buffer`.
    pub(crate) async fn read(
        &self,
        parts: Vec<(usize, FileExtent)>,
        buffer: &mut [u8],
    ) -> Result<(), PinnedReadError> {
        let (in_log, in_pieces): (Vec<_>, Vec<_>) =
            parts.into_iter().partition(|(_, extent)| matches!(extent.source, ByteSource::Log(_)));
        if !self.gather(&self.log_reader, &in_log, buffer).await? {
            return Err(PinnedReadError::NotRetained);
        }
        if self.gather(&self.mount, &in_pieces, buffer).await? {
            return Ok(());
        }
        self.mount.refresh().await?;
        let is_in_use = self.mount.with_tree(|current| {
            in_pieces.iter().all(|(_, extent)| {
                matches!(extent.source, ByteSource::Piece(piece, _) if current.usage().uses(piece))
            })
        });
        Err(if is_in_use { PinnedReadError::Lost } else { PinnedReadError::NotRetained })
    }

    async fn gather(
        &self,
        from: &TreeMount,
        parts: &[(usize, FileExtent)],
        buffer: &mut [u8],
    ) -> Result<bool, FileError> {
        for _ in 0..READ_ATTEMPTS {
            match from.gather(parts.to_vec(), self.log, buffer).await {
                Err(FileError::Unavailable) => {}
                result => return result,
            }
        }
        Err(FileError::Unavailable)
    }
}
