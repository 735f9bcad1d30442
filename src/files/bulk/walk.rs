//! Visits everything below a directory, in linear time and with memory for one path. The tree is locked for a few
//! entries at a time, so the guarantee is that of `readdir`: a name that exists throughout is visited exactly once.

use std::collections::VecDeque;
use std::sync::Arc;

use super::time_slice::TimeSlice;
use crate::change::Inode;
use crate::tree::{EntryKind, FileTree};
use crate::{FileError, FileKind, FileMetadata, FileSnapshot, TreeMount};

/// Entries that are read under one lock.
const BATCH: usize = 256;

/// An entry with its name.
pub struct WalkedEntry {
    /// The directory that contains it.
    pub directory: Inode,
    pub name: Arc<str>,
    pub metadata: FileMetadata,
    /// Its target, if it is a symbolic link.
    pub target: Option<Arc<str>>,
    /// The number of directories between it and the start of the walk.
    pub depth: usize,
    /// The length of its path from the start of the walk, with a leading slash.
    pub path_len: usize,
}

impl WalkedEntry {
    /// An entry directly in the directory where a walk starts.
    pub fn of(
        tree: &FileTree,
        (directory, name): (Inode, Arc<str>),
        number: Inode,
    ) -> Result<Self, FileError> {
        let target = match &tree.entry(number)?.kind {
            EntryKind::Link(target) => Some(target.clone()),
            _ => None,
        };
        let path_len = 1 + name.len();
        Ok(Self { directory, name, metadata: tree.metadata(number)?, target, depth: 0, path_len })
    }

    /// Opens the file, or the one that has replaced it. `None` if it was deleted.
    pub async fn open(&self, mount: &Arc<TreeMount>) -> Result<Option<FileSnapshot>, FileError> {
        match FileSnapshot::open(mount, self.metadata.inode).await {
            Err(FileError::NotFound) => {}
            opened => return opened.map(Some),
        }
        match mount.with_tree(|tree| tree.child(self.directory, &self.name)) {
            Ok(number) => FileSnapshot::open(mount, number).await.map(Some),
            Err(FileError::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// A directory that is being read.
struct WalkLevel {
    directory: Inode,
    last_name: Arc<str>,
    path_len: usize,
}

/// A depth-first walk in the order of names, each directory before its contents.
pub struct TreeWalk {
    mount: Arc<TreeMount>,
    levels: Vec<WalkLevel>,
    ready: VecDeque<WalkedEntry>,
    slice: TimeSlice,
}

impl TreeWalk {
    /// Starts below an entry. There is nothing below a file or a link.
    pub fn new(mount: Arc<TreeMount>, directory: Inode) -> Self {
        let levels = vec![WalkLevel { directory, last_name: "".into(), path_len: 0 }];
        Self { mount, levels, ready: VecDeque::new(), slice: TimeSlice::default() }
    }

    /// The next entry, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<WalkedEntry>, FileError> {
        self.slice.yield_if_over().await;
        if self.ready.is_empty() {
            self.mount.clone().with_tree(|tree| self.read(tree))?;
        }
        Ok(self.ready.pop_front())
    }

    fn read(&mut self, tree: &FileTree) -> Result<(), FileError> {
        while self.ready.len() < BATCH {
            let depth = self.levels.len().saturating_sub(1);
            let Some(level) = self.levels.last_mut() else { break };
            // A directory that is gone was empty when it was removed.
            let names = tree.directory(level.directory).ok();
            let next = names.and_then(|names| names.sorted_after(&level.last_name).next());
            let Some((name, number)) = next else {
                self.levels.pop();
                continue;
            };
            level.last_name = name.clone();
            let entry = WalkedEntry::of(tree, (level.directory, name.clone()), number)?;
            let path_len = level.path_len + entry.path_len;
            if entry.metadata.kind == FileKind::Directory {
                self.levels.push(WalkLevel { directory: number, last_name: "".into(), path_len });
            }
            self.ready.push_back(WalkedEntry { depth, path_len, ..entry });
        }
        Ok(())
    }
}
