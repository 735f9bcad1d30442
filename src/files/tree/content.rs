//! Changes to the contents of files. Each keeps the tree's storage usage up to date. Pure.

use super::extents::{FileExtent, FileExtents};
use super::usage::StorageUsage;
use super::{
    ApplyResult, ChangedBytes, EntryKind, FileTree, MAX_FILE_SIZE, TreeEntry, TreeRecordContext,
};
use crate::change::{ByteSource, Inode, WriteBack, WriteTarget};
use crate::error::FileError;

impl FileTree {
    /// Which parts of the log and of pieces the files refer to.
    pub fn usage(&self) -> &StorageUsage {
        &self.usage
    }

    /// All regular files, unlinked ones included, in no particular order.
    pub fn files(&self) -> impl Iterator<Item = (Inode, &FileExtents)> + '_ {
        self.entries.iter().filter_map(|(number, entry)| match &entry.kind {
            EntryKind::File(extents) => Some((*number, extents)),
            _ => None,
        })
    }

    /// The extents of a regular file.
    pub fn extents(&self, file: Inode) -> Result<&FileExtents, FileError> {
        match &self.entry(file)?.kind {
            EntryKind::File(extents) => Ok(extents),
            EntryKind::Directory(_) => Err(FileError::IsDirectory),
            EntryKind::Link(_) => Err(FileError::Invalid),
        }
    }

    /// Records where bytes of files are stored, without changing their times or versions.
    pub fn relocate(&mut self, moved: impl IntoIterator<Item = (Inode, FileExtent)>) {
        let Self { entries, usage, .. } = self;
        for (file, extent) in moved {
            if let Some(TreeEntry { kind: EntryKind::File(extents), .. }) = entries.get_mut(&file) {
                usage.add(&extent);
                extents.write(extent, |old| _ = usage.remove(&old));
            }
        }
    }

    pub(super) fn write(
        &mut self,
        file: Inode,
        (off, len): (u64, u64),
        source: ByteSource,
        ctx: &mut TreeRecordContext,
    ) -> ApplyResult {
        let end =
            off.checked_add(len).filter(|end| *end <= MAX_FILE_SIZE).ok_or(FileError::TooLarge)?;
        let (extents, usage) = self.contents(file)?;
        let extent = FileExtent { off, len, source };
        usage.add(&extent);
        extents.write(extent, |old| ctx.effects.unused.extend(usage.remove(&old)));
        ctx.record_change(ChangedBytes::Range(file, off..end));
        self.mark_modified(file, ctx.version);
        Ok(0)
    }

    pub(super) fn resize(
        &mut self,
        file: Inode,
        len: u64,
        ctx: &mut TreeRecordContext,
    ) -> ApplyResult {
        if len > MAX_FILE_SIZE {
            return Err(FileError::TooLarge);
        }
        let (extents, usage) = self.contents(file)?;
        extents.resize(len, |old| ctx.effects.unused.extend(usage.remove(&old)));
        ctx.record_change(ChangedBytes::Length(file, len));
        self.mark_modified(file, ctx.version);
        Ok(0)
    }

    pub(super) fn write_back(
        &mut self,
        write: &WriteBack,
        ctx: &mut TreeRecordContext,
    ) -> ApplyResult {
        // Data after the record belongs to this change even if it is rejected.
        let data = match write.piece {
            Some(piece) => ByteSource::Piece(piece, 0),
            None => ctx.take_inline(write.target.bytes()),
        };
        // If it is rejected, nothing refers to its piece.
        ctx.effects.unused.extend(write.piece);
        let size = self.extents(write.file)?.size;
        if let Some(session) = write.fence {
            self.locks.check_session(session)?;
        }
        let ranges = match &write.target {
            WriteTarget::Ranges(ranges) => ranges.as_slice(),
            WriteTarget::End(len) => &[(size, *len)],
        };
        let mut consumed = 0;
        for (off, len) in ranges {
            self.write(write.file, (*off, *len), data.skip(consumed), ctx)?;
            consumed += len;
        }
        Ok(size)
    }

    fn contents(
        &mut self,
        file: Inode,
    ) -> Result<(&mut FileExtents, &mut StorageUsage), FileError> {
        match &mut self.entries.get_mut(&file).ok_or(FileError::NotFound)?.kind {
            EntryKind::File(extents) => Ok((extents, &mut self.usage)),
            EntryKind::Directory(_) => Err(FileError::IsDirectory),
            EntryKind::Link(_) => Err(FileError::Invalid),
        }
    }
}
