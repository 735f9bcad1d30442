//! The changes of a request, worked out on top of the tree before any of them is made. Paths are resolved as if the
//! earlier changes had been applied, so that every conflict and every exceeded limit is found while the tree is still
//! untouched. Pure.

use std::collections::{BTreeMap, HashSet};

use crate::change::{Inode, ROOT};
use crate::tree::{EntryKind, FileTree, MAX_ENTRIES, MAX_NAME, MAX_TARGET};
use crate::{FileError, FileKind, MAX_PATH, StagedFile};

/// Symbolic links that are followed for one path, as on Linux.
const MAX_LINKS: usize = 40;
/// Estimates of the memory that a directory with its first map node takes, and an entry besides its name.
const DIR_BYTES: usize = 600;
const ENTRY_BYTES: usize = 100;

/// The index of a directory in a plan.
pub type DirIndex = usize;
/// The user's top directory.
pub const TOP: DirIndex = 0;

/// A name in a directory of a plan. The empty name means the directory itself.
#[derive(Debug, Clone)]
pub struct PlanLocation {
    pub dir: DirIndex,
    pub name: String,
}

/// How a path is resolved.
#[derive(Debug, Clone, Copy)]
pub struct PathLookup {
    /// A symbolic link at its end is followed.
    pub follow: bool,
    /// Missing directories before its last component are added to the plan.
    pub parents: bool,
}

/// The permissions and the modification time that an entry gets.
#[derive(Debug, Clone, Copy)]
pub struct EntryMetadata {
    pub mode: u32,
    /// In nanoseconds since 1970.
    pub modified: u64,
}

/// What a name refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlanNode {
    /// A directory, existing or new.
    Dir(DirIndex),
    /// A new file or symbolic link, by its index.
    Leaf(usize),
    /// A file or symbolic link that the tree has.
    Existing(Inode),
}

/// A name that the plan creates, or an existing directory that it visited.
pub struct PlannedEntry {
    pub node: PlanNode,
    /// The kind of the entry that currently has this name in the tree.
    pub replaces: Option<FileKind>,
}

/// A directory that the plan creates or visited.
pub struct PlannedDir {
    parent: DirIndex,
    /// The length of its path without symbolic links.
    path_len: usize,
    /// `None` until it exists.
    pub inode: Option<Inode>,
    /// The names that override those in the tree.
    pub entries: BTreeMap<Box<str>, PlannedEntry>,
    /// Set after it is filled.
    pub metadata: Option<EntryMetadata>,
}

/// A new entry that is not a directory.
pub enum PlannedLeaf {
    /// A file with this content.
    File(StagedFile),
    /// A symbolic link to this path.
    Link(String),
}

/// Changes on top of a tree.
pub struct TreePlan {
    pub dirs: Vec<PlannedDir>,
    /// The new files and links, by index.
    pub leaves: Vec<(PlannedLeaf, EntryMetadata)>,
    /// Existing files that get a hard link.
    linked: HashSet<Inode>,
    new_dirs: usize,
    memory: usize,
}

impl Default for TreePlan {
    fn default() -> Self {
        let (inode, entries) = (Some(ROOT), BTreeMap::new());
        let dirs = vec![PlannedDir { parent: TOP, path_len: 0, inode, entries, metadata: None }];
        Self { dirs, leaves: Vec::new(), linked: HashSet::new(), new_dirs: 0, memory: 0 }
    }
}

impl TreePlan {
    /// An estimate of the bytes of memory that it takes.
    pub fn memory(&self) -> usize {
        self.memory + size_of_val(self.leaves.as_slice())
    }

    /// The length of a location's path, without symbolic links.
    pub fn path_len(&self, location: &PlanLocation) -> usize {
        self.dirs[location.dir].path_len + 1 + location.name.len()
    }

    /// Whether a directory is this existing one, or lies below it.
    pub fn is_within(&self, dir: DirIndex, directory: Inode) -> bool {
        let parent = |dir: &DirIndex| (*dir != TOP).then(|| self.dirs[*dir].parent);
        std::iter::successors(Some(dir), parent).any(|dir| self.dirs[dir].inode == Some(directory))
    }

    /// Checks that an entry may be created at a location.
    pub fn check_name(&self, location: &PlanLocation) -> Result<(), FileError> {
        match location.name.len() > MAX_NAME || self.path_len(location) > MAX_PATH {
            true => Err(FileError::NameTooLong),
            false => Ok(()),
        }
    }

    /// Checks that the tree has capacity for all new entries.
    pub fn check_capacity(&self, tree: &FileTree) -> Result<(), FileError> {
        let new = self.new_dirs + self.leaves.len();
        if new > 0 && tree.len() + new > MAX_ENTRIES { Err(FileError::NoSpace) } else { Ok(()) }
    }

    /// Resolves a path from a directory on. Leading slashes are ignored.
    pub fn resolve(
        &mut self,
        tree: &FileTree,
        (mut dir, path): (DirIndex, &str),
        lookup: PathLookup,
    ) -> Result<PlanLocation, FileError> {
        // The components that are left, the next one last, each with whether it may be created.
        let mut rest: Vec<_> = components(path, lookup.parents).collect();
        let mut links = 0;
        while let Some((name, may_create)) = rest.pop() {
            if name == "." || name == ".." {
                dir = if name == "." { dir } else { self.dirs[dir].parent };
                continue;
            }
            let (location, is_last) = (PlanLocation { dir, name }, rest.is_empty());
            let node = self.get(tree, &location)?;
            if let Some(node) = node.filter(|_| !is_last || lookup.follow)
                && let Some(target) = self.link_target(tree, node)?
            {
                links += 1;
                if links > MAX_LINKS {
                    return Err(FileError::Loop);
                }
                dir = if target.starts_with('/') { TOP } else { dir };
                rest.extend(components(target, false));
                continue;
            }
            dir = match node {
                _ if is_last => return Ok(location),
                Some(PlanNode::Dir(next)) => next,
                Some(_) => return Err(FileError::NotDirectory),
                None if may_create => self.new_dir(tree, &location)?,
                None => return Err(FileError::NotFound),
            };
        }
        Ok(PlanLocation { dir, name: String::new() })
    }

    /// Returns the directory at a location, following a link there. A missing directory is added.
    pub fn enter(
        &mut self,
        tree: &FileTree,
        location: &PlanLocation,
    ) -> Result<DirIndex, FileError> {
        let lookup = PathLookup { follow: true, parents: true };
        Ok(self.resolve(tree, (location.dir, &format!("{}/.", location.name)), lookup)?.dir)
    }

    /// Returns the node at a location, as if the changes so far had been applied.
    pub fn get(
        &mut self,
        tree: &FileTree,
        location: &PlanLocation,
    ) -> Result<Option<PlanNode>, FileError> {
        if location.name.len() > MAX_NAME {
            return Err(FileError::NameTooLong);
        }
        if location.name.is_empty() {
            return Ok(Some(PlanNode::Dir(location.dir)));
        }
        let dir = &self.dirs[location.dir];
        if let Some(entry) = dir.entries.get(location.name.as_str()) {
            return Ok(Some(entry.node));
        }
        let Some(directory) = dir.inode else { return Ok(None) };
        let Some(found) = tree.child_metadata(directory, &location.name)? else { return Ok(None) };
        if found.kind != FileKind::Directory {
            return Ok(Some(PlanNode::Existing(found.inode)));
        }
        let node = PlanNode::Dir(self.push_dir(location, Some(found.inode)));
        self.insert(location, PlannedEntry { node, replaces: Some(FileKind::Directory) });
        Ok(Some(node))
    }

    /// Adds a directory, in place of a file or a link that has its name.
    pub fn new_dir(
        &mut self,
        tree: &FileTree,
        location: &PlanLocation,
    ) -> Result<DirIndex, FileError> {
        self.set(tree, location, PlanNode::Dir(self.dirs.len()))?;
        self.new_dirs += 1;
        Ok(self.push_dir(location, None))
    }

    /// Adds a file or a link, in place of a file, a link or an empty directory.
    pub fn new_leaf(
        &mut self,
        tree: &FileTree,
        location: &PlanLocation,
        (leaf, metadata): (PlannedLeaf, EntryMetadata),
    ) -> Result<(), FileError> {
        if let PlannedLeaf::Link(target) = &leaf {
            check_target(target)?;
            self.memory += target.len();
        }
        self.set(tree, location, PlanNode::Leaf(self.leaves.len()))?;
        self.leaves.push((leaf, metadata));
        Ok(())
    }

    /// Adds a hard link. Linking a name to the file that it already refers to changes nothing.
    pub fn hard_link(
        &mut self,
        tree: &FileTree,
        location: &PlanLocation,
        target: &PlanLocation,
    ) -> Result<(), FileError> {
        let node = self.get(tree, target)?.ok_or(FileError::NotFound)?;
        match node {
            PlanNode::Dir(_) => return Err(FileError::IsDirectory),
            _ if self.get(tree, location)? == Some(node) => return Ok(()),
            PlanNode::Existing(file) => drop(self.linked.insert(file)),
            PlanNode::Leaf(_) => {}
        }
        self.set(tree, location, node)
    }

    fn set(
        &mut self,
        tree: &FileTree,
        location: &PlanLocation,
        node: PlanNode,
    ) -> Result<(), FileError> {
        if location.name.is_empty() {
            return Err(FileError::IsDirectory);
        }
        self.check_name(location)?;
        match self.get(tree, location)? {
            Some(PlanNode::Dir(dir)) => {
                let PlannedDir { inode, entries, .. } = &self.dirs[dir];
                let existing = inode.map(|inode| tree.directory(inode)).transpose()?;
                if !entries.is_empty() || existing.is_some_and(|names| !names.is_empty()) {
                    return Err(FileError::NotEmpty);
                }
            }
            // The commit could remove the file's last name before it adds the new one.
            Some(PlanNode::Existing(file)) if self.linked.contains(&file) => {
                return Err(FileError::Exists);
            }
            _ => {}
        }
        let directory = self.dirs[location.dir].inode;
        let existing = directory.map(|dir| tree.child_metadata(dir, &location.name)).transpose()?;
        let replaces = existing.flatten().map(|metadata| metadata.kind);
        self.insert(location, PlannedEntry { node, replaces });
        Ok(())
    }

    fn insert(&mut self, location: &PlanLocation, entry: PlannedEntry) {
        self.memory += ENTRY_BYTES + location.name.len();
        self.dirs[location.dir].entries.insert(location.name.as_str().into(), entry);
    }

    fn push_dir(&mut self, location: &PlanLocation, inode: Option<Inode>) -> DirIndex {
        let (parent, path_len, entries) = (location.dir, self.path_len(location), BTreeMap::new());
        self.dirs.push(PlannedDir { parent, path_len, inode, entries, metadata: None });
        self.memory += DIR_BYTES;
        self.dirs.len() - 1
    }

    /// The target of a node that is a symbolic link. As in GNU tar, a new link is not followed if it could lead out of
    /// the directory that is being filled.
    fn link_target<'a>(
        &'a self,
        tree: &'a FileTree,
        node: PlanNode,
    ) -> Result<Option<&'a str>, FileError> {
        let leads_out = |path: &str| path.starts_with('/') || path.split('/').any(|it| it == "..");
        match node {
            PlanNode::Dir(_) => Ok(None),
            PlanNode::Leaf(leaf) => match &self.leaves[leaf].0 {
                PlannedLeaf::Link(target) if leads_out(target) => Err(FileError::NotDirectory),
                PlannedLeaf::Link(target) => Ok(Some(target)),
                PlannedLeaf::File(_) => Ok(None),
            },
            PlanNode::Existing(number) => match &tree.entry(number)?.kind {
                EntryKind::Link(target) => Ok(Some(target)),
                _ => Ok(None),
            },
        }
    }
}

/// Checks the target of a symbolic link.
pub fn check_target(target: &str) -> Result<(), FileError> {
    match target {
        _ if target.is_empty() || target.contains('\0') => Err(FileError::Invalid),
        _ if target.len() > MAX_TARGET => Err(FileError::NameTooLong),
        _ => Ok(()),
    }
}

/// The components of a path, the last one first.
fn components(path: &str, may_create: bool) -> impl Iterator<Item = (String, bool)> + '_ {
    path.rsplit('/').filter(|name| !name.is_empty()).map(move |name| (name.to_owned(), may_create))
}
