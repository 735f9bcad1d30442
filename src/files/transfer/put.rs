//! Atomic uploads. The data is stored piece by piece, and then a single change creates the file.

use std::sync::Arc;

use bytes::Bytes;

use crate::change::{Inode, PieceId, PutCondition, PutFile, TreeChange};
use crate::conditional::{ConditionalAction, EntryCondition, EntryGuard};
use crate::error::FileError;
use crate::mount::TreeMount;

pub const PIECE_SIZE: usize = 8 << 20;
/// All pieces of a file must be listed in one record.
pub const MAX_PUT_SIZE: u64 = 64 << 30;
/// Files up to this size are stored inline in the log.
pub const MAX_INLINE_FILE: usize = 64 << 10;

/// The parts of a file, as in [`PutFile`].
pub type PutParts = Vec<(u64, Option<(PieceId, u64)>)>;

/// Where a file is put, and with which metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PutDestination {
    pub directory: Inode,
    /// An existing file of this name is replaced.
    pub name: String,
    /// Defaults to the mode of the file that is replaced.
    pub mode: Option<u32>,
    /// Nanoseconds since the Unix epoch; defaults to the current time.
    pub modified: Option<u64>,
    /// If this does not hold, the put fails with [`FileError::Exists`].
    pub condition: PutCondition,
}

impl PutDestination {
    fn into_change(self, parts: PutParts, condition: EntryCondition) -> TreeChange {
        let Self { directory, name, mode, modified, condition: only } = self;
        let put = PutFile { directory, name: name.clone(), mode, modified, condition: only, parts };
        match condition.is_empty() {
            true => TreeChange::Put(Box::new(put)),
            false => EntryGuard { directory, name, condition }.change(ConditionalAction::Put(put)),
        }
    }
}

/// Pieces that no file refers to yet. Dropping this deletes them, unless they are referenced.
pub struct FileUpload {
    mount: Arc<TreeMount>,
    pieces: Vec<(PieceId, u64)>,
    len: u64,
    is_referenced: bool,
}

impl FileUpload {
    /// The tree must not be private.
    pub fn new(mount: Arc<TreeMount>) -> Self {
        Self { mount, pieces: Vec::new(), len: 0, is_referenced: false }
    }

    /// Stores the next piece, which has [`PIECE_SIZE`] bytes unless it is the last one.
    pub async fn add_piece(&mut self, bytes: Bytes) -> Result<(), FileError> {
        self.store(bytes, 0).await
    }

    /// Stores a piece that holds the data of several files.
    pub(crate) async fn add_pack(&mut self, bytes: Bytes) -> Result<(), FileError> {
        let len = u32::try_from(bytes.len()).map_err(|_| FileError::TooLarge)?;
        self.store(bytes, len).await
    }

    async fn store(&mut self, bytes: Bytes, pack_len: u32) -> Result<(), FileError> {
        let len = bytes.len() as u64;
        if len == 0 {
            return Ok(());
        }
        if self.len + len > MAX_PUT_SIZE {
            return Err(FileError::TooLarge);
        }
        let log = self.mount.log.clone().ok_or(FileError::Unavailable)?;
        let piece = PieceId::random(pack_len);
        // Record the piece first, so that a partly written one is deleted too.
        self.pieces.push((piece, len));
        log.put_piece(piece, vec![bytes]).await?;
        self.len += len;
        Ok(())
    }

    /// The pieces with their lengths, in order.
    pub fn pieces(&self) -> &[(PieceId, u64)] {
        &self.pieces
    }

    /// The parts of a file that consists of these pieces.
    pub fn parts(&self) -> PutParts {
        self.pieces.iter().map(|(piece, len)| (*len, Some((*piece, 0)))).collect()
    }

    /// Must be set before a change that refers to the pieces is sent, and may be cleared if the
    /// change was certainly rejected.
    pub fn set_referenced(&mut self, is_referenced: bool) {
        self.is_referenced = is_referenced;
    }

    /// Creates the file from the stored pieces.
    pub async fn finish(self, destination: PutDestination) -> Result<Inode, FileError> {
        self.finish_if(destination, EntryCondition::default()).await
    }

    /// Like [`finish`](Self::finish), but fails with [`FileError::Exists`] unless the condition
    /// holds for the existing entry.
    pub async fn finish_if(
        mut self,
        destination: PutDestination,
        condition: EntryCondition,
    ) -> Result<Inode, FileError> {
        self.is_referenced = true;
        let result =
            self.mount.commit_change(destination.into_change(self.parts(), condition)).await;
        // After `Unavailable`, the change may have been applied.
        self.is_referenced = matches!(result, Ok(_) | Err(FileError::Unavailable));
        result
    }
}

impl Drop for FileUpload {
    fn drop(&mut self) {
        let is_garbage = !self.is_referenced && !self.pieces.is_empty();
        if let Some(log) = self.mount.log.as_ref().filter(|_| is_garbage) {
            log.delete_pieces(self.pieces.iter().map(|(piece, _)| *piece).collect());
        }
    }
}

impl TreeMount {
    /// Puts a file of at most [`MAX_INLINE_FILE`] bytes.
    pub async fn put_small(&self, to: PutDestination, bytes: Bytes) -> Result<Inode, FileError> {
        self.put_small_if(to, bytes, EntryCondition::default()).await
    }

    /// Like [`put_small`](Self::put_small), but fails with [`FileError::Exists`] unless the
    /// condition holds for the existing entry.
    pub async fn put_small_if(
        &self,
        destination: PutDestination,
        bytes: Bytes,
        condition: EntryCondition,
    ) -> Result<Inode, FileError> {
        let parts = if bytes.is_empty() { vec![] } else { vec![(bytes.len() as u64, None)] };
        let change = destination.into_change(parts, condition);
        let mut results = self.commit_changes(vec![change], vec![bytes], None).await?;
        results.pop().unwrap_or(Err(FileError::Unavailable))
    }
}
