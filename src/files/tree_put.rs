//! Applies atomic puts of whole files, and conditional changes. Pure.

use super::{FileTree, MAX_ENTRIES, MAX_FILE, TreeTurn, check_name};
use crate::files::FileAbout;
use crate::files::change::{ByteSource, Inode, NewEntry, PutCondition, PutFile};
use crate::files::conditional::{ConditionalAction, ConditionalChange, EntryGuard};
use crate::files::error::FileError;
use crate::files::extents::FileExtents;
use crate::files::tree::EntryKind;

const MODE: u32 = 0o644;
/// The permissions of a directory that a conditional change creates.
const FOLDER_MODE: u32 = 0o755;

impl FileTree {
    pub fn about(&self, number: Inode) -> Result<FileAbout, FileError> {
        Ok(FileAbout::of(number, self.entry(number)?))
    }

    /// The metadata of a named entry, if it exists. The empty name means the directory itself.
    pub fn about_child(&self, folder: Inode, name: &str) -> Result<Option<FileAbout>, FileError> {
        let number = if name.is_empty() { Some(folder) } else { self.folder(folder)?.get(name) };
        number.map(|number| self.about(number)).transpose()
    }

    pub(super) fn conditional(
        &mut self,
        change: &ConditionalChange,
        turn: &mut TreeTurn<'_>,
    ) -> Result<u64, FileError> {
        let ConditionalChange { guard: EntryGuard { folder, name, condition }, action } = change;
        let checked = self.about_child(*folder, name).and_then(|found| {
            condition.holds(found.as_ref()).then_some(found).ok_or(FileError::Exists)
        });
        if let (Err(_), ConditionalAction::Put(put)) = (&checked, action) {
            // Inline data belongs to this change even though it fails.
            for (len, _) in put.parts.iter().filter(|(_, piece)| piece.is_none()) {
                turn.take(*len);
            }
        }
        match (action, checked?) {
            (ConditionalAction::Check, _) => Ok(0),
            (ConditionalAction::Put(put), _) => self.put(put, turn),
            (ConditionalAction::Remove { is_folder }, _) => {
                self.remove(*folder, name, *is_folder, turn)
            }
            (ConditionalAction::Rename { from, to }, _) => self.rename(from, to, turn),
            (ConditionalAction::Claim, Some(found)) => self.names(found.number).map(|_| 0),
            (ConditionalAction::MakeNested(dirs), _) => {
                let mut at = *folder;
                for (name, mode) in dirs {
                    at = match self.make(at, name, &NewEntry::Folder, *mode) {
                        Err(FileError::Exists) => self.child(at, name)?,
                        made => made?,
                    };
                }
                Ok(at)
            }
            (ConditionalAction::Claim, None) => {
                self.make(*folder, name, &NewEntry::Folder, FOLDER_MODE)
            }
        }
    }

    pub(super) fn put(&mut self, put: &PutFile, turn: &mut TreeTurn<'_>) -> Result<u64, FileError> {
        // Inline data belongs to this change even if it fails.
        let source = |(len, piece): &(u64, Option<_>)| match piece {
            Some((piece, at)) => (*len, ByteSource::Piece(*piece, *at)),
            None => (*len, turn.take(*len)),
        };
        let parts: Vec<(u64, ByteSource)> = put.parts.iter().map(source).collect();
        let there = self.folder(put.folder)?.get(&put.name);
        let before = match there {
            Some(there) => Some((there, self.entry(there)?)),
            None => None,
        };
        let is_so = match put.only {
            PutCondition::Any => true,
            PutCondition::Missing => before.is_none(),
            PutCondition::Exists => before.is_some(),
            PutCondition::Is(file, version) => {
                before.is_some_and(|(there, entry)| (there, entry.facts.version) == (file, version))
            }
        };
        if !is_so {
            return Err(FileError::Exists);
        }
        if before.is_some_and(|(_, entry)| matches!(entry.kind, EntryKind::Folder(_))) {
            return Err(FileError::IsFolder);
        }
        let mode = before.map(|(_, entry)| entry.facts.mode);
        let mode = put.mode.or(mode).unwrap_or(MODE);
        // Check everything that can fail before changing anything.
        check_name(&put.name)?;
        let len = parts.iter().try_fold(0_u64, |sum, (len, _)| sum.checked_add(*len));
        len.filter(|len| *len <= MAX_FILE).ok_or(FileError::TooBig)?;
        if self.entries.len() >= MAX_ENTRIES {
            return Err(FileError::Full);
        }
        let number =
            self.create(put.folder, &put.name, EntryKind::File(FileExtents::default()), mode)?;
        self.fill(number, &parts, turn)?;
        if let Some(modified) = put.modified {
            self.entry_mut(number)?.facts.modified = modified;
        }
        if let Some(replaced) = there {
            self.unlinked(replaced, turn);
        }
        Ok(number)
    }

    fn fill(
        &mut self,
        file: Inode,
        parts: &[(u64, ByteSource)],
        turn: &mut TreeTurn<'_>,
    ) -> Result<(), FileError> {
        let mut at = 0;
        for (len, from) in parts {
            self.write(file, (at, *len), *from, turn)?;
            at += len;
        }
        // An empty file needs a version too.
        self.written(file, turn.version);
        Ok(())
    }
}
