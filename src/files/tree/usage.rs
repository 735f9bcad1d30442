//! How many bytes of the log and of each piece the files of a tree still refer to. Pure.

use std::collections::HashMap;

use super::extents::FileExtent;
use crate::change::{ByteSource, PieceId};

/// Reference counts of a tree's storage, in bytes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorageUsage {
    in_log: u64,
    pieces: HashMap<PieceId, u64>,
}

impl StorageUsage {
    /// Counts an extent that a file gained.
    pub fn add(&mut self, extent: &FileExtent) {
        match extent.source {
            ByteSource::Log(_) => self.in_log += extent.len,
            ByteSource::Piece(..) if extent.len == 0 => {}
            ByteSource::Piece(piece, _) => *self.pieces.entry(piece).or_default() += extent.len,
        }
    }

    /// Counts an extent that a file lost. Returns its piece if no file refers to it any more.
    pub fn remove(&mut self, extent: &FileExtent) -> Option<PieceId> {
        let ByteSource::Piece(piece, _) = extent.source else {
            self.in_log -= extent.len;
            return None;
        };
        let live = self.pieces.get_mut(&piece);
        debug_assert!(live.is_some(), "removed an extent that was never counted");
        let live = live?;
        *live -= extent.len;
        (*live == 0).then(|| self.pieces.remove(&piece)).map(|_| piece)
    }

    /// The bytes of file data that are in the log.
    pub fn in_log(&self) -> u64 {
        self.in_log
    }

    /// Whether a file refers to this piece.
    pub fn uses(&self, piece: PieceId) -> bool {
        self.pieces.contains_key(&piece)
    }

    /// Each piece that is in use, with its number of live bytes.
    pub fn pieces(&self) -> impl Iterator<Item = (PieceId, u64)> + '_ {
        self.pieces.iter().map(|(piece, live)| (*piece, *live))
    }
}
