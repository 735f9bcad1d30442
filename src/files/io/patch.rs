//! Atomic multi-range writes with optimistic concurrency control, which databases use to commit.

use std::sync::Arc;

use bytes::Bytes;

use crate::cache::file::CachedFile;
use crate::change::{FilePatch, Inode, PieceId, TreeChange};
use crate::error::FileError;
use crate::mount::TreeMount;
use crate::tree::MAX_FILE_SIZE;

/// A patch up to this size is stored in the log, and a larger one in a piece.
const MAX_INLINE_PATCH: usize = 256 << 10;
/// All ranges of a patch must fit in one record.
pub const MAX_PATCH_RANGES: usize = 8_000;

impl TreeMount {
    /// The current version of a file, which changes whenever its content does.
    pub async fn version(&self, file: Inode) -> Result<u64, FileError> {
        self.refresh().await?;
        self.with_tree(|tree| Ok(tree.entry(file)?.attributes.version))
    }

    /// Atomically writes ranges of a file and sets its length; returns the new version. Fails with
    /// [`FileError::Locked`], and writes nothing, if the file is not at `version`.
    pub async fn patch_file(
        self: &Arc<Self>,
        file: &Arc<CachedFile>,
        version: u64,
        (parts, len): (Vec<(u64, Bytes)>, u64),
    ) -> Result<u64, FileError> {
        let size: usize = parts.iter().map(|(_, bytes)| bytes.len()).sum();
        if parts.len() > MAX_PATCH_RANGES || len > MAX_FILE_SIZE {
            return Err(FileError::TooLarge);
        }
        // Earlier writes must not be stored on top of the patch.
        self.flush_file(file).await?;
        let (offs, bytes): (Vec<u64>, Vec<Bytes>) = parts.into_iter().unzip();
        let (mut at, mut patched) = (0, Vec::with_capacity(offs.len()));
        for (off, bytes) in offs.iter().zip(&bytes) {
            patched.push((*off, bytes.len() as u64, at));
            at += bytes.len() as u64;
        }
        let (piece, inline_data) = match &self.log {
            Some(log) if size > MAX_INLINE_PATCH => {
                let piece = PieceId::random(0);
                log.put_piece(piece, bytes).await?;
                (Some(piece), Vec::new())
            }
            Some(_) => (None, bytes),
            // The data of a private tree exists only in the cache.
            None => {
                for (off, bytes) in offs.iter().zip(&bytes) {
                    self.write_file(file, *off, bytes).await?;
                }
                self.resize_file(file, len).await?;
                (None, Vec::new())
            }
        };
        let patch = FilePatch { file: file.inode, version, parts: patched, piece, len };
        let change = TreeChange::Patch(Box::new(patch));
        let mut results = self.commit_changes(vec![change], inline_data, None).await?;
        results.pop().unwrap_or(Err(FileError::Unavailable))
    }
}
