//! Resolves parts of lazily uploaded files through the user's content cache, which holds data that
//! earlier jobs uploaded.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::change::PieceId;
use crate::error::FileError;
use crate::log::ContentCache;

/// The parts of one job's files that are known to be in the content cache.
pub struct ContentCacheIndex {
    pub cache: Arc<dyn ContentCache>,
    /// The name in the content cache of each part that this node has read.
    names: Mutex<HashMap<PieceId, Arc<str>>>,
}

impl ContentCacheIndex {
    pub fn new(cache: Arc<dyn ContentCache>) -> Self {
        Self { cache, names: Mutex::default() }
    }

    pub fn insert(&self, piece: PieceId, name: &str) {
        self.names.lock().insert(piece, name.into());
    }

    /// Fails with [`FileError::NotFound`] if the part's name is unknown or its content has expired.
    pub async fn read(&self, piece: PieceId, offset: u64, max: u64) -> Result<Bytes, FileError> {
        let name = self.names.lock().get(&piece).cloned().ok_or(FileError::NotFound)?;
        let found = self.cache.read(&name, offset, max).await;
        if found == Err(FileError::NotFound) {
            self.names.lock().remove(&piece);
        }
        found
    }
}
