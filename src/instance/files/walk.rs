//! Path resolution across all the trees in an instance's namespace.

use std::sync::Arc;

use super::made::{MadeEntry, MadeKind};
use super::space::FileSpace;
use crate::files::change::{Inode, ROOT};
use crate::files::tree::{EntryKind, MAX_NAME};
use crate::files::{FileError, MAX_PATH};

/// The maximum number of symbolic links followed in one path, as on Linux.
const MAX_LINKS: usize = 40;

/// Identifies a file, directory or symbolic link in an instance's namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// In the tree of the user or job.
    Own(Inode),
    /// In the instance's private `/tmp`.
    Scratch(Inode),
    Made(MadeEntry),
}

/// How to interpret a path relative to the preopened directory, which the program sees as `/`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathManner {
    /// It is relative to the root of the tree, because the program's libc prepends the working
    /// directory.
    Whole,
    /// It is either relative to the working directory, or an absolute path that lost its leading
    /// slash. MPI programs built with earlier SDKs behave this way.
    Either,
    /// It is relative to the working directory, and nothing else is visible. As WASI specifies, a
    /// path cannot escape from the directory in which it starts.
    Confined,
}

/// The open directory to which a path is relative, or `None` for the preopened directory.
pub type PathStart = Option<Place>;

/// A resolved path: a name in a parent directory, and the entry with that name if it exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundPlace {
    pub folder: Place,
    /// The last component. Empty if the path refers to `parent` itself, as `/` and `..` do.
    pub name: String,
    pub entry: Option<Place>,
    /// If set, the path must refer to a directory.
    pub is_folder: bool,
}

impl FoundPlace {
    fn itself(folder: Place, is_folder: bool) -> Self {
        Self { folder, name: String::new(), entry: Some(folder), is_folder }
    }

    /// Whether an entry can be created at this path. A user may shadow `/etc` and its synthetic
    /// files.
    pub fn is_free(&self) -> bool {
        match (self.folder, self.entry) {
            (_, None) => true,
            (Place::Own(_), Some(Place::Made(entry))) => {
                entry == MadeEntry::ETC || matches!(entry.kind(), MadeKind::Text(_))
            }
            _ => false,
        }
    }

    /// Returns the entry, or fails if it does not exist.
    pub fn there(&self) -> Result<Place, FileError> {
        self.entry.ok_or(FileError::Missing)
    }
}

impl FileSpace {
    /// Resolves a path. A symbolic link in the last component is followed if `follow` is set or the
    /// path ends with a slash.
    pub fn find(
        &self,
        start: PathStart,
        path: &str,
        follow: bool,
    ) -> Result<FoundPlace, FileError> {
        match path {
            "" => return Err(FileError::Missing),
            path if path.contains('\0') => return Err(FileError::Invalid),
            path if path.len() > MAX_PATH => return Err(FileError::NameTooLong),
            _ => {}
        }
        let start = start.unwrap_or_else(|| self.first(path));
        let mut at = if path.starts_with('/') { self.top()? } else { start };
        let mut is_folder = path.ends_with('/');
        let (mut text, mut next, mut links) = (path.to_owned(), 0, 0);
        let mut found = FoundPlace::itself(at, is_folder);
        loop {
            let rest = &text[next..];
            let skipped = rest.len() - rest.trim_start_matches('/').len();
            let part = rest.trim_start_matches('/').split('/').next().unwrap_or_default();
            let behind = next + skipped + part.len();
            if part.is_empty() {
                return Ok(found);
            }
            next = behind;
            if part == "." || part == ".." {
                at = if part == "." { self.is_folder(at)? } else { self.above(at, start)? };
                found = FoundPlace::itself(at, is_folder);
                continue;
            }
            if part.len() > MAX_NAME {
                return Err(FileError::NameTooLong);
            }
            let entry = self.child(at, part)?;
            let rest = &text[behind..];
            let is_last = rest.bytes().all(|byte| byte == b'/');
            let Some(there) = entry else {
                self.is_known(at, part)?;
                let name = part.to_owned();
                let nothing = FoundPlace { folder: at, name, entry, is_folder };
                return if is_last { Ok(nothing) } else { Err(FileError::Missing) };
            };
            let target = self.target(there)?.filter(|_| !is_last || follow || is_folder);
            if let Some(target) = target {
                links += 1;
                if links > MAX_LINKS {
                    return Err(FileError::Loop);
                }
                if target.starts_with('/') {
                    at = self.top()?;
                }
                found = FoundPlace::itself(at, is_folder);
                is_folder |= is_last && target.ends_with('/');
                (text, next) = (format!("{target}{rest}"), 0);
                continue;
            }
            if is_last {
                if is_folder {
                    self.is_folder(there)?;
                }
                return Ok(FoundPlace { folder: at, name: part.to_owned(), entry, is_folder });
            }
            at = there;
        }
    }

    /// Resolves a path that is to be created, removed or renamed. The last component is never
    /// followed, even with a trailing slash.
    pub fn find_name(&self, start: PathStart, path: &str) -> Result<FoundPlace, FileError> {
        let bare = path.trim_end_matches('/');
        if bare.is_empty() {
            return self.find(start, path, false);
        }
        let found = self.find(start, bare, false)?;
        Ok(FoundPlace { is_folder: bare.len() < path.len(), ..found })
    }

    /// Returns the directory in which absolute paths and link targets start.
    fn top(&self) -> Result<Place, FileError> {
        match self.manner {
            PathManner::Confined => Err(FileError::Denied),
            _ => Ok(Place::Own(ROOT)),
        }
    }

    /// Returns the directory in which a path relative to the preopened directory starts.
    fn first(&self, path: &str) -> Place {
        let folder = self.folder.folder;
        let is_there = |path: &str| {
            self.folder.mount.look(|tree| tree.find((ROOT, ROOT), path, true)?.there()).is_ok()
        };
        let home = self.folder.home.as_ref();
        match self.manner {
            PathManner::Whole => Place::Own(ROOT),
            PathManner::Confined => Place::Own(folder),
            PathManner::Either if home.is_some_and(|home| home.is_whole(path, is_there)) => {
                Place::Own(ROOT)
            }
            PathManner::Either => Place::Own(folder),
        }
    }

    /// Resolves `..`. The root is its own parent.
    fn above(&self, at: Place, start: Place) -> Result<Place, FileError> {
        if self.manner == PathManner::Confined && at == start {
            return Err(FileError::Denied);
        }
        match at {
            Place::Own(ROOT) | Place::Scratch(ROOT) => Ok(Place::Own(ROOT)),
            Place::Own(_) | Place::Scratch(_) => {
                let (mount, number) = self.tree(at)?;
                let parent = mount.look(|tree| tree.folder(number).map(|names| names.parent))?;
                Ok(if let Place::Own(_) = at { Place::Own(parent) } else { Place::Scratch(parent) })
            }
            Place::Made(entry) => {
                self.is_folder(at)?;
                Ok(entry.parent().map_or(Place::Own(ROOT), Place::Made))
            }
        }
    }

    /// Returns the inode, or fails if it is not a directory.
    pub fn is_folder(&self, at: Place) -> Result<Place, FileError> {
        match at {
            Place::Made(entry) if entry.kind() != MadeKind::Folder => Err(FileError::NoFolder),
            Place::Made(_) => Ok(at),
            _ => {
                let (mount, number) = self.tree(at)?;
                mount.look(|tree| tree.folder(number).map(|_| at))
            }
        }
    }

    /// Looks up one name in a directory.
    fn child(&self, at: Place, name: &str) -> Result<Option<Place>, FileError> {
        let made = |folder: MadeEntry| folder.child(name).map(Place::Made);
        match at {
            Place::Made(entry) => self.is_folder(at).map(|_| made(entry)),
            Place::Scratch(number) => {
                let (mount, _) = self.tree(at)?;
                Ok(mount
                    .look(|tree| tree.folder(number).map(|it| it.get(name)))?
                    .map(Place::Scratch))
            }
            Place::Own(ROOT) if matches!(name, "dev" | "proc") => Ok(made(MadeEntry::ROOT)),
            Place::Own(ROOT) if name == "tmp" && self.scratch.is_some() => {
                Ok(Some(Place::Scratch(ROOT)))
            }
            Place::Own(number) => self.folder.mount.look(|tree| {
                if let Some(own) = tree.folder(number)?.get(name) {
                    return Ok(Some(Place::Own(own)));
                }
                Ok(match number {
                    ROOT => made(MadeEntry::ROOT).filter(|_| name == "etc"),
                    // The user's `/etc` has no such file, so fall back to the synthetic one.
                    _ if tree.child(ROOT, "etc") == Ok(number) => made(MadeEntry::ETC),
                    _ => None,
                })
            }),
        }
    }

    /// Returns the target of a symbolic link, or `None` for any other entry.
    pub fn target(&self, at: Place) -> Result<Option<Arc<str>>, FileError> {
        if let Place::Made(_) = at {
            return Ok(None);
        }
        let (mount, number) = self.tree(at)?;
        mount.look(|tree| match &tree.entry(number)?.kind {
            EntryKind::Link(target) => Ok(Some(target.clone())),
            _ => Ok(None),
        })
    }

    /// Fails if a missing name might exist on the user's machine. Directories outside a job's
    /// working directory are uploaded only in part.
    fn is_known(&self, at: Place, name: &str) -> Result<(), FileError> {
        let (Some(home), Place::Own(number)) = (&self.folder.home, at) else { return Ok(()) };
        let folder = self.folder.mount.look(|tree| tree.path_of(ROOT, number))?;
        match home.is_partial(&folder) && !home.names(&format!("{folder}/{name}")) {
            true => Err(FileError::Outside),
            false => Ok(()),
        }
    }

    /// Whether a directory was uploaded only in part from the user's machine.
    pub fn is_partial(&self, at: Place) -> bool {
        let (Some(home), Place::Own(number)) = (&self.folder.home, at) else { return false };
        let path = self.folder.mount.look(|tree| tree.path_of(ROOT, number));
        path.is_ok_and(|path| home.is_partial(&path))
    }
}
