//! Saves and restores a private tree, whose data exists only in this node's memory.

use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

use super::TreeMount;
use crate::cache::file::CachedFile;
use crate::cache::{FileCache, SavedFileData};
use crate::change::{Inode, TreeSnapshotItem};
use crate::error::FileError;
use crate::tree::FileTree;

/// A private tree with its inode numbers and its unlinked files.
#[derive(Archive, Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct SavedPrivateTree {
    entries: Vec<TreeSnapshotItem>,
    files: Vec<(Inode, SavedFileData)>,
}

impl TreeMount {
    /// Copies a private tree. Returns `None` for a shared one.
    pub fn save_private(&self) -> Option<SavedPrivateTree> {
        let state = self.is_private().then(|| self.state.lock())?;
        let files = state.cached_files.iter();
        let mut files: Vec<_> = files.map(|(file, it)| (*file, it.cache.lock().save())).collect();
        files.sort_unstable_by_key(|(file, _)| *file);
        Some(SavedPrivateTree { entries: state.replay.tree.snapshot(), files })
    }

    /// Replaces the contents of a private tree that has no open files. Unlinked files must be
    /// reopened before the next change.
    pub fn restore_private(&self, saved: SavedPrivateTree) -> Result<(), FileError> {
        if !self.is_private() {
            return Err(FileError::Invalid);
        }
        let mut tree = FileTree::default();
        tree.restore(saved.entries);
        let files = saved.files.into_iter().map(|(file, data)| {
            let cache = FileCache::restore(data, self.budget.clone())?;
            Ok((file, Arc::new(CachedFile::new(file, cache))))
        });
        let files = files.collect::<Result<_, FileError>>()?;
        let mut state = self.state.lock();
        (state.replay.tree, state.cached_files) = (Arc::new(tree), files);
        Ok(())
    }
}
