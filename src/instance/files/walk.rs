//! Path resolution across all the trees in an instance's namespace.

use std::sync::Arc;

use super::namespace::FileNamespace;
use super::synthetic::{SyntheticEntry, SyntheticKind};
use crate::files::change::{Inode, ROOT};
use crate::files::tree::{EntryKind, MAX_NAME};
use crate::files::{FileError, MAX_PATH};

/// The maximum number of symbolic links followed in one path, as on Linux.
const MAX_SYMLINKS: usize = 40;

/// Identifies a file, directory or symbolic link in an instance's namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InodeRef {
    /// In the tree of the user or job.
    Tree(Inode),
    /// In the instance's private `/tmp`.
    Tmp(Inode),
    Synthetic(SyntheticEntry),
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
    /// It is relative to the working directory, and nothing else is visible. As WASI specifies, a
    /// path cannot escape from the directory in which it starts.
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

    /// Whether an entry can be created at this path. A user may shadow `/etc` and its synthetic
    /// files.
    pub fn can_create(&self) -> bool {
        match (self.parent, self.entry) {
            (_, None) => true,
            (InodeRef::Tree(_), Some(InodeRef::Synthetic(entry))) => {
                entry == SyntheticEntry::ETC || matches!(entry.kind(), SyntheticKind::File(_))
            }
            _ => false,
        }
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
        let start = start.unwrap_or_else(|| self.default_start(path));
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
            let entry = self.lookup(current, component)?;
            let rest = &expanded[component_end..];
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
        let client = workdir.client_paths.as_ref();
        InodeRef::Tree(match self.path_mode {
            PathMode::Absolute => ROOT,
            PathMode::Ambiguous if client.is_some_and(|it| it.was_absolute(path, exists)) => ROOT,
            PathMode::Ambiguous | PathMode::Confined => workdir.working_dir,
        })
    }

    /// Resolves `..`. The root is its own parent.
    fn parent_of(&self, inode: InodeRef, start: InodeRef) -> Result<InodeRef, FileError> {
        if self.path_mode == PathMode::Confined && inode == start {
            return Err(FileError::Denied);
        }
        match inode {
            InodeRef::Tree(ROOT) | InodeRef::Tmp(ROOT) => Ok(InodeRef::Tree(ROOT)),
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
                Ok(entry.parent().map_or(InodeRef::Tree(ROOT), InodeRef::Synthetic))
            }
        }
    }

    /// Returns the inode, or fails if it is not a directory.
    pub fn check_directory(&self, inode: InodeRef) -> Result<InodeRef, FileError> {
        match inode {
            InodeRef::Synthetic(entry) if entry.kind() != SyntheticKind::Directory => {
                Err(FileError::NotDirectory)
            }
            InodeRef::Synthetic(_) => Ok(inode),
            _ => {
                let (mount, number) = self.locate(inode)?;
                mount.with_tree(|tree| tree.directory(number).map(|_| inode))
            }
        }
    }

    /// Looks up one name in a directory.
    fn lookup(&self, inode: InodeRef, name: &str) -> Result<Option<InodeRef>, FileError> {
        let synthetic = |directory: SyntheticEntry| directory.child(name).map(InodeRef::Synthetic);
        match inode {
            InodeRef::Synthetic(entry) => self.check_directory(inode).map(|_| synthetic(entry)),
            InodeRef::Tmp(number) => {
                let (mount, _) = self.locate(inode)?;
                let child =
                    mount.with_tree(|tree| tree.directory(number).map(|it| it.get(name)))?;
                Ok(child.map(InodeRef::Tmp))
            }
            InodeRef::Tree(ROOT) if matches!(name, "dev" | "proc") => {
                Ok(synthetic(SyntheticEntry::ROOT))
            }
            InodeRef::Tree(ROOT) if name == "tmp" && self.tmp.is_some() => {
                Ok(Some(InodeRef::Tmp(ROOT)))
            }
            InodeRef::Tree(number) => self.workdir.mount.with_tree(|tree| {
                if let Some(own) = tree.directory(number)?.get(name) {
                    return Ok(Some(InodeRef::Tree(own)));
                }
                Ok(match number {
                    ROOT => synthetic(SyntheticEntry::ROOT).filter(|_| name == "etc"),
                    // The user's `/etc` has no such file, so fall back to the synthetic one.
                    _ if tree.child(ROOT, "etc") == Ok(number) => synthetic(SyntheticEntry::ETC),
                    _ => None,
                })
            }),
        }
    }

    /// Returns the target of a symbolic link, or `None` for any other entry.
    pub fn link_target(&self, inode: InodeRef) -> Result<Option<Arc<str>>, FileError> {
        if let InodeRef::Synthetic(_) = inode {
            return Ok(None);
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
        let (Some(client), InodeRef::Tree(number)) = (&self.workdir.client_paths, inode) else {
            return Ok(());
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
