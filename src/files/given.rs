//! Resolves parts of lazily uploaded files through the user's content cache, which holds data that
//! earlier jobs uploaded.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::change::PieceId;
use super::error::FileError;
use super::log::GivenContents;

/// The parts of one job's files that are known to be in the content cache.
pub struct GivenParts {
    pub contents: Arc<dyn GivenContents>,
    /// The name in the content cache of each part that this node has read.
    known: Mutex<HashMap<PieceId, Arc<str>>>,
}

impl GivenParts {
    pub fn new(contents: Arc<dyn GivenContents>) -> Self {
        Self { contents, known: Mutex::default() }
    }

    pub fn know(&self, piece: PieceId, name: &str) {
        self.known.lock().insert(piece, name.into());
    }

    /// Fails with [`FileError::NotFound`] if the part's name is unknown or its content has expired.
    pub async fn read(&self, piece: PieceId, at: u64, most: u64) -> Result<Bytes, FileError> {
        let name = self.known.lock().get(&piece).cloned().ok_or(FileError::Missing)?;
        let found = self.contents.read(&name, at, most).await;
        if found == Err(FileError::Missing) {
            self.known.lock().remove(&piece);
        }
        found
    }
}
