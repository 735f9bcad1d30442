//! Unlinked files. Any node may still have one open, so it stays in the tree until a `Reclaim`
//! finds that no `Hold` has named it for some time. Pure.

use super::{ApplyResult, EntryKind, FileTree, TreeEntry, TreeRecordContext, check_name};
use crate::change::Inode;
use crate::error::FileError;

impl FileTree {
    /// Whether any unlinked file is waiting to be reclaimed.
    pub fn has_orphans(&self) -> bool {
        !self.orphans.is_empty()
    }

    /// Whether the entry exists and has a name.
    pub fn is_linked(&self, inode: Inode) -> bool {
        self.entries.get(&inode).is_some_and(|entry| entry.attributes.links > 0)
    }

    /// Drops and returns the unlinked files that are not open. Only for a private tree.
    pub fn drop_closed_orphans(&mut self, is_open: impl Fn(Inode) -> bool) -> Vec<Inode> {
        let closed = self.orphans.extract_if(.., |file, _| !is_open(*file));
        let closed: Vec<Inode> = closed.map(|(file, _)| file).collect();
        closed.iter().for_each(|file| drop(self.entries.remove(file)));
        closed
    }

    /// Decrements the link count of an entry.
    pub(super) fn drop_link(&mut self, inode: Inode, ctx: &mut TreeRecordContext) {
        debug_assert!(self.entries.contains_key(&inode), "unlinked the missing inode {inode}");
        let Some(entry) = self.entries.get_mut(&inode) else { return };
        entry.attributes.links = entry.attributes.links.saturating_sub(1);
        entry.attributes.changed = self.now;
        match &entry.kind {
            _ if entry.attributes.links > 0 => {}
            EntryKind::File(_) => drop(self.orphans.insert(inode, ctx.version)),
            _ => drop(self.entries.remove(&inode)),
        }
    }

    pub(super) fn link_orphan(&mut self, directory: Inode, name: &str, file: Inode) -> ApplyResult {
        check_name(name)?;
        if !self.orphans.contains_key(&file) {
            return Err(FileError::NotFound);
        }
        if self.directory(directory)?.get(name).is_some() {
            return Err(FileError::Exists);
        }
        self.directory_mut(directory)?.add(name, file);
        self.orphans.remove(&file);
        let now = self.now;
        let attributes = &mut self.entry_mut(file)?.attributes;
        (attributes.links, attributes.changed) = (1, now);
        Ok(file)
    }

    pub(super) fn hold(&mut self, files: &[Inode], ctx: &TreeRecordContext) {
        for file in files {
            if let Some(held) = self.orphans.get_mut(file) {
                *held = ctx.version;
            }
        }
    }

    /// Frees the unlinked files that were last held at or before a position; returns their number.
    pub(super) fn reclaim(&mut self, before: u64, ctx: &mut TreeRecordContext) -> u64 {
        let mut count = 0;
        for (file, _) in self.orphans.extract_if(.., |_, held| *held <= before) {
            if let Some(TreeEntry { kind: EntryKind::File(extents), .. }) =
                self.entries.remove(&file)
            {
                let unused = extents.iter().filter_map(|extent| self.usage.remove(&extent));
                ctx.effects.unused.extend(unused);
                count += 1;
            }
        }
        if self.entries.len() < self.entries.capacity() / 4 {
            self.entries.shrink_to_fit();
        }
        count
    }
}
