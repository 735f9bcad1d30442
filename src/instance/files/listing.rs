//! Directory listings. A directory of the tree lists the layer entries below it first and then its
//! own, so that an entry keeps its position when it is copied up.

use faasm_files::change::Inode;
use faasm_files::tree::{EntryKind, FileTree};
use faasm_files::{FileError, FileKind};

use super::layer_mounts::LayerListing;
use super::namespace::FileNamespace;
use super::synthetic::{SyntheticEntry, SyntheticKind};
use super::walk::InodeRef;

impl FileNamespace {
    /// Visits the entries of a directory that follow position `after`, until `visit` returns
    /// `false`. It receives each entry's position, name, inode number and kind.
    pub fn list(
        &self,
        directory: InodeRef,
        after: u64,
        mut visit: impl FnMut(u64, &str, u64, Option<FileKind>) -> bool,
    ) -> Result<(), FileError> {
        let directory = match directory {
            InodeRef::Layer(entry) => self.upper_of(entry),
            other => other,
        };
        let listing = match directory {
            InodeRef::Layer(entry) => LayerListing::Directory(entry),
            InodeRef::Synthetic(SyntheticEntry::OPT) => LayerListing::MountPoints,
            InodeRef::Synthetic(entry) => {
                list_synthetic(entry, after, visit);
                return Ok(());
            }
            InodeRef::Tree(_) | InodeRef::Tmp(_) => return self.list_tree(directory, after, visit),
        };
        self.list_layers(listing, after, |_| None, &mut visit);
        Ok(())
    }

    fn list_tree(
        &self,
        directory: InodeRef,
        after: u64,
        mut visit: impl FnMut(u64, &str, u64, Option<FileKind>) -> bool,
    ) -> Result<(), FileError> {
        let (mount, number) = self.locate(directory)?;
        mount.with_tree(|tree| {
            let entries = tree.directory(number)?;
            let lower = match directory {
                InodeRef::Tree(_) => self.layers_below(tree, number),
                _ => None,
            };
            let offset = match lower {
                None => 0,
                Some(LayerListing::MountPoints) => self.mount_points().count(),
                Some(LayerListing::Directory(entry)) => self.layer_node(entry).children().len(),
            } as u64;
            let upper = |name: &str| {
                let is_overlay = matches!(lower, Some(LayerListing::Directory(_)));
                entries.get(name).filter(|_| is_overlay).map(|own| (own, kind_of(tree, own)))
            };
            if lower.is_some_and(|lower| !self.list_layers(lower, after, upper, &mut visit)) {
                return Ok(());
            }
            for (position, name, entry) in entries.after(after.saturating_sub(offset)) {
                let was_listed = lower.is_some_and(|it| self.find_listed(it, name).is_some());
                if !was_listed && !visit(offset + position, name, entry, Some(kind_of(tree, entry)))
                {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Visits layer entries, or their replacements in `upper`. Returns whether all were visited.
    fn list_layers(
        &self,
        listing: LayerListing,
        after: u64,
        upper: impl Fn(&str) -> Option<(Inode, FileKind)>,
        visit: &mut impl FnMut(u64, &str, u64, Option<FileKind>) -> bool,
    ) -> bool {
        let mut index = usize::try_from(after).unwrap_or(usize::MAX);
        while let Some((name, entry)) = self.nth_listed(listing, index) {
            let metadata = self.layer_metadata(entry);
            let (inode, kind) = upper(name).unwrap_or((metadata.inode, metadata.kind));
            index += 1;
            if !visit(index as u64, name, inode, Some(kind)) {
                return false;
            }
        }
        true
    }
}

fn list_synthetic(
    directory: SyntheticEntry,
    after: u64,
    mut visit: impl FnMut(u64, &str, u64, Option<FileKind>) -> bool,
) {
    for (position, child) in (1..).zip(directory.children()).skip_while(|it| it.0 <= after) {
        let kind = match child.kind() {
            SyntheticKind::Directory => Some(FileKind::Directory),
            SyntheticKind::File(_) => Some(FileKind::File),
            SyntheticKind::Device(_) => None,
        };
        if !visit(position, child.name(), child.inode(), kind) {
            break;
        }
    }
}

fn kind_of(tree: &FileTree, entry: Inode) -> FileKind {
    match tree.entry(entry).map(|entry| &entry.kind) {
        Ok(EntryKind::Directory(_)) => FileKind::Directory,
        Ok(EntryKind::Link(_)) => FileKind::Link,
        _ => FileKind::File,
    }
}
