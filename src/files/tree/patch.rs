//! Applies atomic multi-range writes. Pure.

use super::{ApplyResult, FileTree, TreeRecordContext};
use crate::change::{ByteSource, FilePatch};
use crate::error::FileError;

impl FileTree {
    pub(super) fn patch(&mut self, patch: &FilePatch, ctx: &mut TreeRecordContext) -> ApplyResult {
        let size = patch.parts.iter().map(|(_, len, _)| *len).sum();
        // If the patch is rejected, nothing refers to its piece.
        ctx.effects.unused.extend(patch.piece);
        // Inline data belongs to this change even if it is rejected.
        let data = match patch.piece {
            Some(piece) => ByteSource::Piece(piece, 0),
            None => ctx.take_inline(size),
        };
        if self.entry(patch.file)?.attributes.version != patch.version {
            return Err(FileError::Locked);
        }
        for (off, len, at) in &patch.parts {
            self.write(patch.file, (*off, *len), data.skip(*at), ctx)?;
        }
        self.resize(patch.file, patch.len, ctx)?;
        Ok(ctx.version)
    }
}
