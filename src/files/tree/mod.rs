//! The state machine of a file tree. Every node that uses the tree applies the same changes in log
//! order, and so has the same tree. Pure.
//!
//! | File | Responsibility |
//! |---|---|
//! | `directory`, `extents`, `usage` | Directory entries, the location of file data, and storage in use |
//! | `content`, `put`, `patch`, `orphans` | Changes to files |
//! | `dedup` | Detection of duplicate records |
//! | `replay`, `snapshot` | Building a tree from its log |
//! | `paths` | Path resolution |

mod content;
pub(crate) mod dedup;
mod directory;
pub(crate) mod extents;
mod orphans;
mod patch;
pub(crate) mod paths;
mod put;
pub(crate) mod replay;
mod snapshot;
#[cfg(test)]
mod tests;
mod usage;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;

use crate::change::{ByteSource, Inode, InodeAttributes, NewEntry, PieceId, ROOT, TreeChange};
use crate::error::FileError;
use crate::locks::{FileLocks, LockOwner};
use crate::metadata::{FileKind, FileMetadata};
use dedup::{RecordDedupTable, RecordResults};
use directory::DirectoryEntries;
use extents::FileExtents;
use usage::StorageUsage;

/// The maximum number of inodes in a tree.
pub const MAX_ENTRIES: usize = 2_000_000;
/// The maximum length of a name, in bytes.
pub const MAX_NAME: usize = 255;
/// The maximum length of a symbolic link's target, in bytes.
pub const MAX_TARGET: usize = 4_096;
pub const MAX_FILE_SIZE: u64 = 1 << 40;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    Directory(DirectoryEntries),
    File(FileExtents),
    /// A symbolic link, with its target.
    Link(Arc<str>),
}

/// An inode: a file, directory or symbolic link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeEntry {
    pub kind: EntryKind,
    pub attributes: InodeAttributes,
}

impl FileMetadata {
    pub fn from_entry(inode: Inode, entry: &TreeEntry) -> Self {
        let (kind, size) = match &entry.kind {
            EntryKind::Directory(_) => (FileKind::Directory, 0),
            EntryKind::File(extents) => (FileKind::File, extents.size),
            EntryKind::Link(target) => (FileKind::Link, target.len() as u64),
        };
        Self { inode, kind, size, attributes: entry.attributes }
    }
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
    next_inode: Inode,
    /// The time of the last change, which never decreases.
    now: u64,
    locks: FileLocks,
    /// The log position at which the initial contents were complete.
    populated_at: u64,
    dedup: RecordDedupTable,
}

/// The result of one change; see [`TreeEffects::results`].
type ApplyResult = Result<u64, FileError>;

/// The state of the record that is being applied.
struct TreeRecordContext {
    /// The log position of the record, which becomes the version of the files that it changes.
    version: u64,
    /// The log position of the next unconsumed inline data.
    inline_position: u64,
    effects: TreeEffects,
}

impl Default for FileTree {
    fn default() -> Self {
        let kind = EntryKind::Directory(DirectoryEntries::new(ROOT));
        let attributes = InodeAttributes { mode: 0o755, links: 1, ..InodeAttributes::default() };
        let entries = HashMap::from([(ROOT, TreeEntry { kind, attributes })]);
        Self {
            entries,
            orphans: BTreeMap::new(),
            usage: StorageUsage::default(),
            next_inode: ROOT + 1,
            now: 0,
            locks: FileLocks::default(),
            populated_at: 0,
            dedup: RecordDedupTable::default(),
        }
    }
}

impl FileTree {
    pub fn entry(&self, inode: Inode) -> Result<&TreeEntry, FileError> {
        self.entries.get(&inode).ok_or(FileError::NotFound)
    }

    pub fn directory(&self, inode: Inode) -> Result<&DirectoryEntries, FileError> {
        match &self.entry(inode)?.kind {
            EntryKind::Directory(entries) => Ok(entries),
            _ => Err(FileError::NotDirectory),
        }
    }

    /// Looks up a name in a directory.
    pub fn child(&self, directory: Inode, name: &str) -> Result<Inode, FileError> {
        self.directory(directory)?.get(name).ok_or(FileError::NotFound)
    }

    /// The inode that the next new entry will get.
    pub fn next_inode(&self) -> Inode {
        self.next_inode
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
    pub fn apply_record(
        &mut self,
        id: u64,
        changes: &[TreeChange],
        now: u64,
        positions: (u64, u64),
    ) -> Option<TreeEffects> {
        if self.dedup.is_duplicate(id) {
            return None;
        }
        let effects = self.apply(changes, now, positions);
        self.dedup.insert(id, self.now, &effects.results);
        Some(effects)
    }

    /// The results of a record, if it is the last one of its sender.
    pub fn results(&self, id: u64) -> Option<&RecordResults> {
        self.dedup.results(id)
    }

    /// Applies changes. `now` is the sender's clock, in nanoseconds since the Unix epoch.
    /// `positions` holds the version of the record and the log position of its inline data.
    pub fn apply(
        &mut self,
        changes: &[TreeChange],
        now: u64,
        positions: (u64, u64),
    ) -> TreeEffects {
        self.now = self.now.max(now);
        let (version, inline_position) = positions;
        let mut ctx =
            TreeRecordContext { version, inline_position, effects: TreeEffects::default() };
        for change in changes {
            let result = self.apply_change(change, &mut ctx);
            ctx.effects.results.push(result);
        }
        // A later change of the record may have referred to a piece again.
        ctx.effects.unused.retain(|piece| !self.usage.uses(*piece));
        ctx.effects
    }

    fn apply_change(&mut self, change: &TreeChange, ctx: &mut TreeRecordContext) -> ApplyResult {
        let now = self.now;
        match change {
            TreeChange::Create { directory, name, kind, mode } => {
                self.create_entry(*directory, name, kind, *mode)
            }
            TreeChange::Link { directory, name, file } => self.link(*directory, name, *file),
            TreeChange::LinkOrphan { directory, name, file } => {
                self.link_orphan(*directory, name, *file)
            }
            TreeChange::Remove { directory, name, is_directory } => {
                self.remove(*directory, name, *is_directory, ctx)
            }
            TreeChange::Rename { from, to } => self.rename(from, to, ctx),
            TreeChange::Write { file, off, len, piece } => {
                let from = match piece {
                    Some((piece, at)) => ByteSource::Piece(*piece, *at),
                    None => ctx.take_inline(*len),
                };
                self.write(*file, (*off, *len), from, ctx)
            }
            TreeChange::Append { file, len } => {
                let from = ctx.take_inline(*len);
                let end = self.extents(*file)?.size;
                self.write(*file, (end, *len), from, ctx).map(|_| end)
            }
            TreeChange::Resize { file, len } => self.resize(*file, *len, ctx),
            TreeChange::Grow { file, len } => match self.extents(*file)?.size < *len {
                true => self.resize(*file, *len, ctx),
                false => Ok(0),
            },
            TreeChange::WriteBack(write) => self.write_back(write, ctx),
            TreeChange::Patch(patch) => self.patch(patch, ctx),
            TreeChange::Times { entry, accessed, modified } => {
                let attributes = &mut self.entry_mut(*entry)?.attributes;
                attributes.accessed = accessed.unwrap_or(attributes.accessed);
                attributes.modified = modified.unwrap_or(attributes.modified);
                attributes.changed = now;
                Ok(0)
            }
            TreeChange::Mode { entry, mode } => {
                let attributes = &mut self.entry_mut(*entry)?.attributes;
                (attributes.mode, attributes.changed) = (*mode & 0o7777, now);
                Ok(0)
            }
            TreeChange::Hold { files } => {
                self.hold(files, ctx);
                Ok(0)
            }
            TreeChange::Reclaim { before } => Ok(self.reclaim(*before, ctx)),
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
            TreeChange::Put(put) => self.put(put, ctx),
            TreeChange::Conditional(change) => self.apply_conditional(change, ctx),
            TreeChange::Populated => {
                self.populated_at = ctx.version;
                Ok(0)
            }
        }
    }

    fn entry_mut(&mut self, inode: Inode) -> Result<&mut TreeEntry, FileError> {
        self.entries.get_mut(&inode).ok_or(FileError::NotFound)
    }

    /// The entries of a linked directory, for modification. Updates the directory's times.
    fn directory_mut(&mut self, directory: Inode) -> Result<&mut DirectoryEntries, FileError> {
        let now = self.now;
        let entry = self.entry_mut(directory)?;
        if entry.attributes.links == 0 {
            return Err(FileError::NotFound);
        }
        match &mut entry.kind {
            EntryKind::Directory(entries) => {
                (entry.attributes.modified, entry.attributes.changed) = (now, now);
                Ok(entries)
            }
            _ => Err(FileError::NotDirectory),
        }
    }

    /// Updates the times and the version of a file whose content has changed.
    fn mark_modified(&mut self, file: Inode, version: u64) {
        debug_assert!(self.entries.contains_key(&file), "wrote to the missing inode {file}");
        if let Some(TreeEntry { attributes, .. }) = self.entries.get_mut(&file) {
            (attributes.modified, attributes.changed) = (self.now, self.now);
            attributes.version = version;
        }
    }

    fn create_entry(&mut self, dir: Inode, name: &str, new: &NewEntry, mode: u32) -> ApplyResult {
        check_name(name)?;
        if self.entries.len() >= MAX_ENTRIES {
            return Err(FileError::NoSpace);
        }
        let kind = match new {
            NewEntry::Directory => EntryKind::Directory(DirectoryEntries::new(dir)),
            NewEntry::File => EntryKind::File(FileExtents::default()),
            NewEntry::Link(target) if target.is_empty() || target.contains('\0') => {
                return Err(FileError::Invalid);
            }
            NewEntry::Link(target) if target.len() > MAX_TARGET => {
                return Err(FileError::NameTooLong);
            }
            NewEntry::Link(target) => EntryKind::Link(target.as_str().into()),
        };
        if self.directory(dir)?.get(name).is_some() {
            return Err(FileError::Exists);
        }
        self.insert_entry(dir, name, kind, mode)
    }

    /// Adds an entry. If the name exists, the caller must unlink the entry that it replaces.
    fn insert_entry(&mut self, dir: Inode, name: &str, kind: EntryKind, mode: u32) -> ApplyResult {
        let inode = self.next_inode;
        self.directory_mut(dir)?.add(name, inode);
        let (mode, accessed, modified, changed) = (mode & 0o7777, self.now, self.now, self.now);
        let attributes =
            InodeAttributes { mode, links: 1, accessed, modified, changed, version: 0 };
        self.entries.insert(inode, TreeEntry { kind, attributes });
        self.next_inode += 1;
        Ok(inode)
    }

    fn link(&mut self, directory: Inode, name: &str, file: Inode) -> ApplyResult {
        check_name(name)?;
        let entry = self.entry(file)?;
        if let EntryKind::Directory(_) = entry.kind {
            return Err(FileError::Denied);
        }
        if entry.attributes.links == 0 {
            return Err(FileError::NotFound);
        }
        if self.directory(directory)?.get(name).is_some() {
            return Err(FileError::Exists);
        }
        self.directory_mut(directory)?.add(name, file);
        let now = self.now;
        let attributes = &mut self.entry_mut(file)?.attributes;
        (attributes.links, attributes.changed) = (attributes.links + 1, now);
        Ok(file)
    }

    fn remove(
        &mut self,
        directory: Inode,
        name: &str,
        is_directory: bool,
        ctx: &mut TreeRecordContext,
    ) -> ApplyResult {
        let inode = self.child(directory, name)?;
        match (&self.entry(inode)?.kind, is_directory) {
            (EntryKind::Directory(entries), true) if !entries.is_empty() => {
                return Err(FileError::NotEmpty);
            }
            (EntryKind::Directory(_), true) | (EntryKind::File(_) | EntryKind::Link(_), false) => {}
            (EntryKind::Directory(_), false) => return Err(FileError::IsDirectory),
            (_, true) => return Err(FileError::NotDirectory),
        }
        self.directory_mut(directory)?.remove(name);
        self.drop_link(inode, ctx);
        Ok(0)
    }

    fn rename(
        &mut self,
        from: &(Inode, String),
        to: &(Inode, String),
        ctx: &mut TreeRecordContext,
    ) -> ApplyResult {
        let moved = self.child(from.0, &from.1)?;
        check_name(&to.1)?;
        let replaced = self.directory(to.0)?.get(&to.1);
        if replaced == Some(moved) {
            return Ok(0);
        }
        let is_directory = matches!(self.entry(moved)?.kind, EntryKind::Directory(_));
        if is_directory && self.is_within(to.0, moved) {
            return Err(FileError::Invalid);
        }
        if let Some(replaced) = replaced {
            // As on Linux, this comes before the check of the types.
            if self.is_within(from.0, replaced) {
                return Err(FileError::NotEmpty);
            }
            match (&self.entry(replaced)?.kind, is_directory) {
                (EntryKind::Directory(entries), true) if !entries.is_empty() => {
                    return Err(FileError::NotEmpty);
                }
                (EntryKind::Directory(_), false) => return Err(FileError::IsDirectory),
                (EntryKind::File(_) | EntryKind::Link(_), true) => {
                    return Err(FileError::NotDirectory);
                }
                _ => {}
            }
        }
        self.directory_mut(to.0)?.add(&to.1, moved);
        self.directory_mut(from.0)?.remove(&from.1);
        let now = self.now;
        let entry = self.entry_mut(moved)?;
        entry.attributes.changed = now;
        if let EntryKind::Directory(entries) = &mut entry.kind {
            entries.parent = to.0;
        }
        if let Some(replaced) = replaced {
            self.drop_link(replaced, ctx);
        }
        Ok(0)
    }

    /// Whether a directory is `other` or one of its descendants.
    pub fn is_within(&self, directory: Inode, other: Inode) -> bool {
        let mut current = directory;
        loop {
            if current == other {
                return true;
            }
            match self.directory(current) {
                Ok(entries) if entries.parent != current => current = entries.parent,
                _ => return false,
            }
        }
    }

    /// Files with a version up to this one belong to the tree's initial contents.
    pub fn populated_at(&self) -> u64 {
        self.populated_at
    }

    pub fn locks(&self) -> &FileLocks {
        &self.locks
    }
}

impl TreeRecordContext {
    /// Consumes the next `len` bytes of the record's inline data.
    fn take_inline(&mut self, len: u64) -> ByteSource {
        let from = ByteSource::Log(self.inline_position);
        self.inline_position = self.inline_position.saturating_add(len);
        from
    }

    /// Records that the current change modified file data.
    fn record_change(&mut self, bytes: ChangedBytes) {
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
