//! Converts a tree to and from the snapshot with which a compacted log begins.

use std::collections::HashMap;

use super::{EntryKind, FileTree, TreeEntry};
use crate::files::change::{Inode, TreeSnapshotEntry, TreeSnapshotItem};
use crate::files::directory::DirectoryEntries;
use crate::files::extents::{FileExtent, FileExtents};

/// The maximum number of directory entries or extents in one item.
const MAX_ITEM_ROWS: usize = 1_000;

impl FileTree {
    /// The whole tree, as items of bounded size.
    pub fn snapshot(&self) -> Vec<TreeSnapshotItem> {
        let mut items = vec![TreeSnapshotItem::Next(self.next_inode, self.now)];
        let mut inodes: Vec<&Inode> = self.entries.keys().collect();
        inodes.sort_unstable();
        for number in inodes {
            let Some(entry) = self.entries.get(number) else { continue };
            let stored_kind = match &entry.kind {
                EntryKind::Directory(names) => TreeSnapshotEntry::Directory(names.parent),
                EntryKind::File(extents) => TreeSnapshotEntry::File(extents.size),
                EntryKind::Link(target) => TreeSnapshotEntry::Link(target.to_string()),
            };
            items.push(TreeSnapshotItem::Entry(*number, stored_kind, entry.attributes));
            match &entry.kind {
                EntryKind::Directory(names) => {
                    let all: Vec<_> = names
                        .after(0)
                        .map(|(position, name, of)| (position, name.to_string(), of))
                        .collect();
                    let rows = all.chunks(MAX_ITEM_ROWS);
                    items.extend(
                        rows.map(|rows| TreeSnapshotItem::DirectoryEntries(*number, rows.to_vec())),
                    );
                }
                EntryKind::File(extents) => {
                    let mut rows =
                        extents.iter().map(|extent| (extent.off, extent.len, extent.source));
                    let chunk = || Some(rows.by_ref().take(MAX_ITEM_ROWS).collect::<Vec<_>>());
                    let chunks = std::iter::from_fn(chunk).take_while(|rows| !rows.is_empty());
                    items.extend(chunks.map(|rows| TreeSnapshotItem::Extents(*number, rows)));
                }
                EntryKind::Link(_) => {}
            }
        }
        items.push(TreeSnapshotItem::Populated(self.populated_at));
        let dedup = self.dedup.all();
        items.extend(
            dedup.map(|(sender, number, at, of)| {
                TreeSnapshotItem::LastRecord(sender, number, at, of)
            }),
        );
        items
            .extend(self.orphans.iter().map(|(file, held)| TreeSnapshotItem::Orphan(*file, *held)));
        items.extend(self.locks.evicted().map(TreeSnapshotItem::Evicted));
        items.extend(
            self.locks.all().map(|(file, held)| TreeSnapshotItem::Locks(file, held.clone())),
        );
        items
    }

    /// Applies items of a snapshot, all of which precede the first change.
    pub fn restore(&mut self, items: Vec<TreeSnapshotItem>) {
        for item in items {
            match item {
                TreeSnapshotItem::Next(next, now) => {
                    *self =
                        Self { next_inode: next, now, entries: HashMap::new(), ..Self::default() };
                }
                TreeSnapshotItem::LastRecord(sender, number, at, of) => {
                    self.dedup.restore((sender, number, at, of));
                }
                TreeSnapshotItem::Entry(number, stored_kind, attributes) => {
                    let kind = match stored_kind {
                        TreeSnapshotEntry::Directory(parent) => {
                            EntryKind::Directory(DirectoryEntries::new(parent))
                        }
                        TreeSnapshotEntry::File(size) => {
                            EntryKind::File(FileExtents::with_size(size))
                        }
                        TreeSnapshotEntry::Link(target) => EntryKind::Link(target.into()),
                    };
                    if attributes.links == 0 {
                        // Snapshots of format version 1 have no `Orphan` items.
                        self.orphans.insert(number, 0);
                    }
                    self.entries.insert(number, TreeEntry { kind, attributes });
                }
                TreeSnapshotItem::Locks(file, held) => self.locks.restore(file, held),
                TreeSnapshotItem::Populated(at) => self.populated_at = at,
                TreeSnapshotItem::DirectoryEntries(number, rows) => {
                    if let Some(TreeEntry { kind: EntryKind::Directory(names), .. }) =
                        self.entries.get_mut(&number)
                    {
                        rows.iter().for_each(|(position, name, entry)| {
                            names.insert_at(*position, name, *entry)
                        });
                    }
                }
                TreeSnapshotItem::Extents(number, rows) => {
                    let rows = rows.into_iter();
                    self.relocate(
                        rows.map(|(off, len, from)| {
                            (number, FileExtent { off, len, source: from })
                        }),
                    );
                }
                TreeSnapshotItem::Orphan(file, held) => drop(self.orphans.insert(file, held)),
                TreeSnapshotItem::Evicted(session) => self.locks.evict(session),
            }
        }
    }
}
