//! Applies atomic multi-range writes. Pure.

use super::{FileTree, TreeTurn};
use crate::files::change::{ByteSource, FilePatch};
use crate::files::error::FileError;

impl FileTree {
    pub(super) fn patch(
        &mut self,
        patch: &FilePatch,
        turn: &mut TreeTurn<'_>,
    ) -> Result<u64, FileError> {
        let size = patch.parts.iter().map(|(_, len, _)| *len).sum();
        // If the patch is rejected, nothing refers to its piece.
        turn.effects.unused.extend(patch.piece);
        // Inline data belongs to this change even if it is rejected.
        let data = match patch.piece {
            Some(piece) => ByteSource::Piece(piece, 0),
            None => turn.take(size),
        };
        if self.entry(patch.file)?.facts.version != patch.version {
            return Err(FileError::Locked);
        }
        for (off, len, at) in &patch.parts {
            self.write(patch.file, (*off, *len), data.skip(*at), turn)?;
        }
        self.resize(patch.file, patch.len, turn)?;
        Ok(turn.version)
    }
}
