//! Converts a tree to and from the snapshot with which a compacted log begins.

use std::collections::HashMap;

use super::{EntryKind, FileTree, TreeEntry};
use crate::files::change::{EntryImage, ImageItem, Inode};
use crate::files::extents::{FileExtent, FileExtents};
use crate::files::folder::FolderNames;

/// The maximum number of directory entries or extents in one item.
const MAX_ROWS: usize = 1_000;

impl FileTree {
    /// The whole tree, as items of bounded size.
    pub fn image(&self) -> Vec<ImageItem> {
        let mut items = vec![ImageItem::Next(self.next, self.now)];
        let mut numbers: Vec<&Inode> = self.entries.keys().collect();
        numbers.sort_unstable();
        for number in numbers {
            let Some(entry) = self.entries.get(number) else { continue };
            let what = match &entry.kind {
                EntryKind::Folder(names) => EntryImage::Folder(names.parent),
                EntryKind::File(extents) => EntryImage::File(extents.size),
                EntryKind::Link(target) => EntryImage::Link(target.to_string()),
            };
            items.push(ImageItem::Entry(*number, what, entry.facts));
            match &entry.kind {
                EntryKind::Folder(names) => {
                    let all: Vec<_> = names
                        .after(0)
                        .map(|(place, name, of)| (place, name.to_string(), of))
                        .collect();
                    let rows = all.chunks(MAX_ROWS);
                    items.extend(rows.map(|rows| ImageItem::Names(*number, rows.to_vec())));
                }
                EntryKind::File(extents) => {
                    let mut rows = extents.parts().map(|part| (part.off, part.len, part.from));
                    let chunk = || Some(rows.by_ref().take(MAX_ROWS).collect::<Vec<_>>());
                    let chunks = std::iter::from_fn(chunk).take_while(|rows| !rows.is_empty());
                    items.extend(chunks.map(|rows| ImageItem::Parts(*number, rows)));
                }
                EntryKind::Link(_) => {}
            }
        }
        items.push(ImageItem::Filled(self.filled));
        let last = self.last.all();
        items.extend(last.map(|(sender, number, at, of)| ImageItem::Last(sender, number, at, of)));
        items.extend(self.orphans.iter().map(|(file, held)| ImageItem::Orphan(*file, *held)));
        items.extend(self.locks.evicted().map(ImageItem::Evicted));
        items.extend(self.locks.all().map(|(file, held)| ImageItem::Locks(file, held.clone())));
        items
    }

    /// Applies items of a snapshot, all of which precede the first change.
    pub fn restore(&mut self, items: Vec<ImageItem>) {
        for item in items {
            match item {
                ImageItem::Next(next, now) => {
                    *self = Self { next, now, entries: HashMap::new(), ..Self::default() };
                }
                ImageItem::Last(sender, number, at, of) => {
                    self.last.restore((sender, number, at, of));
                }
                ImageItem::Entry(number, what, facts) => {
                    let kind = match what {
                        EntryImage::Folder(parent) => EntryKind::Folder(FolderNames::new(parent)),
                        EntryImage::File(size) => EntryKind::File(FileExtents::of_size(size)),
                        EntryImage::Link(target) => EntryKind::Link(target.into()),
                    };
                    if facts.links == 0 {
                        // Snapshots of format version 1 have no `Orphan` items.
                        self.orphans.insert(number, 0);
                    }
                    self.entries.insert(number, TreeEntry { kind, facts });
                }
                ImageItem::Locks(file, held) => self.locks.restore(file, held),
                ImageItem::Filled(at) => self.filled = at,
                ImageItem::Names(number, rows) => {
                    if let Some(TreeEntry { kind: EntryKind::Folder(names), .. }) =
                        self.entries.get_mut(&number)
                    {
                        rows.iter()
                            .for_each(|(place, name, entry)| names.put(*place, name, *entry));
                    }
                }
                ImageItem::Parts(number, rows) => {
                    let rows = rows.into_iter();
                    self.relocate(
                        rows.map(|(off, len, from)| (number, FileExtent { off, len, from })),
                    );
                }
                ImageItem::Orphan(file, held) => drop(self.orphans.insert(file, held)),
                ImageItem::Evicted(session) => self.locks.evict(session),
            }
        }
    }
}
