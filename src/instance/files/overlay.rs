//! How the user's tree overlays the synthetic files, as in Linux's overlayfs: the user's entries
//! take precedence, a name that is missing from a user's directory is looked up in the synthetic
//! directory with the same path, and a synthetic directory is copied up into the tree when an entry
//! is created in it. Unlike in overlayfs, listings are not merged, so that a program can remove
//! everything that it lists.
//!
//! The synthetic files and `/tmp` are mounted on the directory that the program sees as `/`. In the
//! root of the tree, `dev`, `proc` and `tmp` are reserved names. In the working directory of a
//! confined program they are not, because the user's files there have always been visible.

use faasm_files::FileError;
use faasm_files::change::{Inode, ROOT};
use faasm_files::tree::FileTree;

use super::layer_mounts::LayerListing;
use super::namespace::FileNamespace;
use super::source::ensure_directory;
use super::synthetic::{SyntheticEntry, SyntheticKind};
use super::walk::{InodeRef, PathMode, ResolvedPath};

/// The depth of the deepest synthetic directory, `/usr/share/zoneinfo/America/Argentina`.
const MAX_DEPTH: usize = 5;

impl FileNamespace {
    /// Returns the directory that the program sees as `/`.
    pub(super) fn visible_root(&self) -> Inode {
        match self.path_mode {
            PathMode::Confined => self.workdir.working_dir,
            PathMode::Absolute | PathMode::Ambiguous => ROOT,
        }
    }

    /// Looks up a name in a directory of the tree, and then in what that directory overlays.
    pub(super) fn lookup_in_tree(
        &self,
        directory: Inode,
        name: &str,
    ) -> Result<Option<InodeRef>, FileError> {
        let is_tmp = name == "tmp" && directory == self.visible_root() && self.tmp.is_some();
        self.workdir.mount.with_tree(|tree| {
            let is_dev = name == "dev" && !self.mirrors_dev_shm(tree);
            let is_reserved = directory == ROOT && (is_tmp || is_dev || name == "proc");
            if let Some(root) = self.find_listed(LayerListing::MountPoints, name)
                && self.has_mount_points(tree, directory)
            {
                return Ok(Some(InodeRef::Layer(root)));
            }
            let in_layer = || {
                let listing = self.layers_below(tree, directory).filter(|_| !is_reserved)?;
                self.find_listed(listing, name).map(InodeRef::Layer)
            };
            let synthetic = || {
                let entry = self.lower_directory(tree, directory, MAX_DEPTH)?.child(name)?;
                let exists = entry != SyntheticEntry::OPT || !self.layers.layers.is_empty();
                exists.then_some(InodeRef::Synthetic(entry))
            };
            Ok(match tree.directory(directory)?.get(name) {
                Some(own) if !is_reserved => Some(InodeRef::Tree(own)),
                _ if is_tmp => Some(InodeRef::Tmp(ROOT)),
                _ => in_layer().or_else(synthetic),
            })
        })
    }

    /// Whether this is a job with files from `/dev/shm` on the user's machine.
    fn mirrors_dev_shm(&self, tree: &FileTree) -> bool {
        self.workdir.client_paths.is_some()
            && tree.child(ROOT, "dev").and_then(|dev| tree.child(dev, "shm")).is_ok()
    }

    /// Returns the synthetic directory with the same path as a directory of the tree.
    fn lower_directory(
        &self,
        tree: &FileTree,
        directory: Inode,
        max_depth: usize,
    ) -> Option<SyntheticEntry> {
        if directory == self.visible_root() {
            return Some(SyntheticEntry::ROOT);
        }
        let parent = tree.directory(directory).ok()?.parent;
        let lower_parent = self.lower_directory(tree, parent, max_depth.checked_sub(1)?)?;
        lower_parent.children().find(|child| tree.child(parent, child.name()) == Ok(directory))
    }

    /// Returns what is now visible at the path of a synthetic directory: the user's directory if
    /// there is one, or else the synthetic directory itself.
    pub(super) fn upper_directory(&self, directory: SyntheticEntry) -> InodeRef {
        if directory == SyntheticEntry::ROOT {
            return InodeRef::Tree(self.visible_root());
        }
        if let InodeRef::Tree(parent) = self.upper_directory(directory.parent())
            && let Ok(Some(upper)) = self.lookup_in_tree(parent, directory.name())
            && self.check_directory(upper).is_ok()
        {
            return upper;
        }
        InodeRef::Synthetic(directory)
    }

    /// Whether the user may create entries in a synthetic directory. A job that mirrors the user's
    /// machine may not, because the entries would be copied back into that machine's `/usr`.
    fn can_copy_up(&self, directory: SyntheticEntry) -> bool {
        self.workdir.client_paths.is_none()
            && !directory.is_within(SyntheticEntry::ZONE_DATABASE)
            && (directory.is_within(SyntheticEntry::USR)
                || directory == SyntheticEntry::OPT
                || self.visible_root() != ROOT)
    }

    /// Creates the tree's counterpart of a synthetic directory, so that it can take a new entry.
    pub(super) async fn copy_up(&self, directory: SyntheticEntry) -> Result<Inode, FileError> {
        if !self.can_copy_up(directory) {
            return Err(FileError::Outside);
        }
        ensure_directory(&self.workdir.mount, self.visible_root(), &directory.path(), false).await
    }

    /// Whether an entry can be created at a path: nothing is there, or only something that the user
    /// may shadow.
    pub(super) fn can_create(&self, resolved: &ResolvedPath) -> bool {
        match (resolved.parent, resolved.entry) {
            (_, None) => true,
            _ if resolved.name.is_empty() => false,
            // Shadowing must not hide temporary files that the program has already created.
            (InodeRef::Tree(parent), Some(InodeRef::Tmp(_))) => {
                parent != ROOT
                    && self.tmp.as_ref().is_some_and(|tmp| tmp.with_tree(FileTree::is_empty))
            }
            (InodeRef::Synthetic(parent), _) if !self.can_copy_up(parent) => false,
            (parent, Some(InodeRef::Synthetic(entry))) => match entry.kind() {
                _ if self.is_partial(parent) => false,
                SyntheticKind::Device(_) => false,
                SyntheticKind::File(_) => true,
                SyntheticKind::Directory => entry == SyntheticEntry::ETC || self.can_copy_up(entry),
            },
            _ => false,
        }
    }
}
