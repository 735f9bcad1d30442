//! Applies atomic puts of whole files, and conditional changes. Pure.

use super::extents::FileExtents;
use super::{
    ApplyResult, EntryKind, FileTree, MAX_ENTRIES, MAX_FILE_SIZE, TreeRecordContext, check_name,
};
use crate::change::{ByteSource, Inode, NewEntry, PutCondition, PutFile};
use crate::conditional::{ConditionalAction, ConditionalChange, EntryGuard};
use crate::error::FileError;
use crate::metadata::{FileKind, FileMetadata};

const DEFAULT_FILE_MODE: u32 = 0o644;
/// The permissions of a directory that a conditional change creates.
const DIRECTORY_MODE: u32 = 0o755;

impl FileTree {
    pub fn metadata(&self, inode: Inode) -> Result<FileMetadata, FileError> {
        Ok(FileMetadata::from_entry(inode, self.entry(inode)?))
    }

    /// The metadata of a named entry, if it exists. The empty name means the directory itself.
    pub fn child_metadata(
        &self,
        dir: Inode,
        name: &str,
    ) -> Result<Option<FileMetadata>, FileError> {
        let inode = if name.is_empty() { Some(dir) } else { self.directory(dir)?.get(name) };
        inode.map(|inode| self.metadata(inode)).transpose()
    }

    pub(super) fn apply_conditional(
        &mut self,
        change: &ConditionalChange,
        ctx: &mut TreeRecordContext,
    ) -> ApplyResult {
        let ConditionalChange { guard: EntryGuard { directory, name, condition }, action } = change;
        let checked = self.child_metadata(*directory, name).and_then(|found| {
            condition.holds(found.as_ref()).then_some(found).ok_or(FileError::Exists)
        });
        if let (Err(_), ConditionalAction::Put(put)) = (&checked, action) {
            // Inline data belongs to this change even though it fails.
            for (len, _) in put.parts.iter().filter(|(_, piece)| piece.is_none()) {
                ctx.take_inline(*len);
            }
        }
        match (action, checked?) {
            (ConditionalAction::Check, _) => Ok(0),
            (ConditionalAction::Put(put), _) => self.put(put, ctx),
            (ConditionalAction::Remove { is_directory }, _) => {
                self.remove(*directory, name, *is_directory, ctx)
            }
            (ConditionalAction::Rename { from, to }, _) => self.rename(from, to, ctx),
            (ConditionalAction::Claim, Some(found)) => self.directory_mut(found.inode).map(|_| 0),
            (ConditionalAction::CreateNested(dirs), _) => {
                let mut current = *directory;
                for (name, mode) in dirs {
                    current = match self.create_entry(current, name, &NewEntry::Directory, *mode) {
                        Err(FileError::Exists) => self.child(current, name)?,
                        created => created?,
                    };
                }
                Ok(current)
            }
            (ConditionalAction::Claim, None) => {
                self.create_entry(*directory, name, &NewEntry::Directory, DIRECTORY_MODE)
            }
        }
    }

    pub(super) fn put(&mut self, put: &PutFile, ctx: &mut TreeRecordContext) -> ApplyResult {
        // Inline data belongs to this change even if it fails.
        let source = |(len, piece): &(u64, Option<_>)| match piece {
            Some((piece, at)) => (*len, ByteSource::Piece(*piece, *at)),
            None => (*len, ctx.take_inline(*len)),
        };
        let parts: Vec<(u64, ByteSource)> = put.parts.iter().map(source).collect();
        let existing = self.directory(put.directory)?.get(&put.name);
        let before = existing.map(|inode| self.metadata(inode)).transpose()?;
        let holds = match put.condition {
            PutCondition::Any => true,
            PutCondition::Absent => before.is_none(),
            PutCondition::Exists => before.is_some(),
            PutCondition::Version(file, version) => {
                before.is_some_and(|old| (old.inode, old.attributes.version) == (file, version))
            }
        };
        if !holds {
            return Err(FileError::Exists);
        }
        if before.is_some_and(|old| old.kind == FileKind::Directory) {
            return Err(FileError::IsDirectory);
        }
        let mode = put.mode.or(before.map(|old| old.attributes.mode)).unwrap_or(DEFAULT_FILE_MODE);
        // Check everything that can fail before changing anything.
        check_name(&put.name)?;
        let len = parts.iter().try_fold(0_u64, |sum, (len, _)| sum.checked_add(*len));
        len.filter(|len| *len <= MAX_FILE_SIZE).ok_or(FileError::TooLarge)?;
        if self.entries.len() >= MAX_ENTRIES {
            return Err(FileError::NoSpace);
        }
        let kind = EntryKind::File(FileExtents::default());
        let inode = self.insert_entry(put.directory, &put.name, kind, mode)?;
        let mut offset = 0;
        for (len, source) in parts {
            self.write(inode, (offset, len), source, ctx)?;
            offset += len;
        }
        // An empty file needs a version too.
        self.mark_modified(inode, ctx.version);
        if let Some(modified) = put.modified {
            self.entry_mut(inode)?.attributes.modified = modified;
        }
        if let Some(replaced) = existing {
            self.drop_link(replaced, ctx);
        }
        Ok(inode)
    }
}
