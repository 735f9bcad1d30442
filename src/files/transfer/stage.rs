//! Stores the contents of many files, in bounded memory, before any of them appears in the tree. If
//! the operation is abandoned, the tree is unchanged and the contents are deleted.

use std::sync::Arc;

use bytes::Bytes;

use super::put::{FileUpload, MAX_INLINE_FILE, PIECE_SIZE, PutParts};
use crate::change::{Inode, TreeChange};
use crate::error::FileError;
use crate::mount::TreeMount;
use crate::tree::MAX_FILE_SIZE;

/// Small files are stored together, in packs of about this size.
const PACK_SIZE: usize = 4 << 20;
/// All files of a pack must enter the tree in one record. Otherwise the pack could be compacted and
/// deleted while only some of them refer to it.
const MAX_PACK_FILES: usize = 1_000;

/// The stored content of one file.
pub enum StagedFile {
    Empty,
    Packed(PackedFile),
    /// A large file, with pieces of its own.
    Pieces(Box<FileUpload>),
    Sparse(Box<SparseFile>),
}

/// A range of a pack.
#[derive(Debug, Clone, Copy)]
pub struct PackedFile {
    /// The index of the pack.
    pub pack: usize,
    offset: u64,
    len: u64,
}

/// A file with holes, whose data regions are stored back to back.
pub struct SparseFile {
    /// The bytes of the regions.
    pub upload: FileUpload,
    /// The offset and length of each region.
    regions: Vec<(u64, u64)>,
    size: u64,
}

impl SparseFile {
    /// The changes that give an empty file this content.
    pub fn changes(&self, file: Inode) -> Vec<TreeChange> {
        let mut changes = vec![TreeChange::Resize { file, len: self.size }];
        let mut stored = 0;
        for &(mut off, mut left) in &self.regions {
            while left > 0 {
                // All pieces but the last are full.
                let (piece, piece_len) = self.upload.pieces()[stored as usize / PIECE_SIZE];
                let at = stored % PIECE_SIZE as u64;
                let len = left.min(piece_len - at);
                changes.push(TreeChange::Write { file, off, len, piece: Some((piece, at)) });
                (off, left, stored) = (off + len, left - len, stored + len);
            }
        }
        changes
    }
}

/// Receives the contents of files, one file at a time.
pub struct FileStaging {
    mount: Arc<TreeMount>,
    /// The current file, and its bytes that are not stored yet.
    file: SparseFile,
    buffer: Vec<u8>,
    /// The memory that the finished files use.
    finished_memory: usize,
    packs: Vec<FileUpload>,
    open_pack: Vec<u8>,
    open_files: usize,
}

impl FileStaging {
    pub fn new(mount: Arc<TreeMount>) -> Self {
        let file = Self::empty_file(&mount);
        let (buffer, packs, open_pack) = (Vec::new(), Vec::new(), Vec::new());
        Self { mount, file, buffer, finished_memory: 0, packs, open_pack, open_files: 0 }
    }

    fn empty_file(mount: &Arc<TreeMount>) -> SparseFile {
        SparseFile { upload: FileUpload::new(mount.clone()), regions: Vec::new(), size: 0 }
    }

    /// The memory in use, including that of the finished files, in bytes.
    pub fn memory(&self) -> usize {
        let regions = size_of_val(self.file.regions.as_slice());
        self.finished_memory + self.open_pack.len() + self.buffer.len() + regions
    }

    /// Appends a hole to the current file.
    pub fn append_hole(&mut self, len: u64) -> Result<(), FileError> {
        let size = self.file.size.checked_add(len).filter(|size| *size <= MAX_FILE_SIZE);
        self.file.size = size.ok_or(FileError::TooLarge)?;
        Ok(())
    }

    /// Appends bytes to the current file.
    pub async fn write(&mut self, mut bytes: &[u8]) -> Result<(), FileError> {
        let (start, len) = (self.file.size, bytes.len() as u64);
        self.append_hole(len)?;
        match self.file.regions.last_mut() {
            Some(last) if last.0 + last.1 == start => last.1 += len,
            _ => self.file.regions.push((start, len)),
        }
        while !bytes.is_empty() {
            let (now, rest) = bytes.split_at(bytes.len().min(PIECE_SIZE - self.buffer.len()));
            self.buffer.extend_from_slice(now);
            bytes = rest;
            if self.buffer.len() == PIECE_SIZE {
                self.file.upload.add_piece(std::mem::take(&mut self.buffer).into()).await?;
            }
        }
        Ok(())
    }

    /// Completes the current file and begins the next.
    pub async fn finish_file(&mut self) -> Result<StagedFile, FileError> {
        let mut file = std::mem::replace(&mut self.file, Self::empty_file(&self.mount));
        let bytes = std::mem::take(&mut self.buffer);
        let has_holes = file.regions.iter().map(|(_, len)| len).sum::<u64>() < file.size;
        if has_holes || file.size > MAX_INLINE_FILE as u64 {
            file.upload.add_piece(bytes.into()).await?;
            self.finished_memory += size_of::<SparseFile>()
                + size_of_val(file.upload.pieces())
                + size_of_val(file.regions.as_slice());
            return Ok(match has_holes {
                true => StagedFile::Sparse(Box::new(file)),
                false => StagedFile::Pieces(Box::new(file.upload)),
            });
        }
        if bytes.is_empty() {
            return Ok(StagedFile::Empty);
        }
        let (pack, at) = (self.packs.len(), self.open_pack.len() as u64);
        self.open_pack.extend_from_slice(&bytes);
        self.open_files += 1;
        if self.open_pack.len() >= PACK_SIZE || self.open_files == MAX_PACK_FILES {
            self.store_pack().await?;
        }
        Ok(StagedFile::Packed(PackedFile { pack, offset: at, len: file.size }))
    }

    /// Stores the last pack; call it after the last file. A pack with a single file stays in
    /// memory, and is stored inline in the log.
    pub async fn finish(&mut self) -> Result<(), FileError> {
        if self.open_files > 1 { self.store_pack().await } else { Ok(()) }
    }

    async fn store_pack(&mut self) -> Result<(), FileError> {
        let mut pack = FileUpload::new(self.mount.clone());
        pack.add_pack(std::mem::take(&mut self.open_pack).into()).await?;
        self.packs.push(pack);
        self.open_files = 0;
        Ok(())
    }

    /// The parts of a small file, and its inline data.
    pub fn parts(&self, file: PackedFile) -> (PutParts, Bytes) {
        if let Some(pack) = self.packs.get(file.pack) {
            return (vec![(file.len, Some((pack.pieces()[0].0, file.offset)))], Bytes::new());
        }
        debug_assert_eq!(file.len, self.open_pack.len() as u64, "only a lone file is inline");
        (vec![(file.len, None)], Bytes::copy_from_slice(&self.open_pack))
    }

    /// See [`FileUpload::set_referenced`].
    pub fn set_referenced(&mut self, pack: usize, is_referenced: bool) {
        if let Some(pack) = self.packs.get_mut(pack) {
            pack.set_referenced(is_referenced);
        }
    }
}
