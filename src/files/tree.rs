//! The state machine of a file tree. Every node that uses the tree applies the same changes in log
//! order, and so has the same tree. Pure.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use super::change::{ByteSource, EntryFacts, Inode, NewEntry, PieceId, ROOT, TreeChange};
use super::error::FileError;
use super::extents::FileExtents;
use super::folder::FolderNames;
use super::locks::{FileLocks, LockOwner};
use super::repeats::{LastRecords, RecordResults};
use super::usage::StorageUsage;

/// The maximum number of inodes in a tree.
pub const MAX_ENTRIES: usize = 2_000_000;
/// The maximum length of a name, in bytes.
pub const MAX_NAME: usize = 255;
/// The maximum length of a symbolic link's target, in bytes.
pub const MAX_TARGET: usize = 4_096;
pub const MAX_FILE: u64 = 1 << 40;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    Folder(FolderNames),
    File(FileExtents),
    /// A symbolic link, with its target.
    Link(Arc<str>),
}

/// An inode: a file, directory or symbolic link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeEntry {
    pub kind: EntryKind,
    pub facts: EntryFacts,
}

/// A change to the data of a file, which invalidates caches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangedBytes {
    /// This range was written.
    Range(Inode, Range<u64>),
    /// The file was resized to this length.
    Length(Inode, u64),
}

/// The outcome of applying a record.
#[derive(Debug, Default)]
pub struct TreeEffects {
    /// The result of each change, such as a new inode or the offset of an append; 0 if it has none.
    pub results: Vec<Result<u64, FileError>>,
    /// The changed data, with the index of the change that caused it.
    pub bytes: Vec<(usize, ChangedBytes)>,
    /// Pieces that no file refers to any more.
    pub unused: Vec<PieceId>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileTree {
    entries: HashMap<Inode, TreeEntry>,
    /// Unlinked files, and the position of the log at which each was last known to be open.
    orphans: BTreeMap<Inode, u64>,
    usage: StorageUsage,
    next: Inode,
    /// The time of the last change, which never decreases.
    now: u64,
    locks: FileLocks,
    /// The log position at which the initial contents were complete.
    filled: u64,
    last: LastRecords,
}

/// The state of the record that is being applied.
struct TreeTurn<'a> {
    /// The log position of the record, which becomes the version of the files that it changes.
    version: u64,
    /// The log position of the next unconsumed inline data.
    beside: u64,
    effects: &'a mut TreeEffects,
}

impl Default for FileTree {
    fn default() -> Self {
        let kind = EntryKind::Folder(FolderNames::new(ROOT));
        let facts = EntryFacts { mode: 0o755, links: 1, ..EntryFacts::default() };
        let entries = HashMap::from([(ROOT, TreeEntry { kind, facts })]);
        Self {
            entries,
            orphans: BTreeMap::new(),
            usage: StorageUsage::default(),
            next: ROOT + 1,
            now: 0,
            locks: FileLocks::default(),
            filled: 0,
            last: LastRecords::default(),
        }
    }
}

impl FileTree {
    pub fn entry(&self, number: Inode) -> Result<&TreeEntry, FileError> {
        self.entries.get(&number).ok_or(FileError::Missing)
    }

    pub fn folder(&self, number: Inode) -> Result<&FolderNames, FileError> {
        match &self.entry(number)?.kind {
            EntryKind::Folder(names) => Ok(names),
            _ => Err(FileError::NoFolder),
        }
    }

    /// Looks up a name in a directory.
    pub fn child(&self, folder: Inode, name: &str) -> Result<Inode, FileError> {
        self.folder(folder)?.get(name).ok_or(FileError::Missing)
    }

    /// The inode that the next new entry will get.
    pub fn next_number(&self) -> Inode {
        self.next
    }

    /// The number of inodes.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether the tree contains only the root.
    pub fn is_empty(&self) -> bool {
        self.entries.len() == 1
    }

    /// Applies a record, unless it is a duplicate.
    pub fn take_record(
        &mut self,
        id: u64,
        changes: &[TreeChange],
        now: u64,
        at: (u64, u64),
    ) -> Option<TreeEffects> {
        if self.last.has(id) {
            return None;
        }
        let effects = self.apply(changes, now, at);
        self.last.note(id, self.now, &effects.results);
        Some(effects)
    }

    /// The results of a record, if it is the last one of its sender.
    pub fn results(&self, id: u64) -> Option<&RecordResults> {
        self.last.results(id)
    }

    /// Applies changes. `now` is the sender's clock, in nanoseconds since the Unix epoch.
    /// `positions` holds the version of the record and the log position of its inline data.
    pub fn apply(&mut self, changes: &[TreeChange], now: u64, at: (u64, u64)) -> TreeEffects {
        self.now = self.now.max(now);
        let mut effects = TreeEffects::default();
        let mut turn = TreeTurn { version: at.0, beside: at.1, effects: &mut effects };
        for change in changes {
            let result = self.change(change, &mut turn);
            turn.effects.results.push(result);
        }
        // A later change of the record may have referred to a piece again.
        effects.unused.retain(|piece| !self.usage.uses(*piece));
        effects
    }

    fn change(&mut self, change: &TreeChange, turn: &mut TreeTurn<'_>) -> Result<u64, FileError> {
        match change {
            TreeChange::Make { folder, name, what, mode } => self.make(*folder, name, what, *mode),
            TreeChange::Link { folder, name, file } => self.link(*folder, name, *file),
            TreeChange::Remove { folder, name, is_folder } => {
                self.remove(*folder, name, *is_folder, turn)
            }
            TreeChange::Rename { from, to } => self.rename(from, to, turn),
            TreeChange::Write { file, off, len, piece } => {
                let from = match piece {
                    Some((piece, at)) => ByteSource::Piece(*piece, *at),
                    None => turn.take(*len),
                };
                self.write(*file, (*off, *len), from, turn)
            }
            TreeChange::Append { file, len } => {
                let from = turn.take(*len);
                let end = self.extents(*file)?.size;
                self.write(*file, (end, *len), from, turn).map(|_| end)
            }
            TreeChange::Resize { file, len } => self.resize(*file, *len, turn),
            TreeChange::Grow { file, len } => match self.extents(*file)?.size < *len {
                true => self.resize(*file, *len, turn),
                false => Ok(0),
            },
            TreeChange::WriteBack(write) => self.write_back(write, turn),
            TreeChange::Patch(patch) => self.patch(patch, turn),
            TreeChange::Times { entry, accessed, modified } => {
                let now = self.now;
                let facts = &mut self.entry_mut(*entry)?.facts;
                facts.accessed = accessed.unwrap_or(facts.accessed);
                facts.modified = modified.unwrap_or(facts.modified);
                facts.changed = now;
                Ok(0)
            }
            TreeChange::Mode { entry, mode } => {
                let now = self.now;
                let facts = &mut self.entry_mut(*entry)?.facts;
                (facts.mode, facts.changed) = (*mode & 0o7777, now);
                Ok(0)
            }
            TreeChange::Hold { files } => {
                self.hold(files, turn);
                Ok(0)
            }
            TreeChange::Reclaim { before } => Ok(self.reclaim(*before, turn)),
            TreeChange::Lock { file, lock } => {
                self.entry(*file)?;
                self.locks.lock(*file, lock.clone()).map(|()| 0)
            }
            TreeChange::Unlock { file, owner, start, end } => {
                self.locks.check_session(owner.session)?;
                self.locks.unlock(*file, *owner, *start..*end);
                Ok(0)
            }
            TreeChange::Release { session, owner } => {
                match owner {
                    Some(id) => self.locks.release(LockOwner { session: *session, id: *id }),
                    None => self.locks.evict(*session),
                }
                Ok(0)
            }
            TreeChange::Put(put) => self.put(put, turn),
            TreeChange::Conditional(change) => self.conditional(change, turn),
            TreeChange::Filled => {
                self.filled = turn.version;
                Ok(0)
            }
        }
    }

    fn entry_mut(&mut self, number: Inode) -> Result<&mut TreeEntry, FileError> {
        self.entries.get_mut(&number).ok_or(FileError::Missing)
    }

    /// The entries of a linked directory, for modification. Updates the directory's times.
    fn names(&mut self, folder: Inode) -> Result<&mut FolderNames, FileError> {
        let now = self.now;
        let entry = self.entry_mut(folder)?;
        if entry.facts.links == 0 {
            return Err(FileError::Missing);
        }
        match &mut entry.kind {
            EntryKind::Folder(names) => {
                (entry.facts.modified, entry.facts.changed) = (now, now);
                Ok(names)
            }
            _ => Err(FileError::NoFolder),
        }
    }

    /// Updates the times and the version of a file whose content has changed.
    fn written(&mut self, file: Inode, version: u64) {
        debug_assert!(self.entries.contains_key(&file), "wrote to the missing inode {file}");
        let now = self.now;
        if let Some(entry) = self.entries.get_mut(&file) {
            let facts = &mut entry.facts;
            (facts.modified, facts.changed, facts.version) = (now, now, version);
        }
    }

    fn make(
        &mut self,
        folder: Inode,
        name: &str,
        what: &NewEntry,
        mode: u32,
    ) -> Result<u64, FileError> {
        check_name(name)?;
        if self.entries.len() >= MAX_ENTRIES {
            return Err(FileError::Full);
        }
        let kind = match what {
            NewEntry::Folder => EntryKind::Folder(FolderNames::new(folder)),
            NewEntry::File => EntryKind::File(FileExtents::default()),
            NewEntry::Link(target) if target.is_empty() || target.contains('\0') => {
                return Err(FileError::Invalid);
            }
            NewEntry::Link(target) if target.len() > MAX_TARGET => {
                return Err(FileError::NameTooLong);
            }
            NewEntry::Link(target) => EntryKind::Link(target.as_str().into()),
        };
        if self.folder(folder)?.get(name).is_some() {
            return Err(FileError::Exists);
        }
        self.create(folder, name, kind, mode)
    }

    /// Adds an entry. If the name exists, the caller must unlink the entry that it replaces.
    fn create(
        &mut self,
        folder: Inode,
        name: &str,
        kind: EntryKind,
        mode: u32,
    ) -> Result<u64, FileError> {
        let (number, now) = (self.next, self.now);
        self.names(folder)?.add(name, number);
        let mode = mode & 0o7777;
        let times =
            EntryFacts { accessed: now, modified: now, changed: now, version: 0, mode, links: 1 };
        self.entries.insert(number, TreeEntry { kind, facts: times });
        self.next += 1;
        Ok(number)
    }

    fn link(&mut self, folder: Inode, name: &str, file: Inode) -> Result<u64, FileError> {
        check_name(name)?;
        let entry = self.entry(file)?;
        if let EntryKind::Folder(_) = entry.kind {
            return Err(FileError::Denied);
        }
        if entry.facts.links == 0 {
            return Err(FileError::Missing);
        }
        let names = self.names(folder)?;
        if names.get(name).is_some() {
            return Err(FileError::Exists);
        }
        names.add(name, file);
        let now = self.now;
        let facts = &mut self.entry_mut(file)?.facts;
        (facts.links, facts.changed) = (facts.links + 1, now);
        Ok(file)
    }

    fn remove(
        &mut self,
        folder: Inode,
        name: &str,
        is_folder: bool,
        turn: &mut TreeTurn<'_>,
    ) -> Result<u64, FileError> {
        let number = self.child(folder, name)?;
        match (&self.entry(number)?.kind, is_folder) {
            (EntryKind::Folder(names), true) if !names.is_empty() => {
                return Err(FileError::NotEmpty);
            }
            (EntryKind::Folder(_), true) => {}
            (EntryKind::Folder(_), false) => return Err(FileError::IsFolder),
            (_, true) => return Err(FileError::NoFolder),
            (_, false) => {}
        }
        self.names(folder)?.remove(name);
        self.unlinked(number, turn);
        Ok(0)
    }

    fn rename(
        &mut self,
        from: &(Inode, String),
        to: &(Inode, String),
        turn: &mut TreeTurn<'_>,
    ) -> Result<u64, FileError> {
        let moved = self.child(from.0, &from.1)?;
        check_name(&to.1)?;
        let replaced = self.folder(to.0)?.get(&to.1);
        if replaced == Some(moved) {
            return Ok(0);
        }
        let is_folder = matches!(self.entry(moved)?.kind, EntryKind::Folder(_));
        if is_folder && self.is_within(to.0, moved) {
            return Err(FileError::Invalid);
        }
        if let Some(replaced) = replaced {
            // As on Linux, this comes before the check of the types.
            if self.is_within(from.0, replaced) {
                return Err(FileError::NotEmpty);
            }
            match (&self.entry(replaced)?.kind, is_folder) {
                (EntryKind::Folder(names), true) if !names.is_empty() => {
                    return Err(FileError::NotEmpty);
                }
                (EntryKind::Folder(_), false) => return Err(FileError::IsFolder),
                (EntryKind::File(_) | EntryKind::Link(_), true) => return Err(FileError::NoFolder),
                _ => {}
            }
        }
        self.names(to.0)?.add(&to.1, moved);
        self.names(from.0)?.remove(&from.1);
        let now = self.now;
        let entry = self.entry_mut(moved)?;
        entry.facts.changed = now;
        if let EntryKind::Folder(names) = &mut entry.kind {
            names.parent = to.0;
        }
        if let Some(replaced) = replaced {
            self.unlinked(replaced, turn);
        }
        Ok(0)
    }

    /// Whether a directory is `other` or one of its descendants.
    pub fn is_within(&self, folder: Inode, other: Inode) -> bool {
        let mut at = folder;
        loop {
            if at == other {
                return true;
            }
            match self.folder(at) {
                Ok(names) if names.parent != at => at = names.parent,
                _ => return false,
            }
        }
    }

    /// Files with a version up to this one belong to the tree's initial contents.
    pub fn filled(&self) -> u64 {
        self.filled
    }

    pub fn locks(&self) -> &FileLocks {
        &self.locks
    }
}

impl TreeTurn<'_> {
    /// Consumes the next `len` bytes of the record's inline data.
    fn take(&mut self, len: u64) -> ByteSource {
        let from = ByteSource::Log(self.beside);
        self.beside = self.beside.saturating_add(len);
        from
    }

    /// Records that the current change modified file data.
    fn changed(&mut self, bytes: ChangedBytes) {
        self.effects.bytes.push((self.effects.results.len(), bytes));
    }
}

fn check_name(name: &str) -> Result<(), FileError> {
    match name {
        "" | "." | ".." => Err(FileError::Invalid),
        name if name.len() > MAX_NAME => Err(FileError::NameTooLong),
        name if name.contains(['/', '\0']) => Err(FileError::Invalid),
        _ => Ok(()),
    }
}

#[path = "tree_content.rs"]
mod content;

#[path = "tree_orphans.rs"]
mod orphans;

#[path = "tree_image.rs"]
mod image;

#[path = "tree_patch.rs"]
mod patch;

#[path = "tree_put.rs"]
mod put;

#[cfg(test)]
#[path = "tree_tests.rs"]
mod tests;
