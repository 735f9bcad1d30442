//! Path resolution across all the trees in an instance's namespace.

use std::sync::Arc;

use faasm_files::change::{Inode, ROOT};
use faasm_files::tree::{EntryKind, MAX_NAME};
use faasm_files::{ClientPaths, FileError, MAX_PATH};

use super::layer_mounts::{LayerEntry, LayerListing, components};
use super::namespace::FileNamespace;
use super::synthetic::{SyntheticEntry, SyntheticKind};
use crate::layers::LayerNodeKind;

/// The maximum number of symbolic links followed in one path, as on Linux.
const MAX_SYMLINKS: usize = 40;
/// Faasm functions write `faasm://x` for `/x`. Their libc prepends the working directory and may
/// merge the slashes, so this name leads to the root from every directory that has no such entry.
pub(super) const FAASM_SCHEME: &str = "faasm:";

/// Identifies a file, directory or symbolic link in an instance's namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InodeRef {
    /// In the tree of the user or job.
    Tree(Inode),
    /// In the instance's private `/tmp`.
    Tmp(Inode),
    Synthetic(SyntheticEntry),
    Layer(LayerEntry),
}

/// How to interpret a path relative to the preopened directory, which the program sees as `/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathMode {
    /// It is relative to the root of the tree, because the program's libc prepends the working
    /// directory.
    Absolute,
    /// It is either relative to the working directory, or an absolute path that lost its leading
    /// slash. MPI programs built with earlier SDKs behave this way.
    Ambiguous,
    /// It is relative to the working directory, and the rest of the tree is invisible. As WASI
    /// specifies, a path cannot escape from the directory in which it starts.
    Confined,
}

/// The open directory to which a path is relative, or `None` for the preopened directory.
pub type PathStart = Option<InodeRef>;

/// A resolved path: a name in a parent directory, and the entry with that name if it exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedPath {
    pub parent: InodeRef,
    /// The last component. Empty if the path refers to `parent` itself, as `/` and `..` do.
    pub name: String,
    pub entry: Option<InodeRef>,
    /// If set, the path must refer to a directory.
    pub has_trailing_slash: bool,
}

impl ResolvedPath {
    fn of_directory(parent: InodeRef, has_trailing_slash: bool) -> Self {
        Self { parent, name: String::new(), entry: Some(parent), has_trailing_slash }
    }

    /// Returns the entry, or fails if it does not exist.
    pub fn existing(&self) -> Result<InodeRef, FileError> {
        self.entry.ok_or(FileError::NotFound)
    }
}

impl FileNamespace {
    /// Resolves a path. A symbolic link in the last component is followed if `follow` is set or the
    /// path ends with a slash.
    pub fn resolve(
        &self,
        start: PathStart,
        path: &str,
        follow: bool,
    ) -> Result<ResolvedPath, FileError> {
        match path {
            "" => return Err(FileError::NotFound),
            path if path.contains('\0') => return Err(FileError::Invalid),
            path if path.len() > MAX_PATH => return Err(FileError::NameTooLong),
            _ => {}
        }
        let start = match start {
            // It may have been copied up since it was opened.
            Some(InodeRef::Synthetic(directory)) => self.upper_directory(directory),
            Some(InodeRef::Layer(directory)) => self.upper_of(directory),
            Some(directory) => directory,
            None => self.default_start(path),
        };
        let mut current = if path.starts_with('/') { self.root()? } else { start };
        let mut has_trailing_slash = path.ends_with('/');
        let (mut expanded, mut offset, mut links) = (path.to_owned(), 0, 0);
        let mut resolved = ResolvedPath::of_directory(current, has_trailing_slash);
        loop {
            let rest = &expanded[offset..];
            let skipped = rest.len() - rest.trim_start_matches('/').len();
            let component = rest.trim_start_matches('/').split('/').next().unwrap_or_default();
            let component_end = offset + skipped + component.len();
            if component.is_empty() {
                return Ok(resolved);
            }
            offset = component_end;
            if component == "." || component == ".." {
                current = if component == "." {
                    self.check_directory(current)?
                } else {
                    self.parent_of(current, start)?
                };
                resolved = ResolvedPath::of_directory(current, has_trailing_slash);
                continue;
            }
            if component.len() > MAX_NAME {
                return Err(FileError::NameTooLong);
            }
            let rest = &expanded[component_end..];
            let entry = match self.leads_to_layer(current, component, rest) {
                true => Some(InodeRef::Synthetic(SyntheticEntry::OPT)),
                false => self.lookup(current, component)?,
            };
            if entry.is_none() && component == FAASM_SCHEME {
                // A confined path may not leave the open directory in which it starts.
                let is_confined = self.path_mode == PathMode::Confined;
                current = if is_confined { start } else { InodeRef::Tree(ROOT) };
                resolved = ResolvedPath::of_directory(current, has_trailing_slash);
                continue;
            }
            let is_last = rest.bytes().all(|byte| byte == b'/');
            let Some(existing) = entry else {
                self.check_absence_is_known(current, component)?;
                let name = component.to_owned();
                let absent = ResolvedPath { parent: current, name, entry, has_trailing_slash };
                return if is_last { Ok(absent) } else { Err(FileError::NotFound) };
            };
            let target =
                self.link_target(existing)?.filter(|_| !is_last || follow || has_trailing_slash);
            if let Some(target) = target {
                links += 1;
                if links > MAX_SYMLINKS {
                    return Err(FileError::Loop);
                }
                if target.starts_with('/') {
                    current = self.root()?;
                }
                resolved = ResolvedPath::of_directory(current, has_trailing_slash);
                has_trailing_slash |= is_last && target.ends_with('/');
                (expanded, offset) = (format!("{target}{rest}"), 0);
                continue;
            }
            if is_last {
                if has_trailing_slash {
                    self.check_directory(existing)?;
                }
                let name = component.to_owned();
                return Ok(ResolvedPath { parent: current, name, entry, has_trailing_slash });
            }
            current = existing;
        }
    }

    /// Resolves a path that is to be created, removed or renamed. The last component is never
    /// followed, even with a trailing slash.
    pub fn resolve_nofollow(
        &self,
        start: PathStart,
        path: &str,
    ) -> Result<ResolvedPath, FileError> {
        let trimmed = path.trim_end_matches('/');
        if trimmed.is_empty() {
            return self.resolve(start, path, false);
        }
        let resolved = self.resolve(start, trimmed, false)?;
        Ok(ResolvedPath { has_trailing_slash: trimmed.len() < path.len(), ..resolved })
    }

    /// Whether a name and the rest of its path lead to the mount point of a layer. The user's own
    /// `/opt` is then bypassed, whatever it is.
    fn leads_to_layer(&self, directory: InodeRef, name: &str, rest: &str) -> bool {
        directory == InodeRef::Tree(self.visible_root())
            && self.mount_point_of(&mut std::iter::once(name).chain(components(rest))).is_some()
    }

    /// Returns the directory in which absolute paths and link targets start.
    fn root(&self) -> Result<InodeRef, FileError> {
        match self.path_mode {
            PathMode::Confined => Err(FileError::Denied),
            _ => Ok(InodeRef::Tree(ROOT)),
        }
    }

    /// Returns the directory in which a path relative to the preopened directory starts.
    fn default_start(&self, path: &str) -> InodeRef {
        let workdir = &self.workdir;
        let exists = |path: &str| {
            workdir
                .mount
                .with_tree(|tree| tree.resolve((ROOT, ROOT), path, true)?.existing())
                .is_ok()
        };
        let was_absolute = |client: &ClientPaths| {
            // A bare `usr` or `etc` is more likely a name in the working directory.
            let is_synthetic = SyntheticEntry::find(path)
                .is_some_and(|entry| entry.parent() != SyntheticEntry::ROOT);
            let first = path.trim_start_matches("./").split('/').next().unwrap_or(path);
            client.was_absolute(path, exists)
                || (is_synthetic && !exists(&format!("{}/{first}", client.path())))
        };
        InodeRef::Tree(match self.path_mode {
            PathMode::Absolute => ROOT,
            PathMode::Ambiguous if self.mount_point_of(&mut components(path)).is_some() => ROOT,
            PathMode::Ambiguous if workdir.client_paths.as_ref().is_some_and(was_absolute) => ROOT,
            PathMode::Ambiguous | PathMode::Confined => workdir.working_dir,
        })
    }

    /// Resolves `..`. The root is its own parent.
    fn parent_of(&self, inode: InodeRef, start: InodeRef) -> Result<InodeRef, FileError> {
        if self.path_mode == PathMode::Confined && inode == start {
            return Err(FileError::Denied);
        }
        match inode {
            InodeRef::Tree(ROOT) => Ok(inode),
            InodeRef::Tmp(ROOT) => Ok(InodeRef::Tree(self.visible_root())),
            InodeRef::Tree(_) | InodeRef::Tmp(_) => {
                let (mount, number) = self.locate(inode)?;
                let parent = mount.with_tree(|tree| tree.directory(number).map(|it| it.parent))?;
                Ok(match inode {
                    InodeRef::Tree(_) => InodeRef::Tree(parent),
                    _ => InodeRef::Tmp(parent),
                })
            }
            InodeRef::Synthetic(entry) => {
                self.check_directory(inode)?;
                Ok(self.upper_directory(entry.parent()))
            }
            InodeRef::Layer(entry) => {
                self.check_directory(inode)?;
                Ok(self.layer_parent(entry))
            }
        }
    }

    /// Returns the inode, or fails if it is not a directory.
    pub fn check_directory(&self, inode: InodeRef) -> Result<InodeRef, FileError> {
        match inode {
            InodeRef::Synthetic(entry) if entry.kind() != SyntheticKind::Directory => {
                Err(FileError::NotDirectory)
            }
            InodeRef::Layer(entry) if !self.layer_node(entry).is_directory() => {
                Err(FileError::NotDirectory)
            }
            InodeRef::Synthetic(_) | InodeRef::Layer(_) => Ok(inode),
            _ => {
                let (mount, number) = self.locate(inode)?;
                mount.with_tree(|tree| tree.directory(number).map(|_| inode))
            }
        }
    }

    /// Looks up one name in a directory.
    fn lookup(&self, inode: InodeRef, name: &str) -> Result<Option<InodeRef>, FileError> {
        match inode {
            InodeRef::Synthetic(SyntheticEntry::OPT) => {
                Ok(self.find_listed(LayerListing::MountPoints, name).map(InodeRef::Layer))
            }
            InodeRef::Layer(directory) => self.lookup_in_layer(directory, name),
            InodeRef::Synthetic(entry) => {
                self.check_directory(inode)?;
                Ok(entry.child(name).map(InodeRef::Synthetic))
            }
            InodeRef::Tmp(number) => {
                let (mount, _) = self.locate(inode)?;
                let child =
                    mount.with_tree(|tree| tree.directory(number).map(|it| it.get(name)))?;
                Ok(child.map(InodeRef::Tmp))
            }
            InodeRef::Tree(number) => self.lookup_in_tree(number, name),
        }
    }

    /// Returns the target of a symbolic link, or `None` for any other entry.
    pub fn link_target(&self, inode: InodeRef) -> Result<Option<Arc<str>>, FileError> {
        if let InodeRef::Synthetic(_) = inode {
            return Ok(None);
        }
        if let InodeRef::Layer(entry) = inode {
            let LayerNodeKind::Link(target) = &self.layer_node(entry).kind else { return Ok(None) };
            return Ok(Some(target.clone()));
        }
        let (mount, number) = self.locate(inode)?;
        mount.with_tree(|tree| match &tree.entry(number)?.kind {
            EntryKind::Link(target) => Ok(Some(target.clone())),
            _ => Ok(None),
        })
    }

    /// Fails if a missing name might exist on the user's machine. Directories outside a job's
    /// working directory are uploaded only in part.
    fn check_absence_is_known(&self, inode: InodeRef, name: &str) -> Result<(), FileError> {
        let Some(client) = &self.workdir.client_paths else { return Ok(()) };
        let number = match inode {
            InodeRef::Tree(number) => number,
            // The synthetic `/usr` has only the time zone database.
            InodeRef::Synthetic(entry)
                if SyntheticEntry::ZONE_DATABASE.parent().is_within(entry) =>
            {
                return Err(FileError::Outside);
            }
            InodeRef::Synthetic(SyntheticEntry::OPT) => return Err(FileError::Outside),
            InodeRef::Synthetic(_) | InodeRef::Tmp(_) | InodeRef::Layer(_) => return Ok(()),
        };
        let directory = self.workdir.mount.with_tree(|tree| tree.path_of(ROOT, number))?;
        match client.is_partial(&directory) && !client.is_named(&format!("{directory}/{name}")) {
            true => Err(FileError::Outside),
            false => Ok(()),
        }
    }

    /// Whether a directory was uploaded only in part from the user's machine.
    pub fn is_partial(&self, inode: InodeRef) -> bool {
        let (Some(client), InodeRef::Tree(number)) = (&self.workdir.client_paths, inode) else {
            return false;
        };
        let path = self.workdir.mount.with_tree(|tree| tree.path_of(ROOT, number));
        path.is_ok_and(|path| client.is_partial(&path))
    }
}
