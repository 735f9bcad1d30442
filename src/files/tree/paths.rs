//! Path resolution. Pure.

use super::{EntryKind, FileTree, MAX_NAME};
use crate::change::{Inode, ROOT};
use crate::error::FileError;

/// The maximum length of a path, in bytes.
pub const MAX_PATH: usize = 4_096;
/// The maximum number of symbolic links that are followed for one path.
const MAX_SYMLINKS: usize = 40;

/// A resolved path. Its last component may not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedTreePath {
    /// The directory that contains the last component.
    pub directory: Inode,
    /// The last component; empty if the path names the directory itself, as `/` and `..` do.
    pub name: String,
    pub entry: Option<Inode>,
    /// The path ends with a slash, and must therefore be a directory.
    pub is_directory: bool,
}

impl ResolvedTreePath {
    /// The inode, or an error if the last component does not exist.
    pub fn existing(&self) -> Result<Inode, FileError> {
        self.entry.ok_or(FileError::NotFound)
    }
}

impl FileTree {
    /// Resolves a path relative to `from`. With `follow`, a symbolic link in the last component is
    /// followed too. Absolute paths and link targets start at `root`, and `..` never leaves it.
    pub fn resolve(
        &self,
        (root, from): (Inode, Inode),
        path: &str,
        follow: bool,
    ) -> Result<ResolvedTreePath, FileError> {
        if path.is_empty() {
            return Err(FileError::NotFound);
        }
        if path.len() > MAX_PATH {
            return Err(FileError::NameTooLong);
        }
        let mut current = if path.starts_with('/') { root } else { from };
        // The remaining components, as a stack.
        let mut rest: Vec<String> = components_reversed(path).collect();
        let (mut links, is_directory) = (0, path.ends_with('/') || path.ends_with("/."));
        let itself = |directory: Inode| {
            let (name, entry) = (String::new(), Some(directory));
            ResolvedTreePath { directory, name, entry, is_directory }
        };
        let mut found = itself(current);
        while let Some(component) = rest.pop() {
            let names = self.directory(current)?;
            if component == "." || component == ".." {
                if component == ".." && current != root {
                    current = names.parent;
                }
                found = itself(current);
                continue;
            }
            if component.len() > MAX_NAME {
                return Err(FileError::NameTooLong);
            }
            let entry = names.get(&component);
            found = ResolvedTreePath { directory: current, name: component, entry, is_directory };
            let is_last = rest.is_empty();
            let Some(inode) = entry else {
                return if is_last { Ok(found) } else { Err(FileError::NotFound) };
            };
            match &self.entry(inode)?.kind {
                EntryKind::Link(target) if !is_last || follow || is_directory => {
                    links += 1;
                    if links > MAX_SYMLINKS {
                        return Err(FileError::Loop);
                    }
                    if target.starts_with('/') {
                        current = root;
                    }
                    rest.extend(components_reversed(target));
                    if rest.is_empty() {
                        found = itself(current);
                    }
                }
                EntryKind::Directory(_) => current = inode,
                _ if is_last && !is_directory => return Ok(found),
                _ => return Err(FileError::NotDirectory),
            }
        }
        Ok(found)
    }

    /// The absolute path of a directory, as seen from `root`.
    pub fn path_of(&self, root: Inode, directory: Inode) -> Result<String, FileError> {
        let (mut current, mut parts) = (directory, Vec::new());
        while current != root && current != ROOT {
            let parent = self.directory(current)?.parent;
            let names = self.directory(parent)?;
            let name = names.after(0).find(|(_, _, entry)| *entry == current);
            parts.push(name.ok_or(FileError::NotFound)?.1.to_string());
            current = parent;
        }
        Ok(parts.iter().rev().map(|component| format!("/{component}")).collect())
    }
}

fn components_reversed(path: &str) -> impl Iterator<Item = String> + '_ {
    path.rsplit('/').filter(|component| !component.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{NewEntry, TreeChange};

    fn tree() -> FileTree {
        let mut tree = FileTree::default();
        let directory = || NewEntry::Directory;
        let link = |target: &str| NewEntry::Link(target.into());
        for (directory, name, kind) in [
            (ROOT, "a", directory()),         // 2
            (2, "b", directory()),            // 3
            (3, "f", NewEntry::File),         // 4
            (ROOT, "to-b", link("a/b")),      // 5
            (2, "up", link("../to-b/f")),     // 6
            (ROOT, "whole", link("/a")),      // 7
            (ROOT, "round", link("round")),   // 8
            (ROOT, "nowhere", link("a/new")), // 9
            (ROOT, "out", link("../../..")),  // 10
        ] {
            let change = TreeChange::Create { directory, name: name.into(), kind, mode: 0 };
            tree.apply(&[change], 0, (0, 0)).results[0].unwrap();
        }
        tree
    }

    #[test]
    fn paths_resolve_as_in_posix() {
        let tree = tree();
        let find = |path: &str, follow| {
            tree.resolve((ROOT, ROOT), path, follow).and_then(|f| f.existing())
        };
        for (path, expected) in [
            ("a/b/f", Ok(4)),
            ("/a//b/./f", Ok(4)),
            ("to-b/f", Ok(4)),
            ("to-b/../b/f", Ok(4)),
            ("a/up", Ok(4)),
            ("whole/b", Ok(3)),
            ("..", Ok(ROOT)),
            ("out/a", Ok(2)),
            ("a/b/f/", Err(FileError::NotDirectory)),
            ("a/b/f/x", Err(FileError::NotDirectory)),
            ("a/x", Err(FileError::NotFound)),
            ("x/y", Err(FileError::NotFound)),
            ("", Err(FileError::NotFound)),
            ("round", Err(FileError::Loop)),
        ] {
            assert_eq!(find(path, true), expected, "{path}");
        }
        assert_eq!((find("to-b", false), find("to-b/", false)), (Ok(5), Ok(3)));
        // Creating a file through a dangling link creates the link's target.
        let made = tree.resolve((ROOT, ROOT), "nowhere", true).unwrap();
        assert_eq!((made.directory, made.name.as_str(), made.entry), (2, "new", None));
        // No path escapes from the root.
        assert_eq!(tree.resolve((2, 3), "/../../b/../..", true).unwrap().existing(), Ok(2));
        assert_eq!(tree.path_of(ROOT, 3).unwrap(), "/a/b");
        assert_eq!(tree.resolve((ROOT, ROOT), &"x".repeat(300), true), Err(FileError::NameTooLong));
    }
}
