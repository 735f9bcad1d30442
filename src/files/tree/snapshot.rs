//! Converts a tree to and from the snapshot with which a compacted log begins.

use std::collections::HashMap;

use super::directory::DirectoryEntries;
use super::extents::{FileExtent, FileExtents};
use super::{EntryKind, FileTree, TreeEntry};
use crate::change::{TreeSnapshotEntry as Stored, TreeSnapshotItem as Item};

/// The maximum number of directory entries or extents in one item.
const MAX_ITEM_ROWS: usize = 1_000;

impl FileTree {
    /// The whole tree, as items of bounded size.
    pub fn snapshot(&self) -> Vec<Item> {
        let mut items = vec![Item::Next(self.next_inode, self.now)];
        let mut entries: Vec<_> = self.entries.iter().collect();
        entries.sort_unstable_by_key(|(inode, _)| **inode);
        for (&inode, entry) in entries {
            let stored_kind = match &entry.kind {
                EntryKind::Directory(names) => Stored::Directory(names.parent),
                EntryKind::File(extents) => Stored::File(extents.size),
                EntryKind::Link(target) => Stored::Link(target.to_string()),
            };
            items.push(Item::Entry(inode, stored_kind, entry.attributes));
            match &entry.kind {
                EntryKind::Directory(names) => {
                    let rows = names.after(0).map(|(at, name, id)| (at, name.to_string(), id));
                    for chunk in rows.collect::<Vec<_>>().chunks(MAX_ITEM_ROWS) {
                        items.push(Item::DirectoryEntries(inode, chunk.to_vec()));
                    }
                }
                EntryKind::File(extents) => {
                    let mut rows =
                        extents.iter().map(|extent| (extent.off, extent.len, extent.source));
                    let chunk = || Some(rows.by_ref().take(MAX_ITEM_ROWS).collect::<Vec<_>>());
                    let chunks = std::iter::from_fn(chunk).take_while(|rows| !rows.is_empty());
                    items.extend(chunks.map(|rows| Item::Extents(inode, rows)));
                }
                EntryKind::Link(_) => {}
            }
        }
        items.push(Item::Populated(self.populated_at));
        for (sender, sequence, at, results) in self.dedup.all() {
            items.push(Item::LastRecord(sender, sequence, at, results));
        }
        items.extend(self.orphans.iter().map(|(file, held)| Item::Orphan(*file, *held)));
        items.extend(self.locks.evicted().map(Item::Evicted));
        items.extend(self.locks.all().map(|(file, held)| Item::Locks(file, held.clone())));
        items
    }

    /// Applies items of a snapshot, all of which precede the first change.
    pub fn restore(&mut self, items: Vec<Item>) {
        for item in items {
            match item {
                Item::Next(next_inode, now) => {
                    *self = Self { next_inode, now, entries: HashMap::new(), ..Self::default() };
                }
                Item::LastRecord(sender, sequence, at, results) => {
                    self.dedup.restore((sender, sequence, at, results));
                }
                Item::Entry(inode, stored_kind, attributes) => {
                    let kind = match stored_kind {
                        Stored::Directory(parent) => {
                            EntryKind::Directory(DirectoryEntries::new(parent))
                        }
                        Stored::File(size) => EntryKind::File(FileExtents::with_size(size)),
                        Stored::Link(target) => EntryKind::Link(target.into()),
                    };
                    if attributes.links == 0 {
                        // Snapshots of format version 1 have no `Orphan` items.
                        self.orphans.insert(inode, 0);
                    }
                    self.entries.insert(inode, TreeEntry { kind, attributes });
                }
                Item::Locks(file, held) => self.locks.restore(file, held),
                Item::Populated(at) => self.populated_at = at,
                Item::DirectoryEntries(inode, rows) => {
                    if let Some(TreeEntry { kind: EntryKind::Directory(names), .. }) =
                        self.entries.get_mut(&inode)
                    {
                        rows.iter().for_each(|(at, name, id)| names.insert_at(*at, name, *id));
                    }
                }
                Item::Extents(inode, rows) => {
                    let extent = |(off, len, source)| (inode, FileExtent { off, len, source });
                    self.relocate(rows.into_iter().map(extent));
                }
                Item::Orphan(file, held) => drop(self.orphans.insert(file, held)),
                Item::Evicted(session) => self.locks.evict(session),
            }
        }
    }
}
