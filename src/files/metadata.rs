//! What `stat` reports about an entry.

use crate::change::{Inode, InodeAttributes};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileKind {
    Directory,
    File,
    Link,
}

/// The result of `stat`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileMetadata {
    pub inode: Inode,
    pub kind: FileKind,
    /// For a symbolic link, the length of its target.
    pub size: u64,
    pub attributes: InodeAttributes,
}
