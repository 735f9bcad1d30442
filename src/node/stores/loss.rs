//! Lets a recovery accept that a node has lost its state or its blobs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use faasm_types::id::{ClusterId, NodeId};

use super::contents::{DirectoryContents, FIRST_BLOB_DIRECTORY, exists};
use super::error::{StoreCheckError, io_error};
use super::label::{StoreLabels, accept_older_state};
use crate::BLOBS_DIR;
use crate::blob_location::BUCKET_FILE;

/// The stores without which an only member does not start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostStores {
    /// The state's directory, or the part of it that is missing or empty.
    pub state: Option<PathBuf>,
    pub blobs: bool,
}

impl LostStores {
    pub(super) fn of(dir: &Path, contents: DirectoryContents) -> Result<Self, StoreCheckError> {
        let lost = contents.lost();
        // With a bucket, the directory is only a cache.
        let blobs = lost.blobs && !exists(&dir.join(BUCKET_FILE))?;
        Ok(Self { state: lost.state_path(dir), blobs })
    }

    pub fn any(&self) -> bool {
        self.state.is_some() || self.blobs
    }
}

/// Finds the stores that a stopped node has lost. Fails if a store is that of another node. Changes
/// nothing.
pub fn lost_stores(
    dir: &Path,
    me: NodeId,
    cluster: ClusterId,
) -> Result<LostStores, StoreCheckError> {
    let labels = StoreLabels::read(dir, me, cluster)?;
    LostStores::of(dir, DirectoryContents::read(dir, labels.any())?)
}

/// Whether the state of a stopped node is an earlier one than that with which it last ran.
pub fn has_earlier_state(
    dir: &Path,
    me: NodeId,
    cluster: ClusterId,
) -> Result<bool, StoreCheckError> {
    let is_present = lost_stores(dir, me, cluster)?.state.is_none();
    Ok(is_present && StoreLabels::read(dir, me, cluster)?.is_state_older())
}

/// Accepts the loss of the stores that [`lost_stores`] finds, and deletes no data. The caller
/// salvages the state, which creates its missing parts.
pub fn accept_loss(dir: &Path, me: NodeId, cluster: ClusterId) -> Result<(), StoreCheckError> {
    let lost = lost_stores(dir, me, cluster)?;
    let blobs = dir.join(BLOBS_DIR);
    if lost.blobs {
        fs::create_dir_all(blobs.join(FIRST_BLOB_DIRECTORY)).map_err(io_error(&blobs))?;
        sync_directory(&blobs)?;
        sync_directory(dir)?;
    }
    accept_older_state(dir).map_err(io_error(&blobs))
}

fn sync_directory(dir: &Path) -> Result<(), StoreCheckError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error(dir))
}
