//! Path resolution. Pure.

use super::change::{Inode, ROOT};
use super::error::FileError;
use super::tree::{EntryKind, FileTree, MAX_NAME};

/// The maximum length of a path, in bytes.
pub const MAX_PATH: usize = 4_096;
/// The maximum number of symbolic links that are followed for one path.
const MAX_LINKS: usize = 40;

/// A resolved path. Its last component may not exist.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundPath {
    /// The directory that contains the last component.
    pub folder: Inode,
    /// The last component; empty if the path names the directory itself, as `/` and `..` do.
    pub name: String,
    pub entry: Option<Inode>,
    /// The path ends with a slash, and must therefore be a directory.
    pub is_folder: bool,
}

impl FoundPath {
    /// The inode, or an error if the last component does not exist.
    pub fn there(&self) -> Result<Inode, FileError> {
        self.entry.ok_or(FileError::Missing)
    }
}

impl FileTree {
    /// Resolves a path relative to the directory `from`. With `follow`, a symbolic link in the last
    /// component is followed too. Absolute paths and link targets start at `root`, and `..` never
    /// leaves it.
    pub fn find(
        &self,
        (root, from): (Inode, Inode),
        path: &str,
        follow: bool,
    ) -> Result<FoundPath, FileError> {
        if path.is_empty() {
            return Err(FileError::Missing);
        }
        if path.len() > MAX_PATH {
            return Err(FileError::NameTooLong);
        }
        let mut at = if path.starts_with('/') { root } else { from };
        // The remaining components, as a stack.
        let mut rest: Vec<String> = parts(path).collect();
        let (mut links, is_folder) = (0, path.ends_with('/') || path.ends_with("/."));
        let mut found = FoundPath { folder: at, name: String::new(), entry: Some(at), is_folder };
        while let Some(part) = rest.pop() {
            let names = self.folder(at)?;
            if part == "." {
                found = FoundPath { folder: at, name: String::new(), entry: Some(at), is_folder };
                continue;
            }
            if part == ".." {
                at = if at == root { at } else { names.parent };
                found = FoundPath { folder: at, name: String::new(), entry: Some(at), is_folder };
                continue;
            }
            if part.len() > MAX_NAME {
                return Err(FileError::NameTooLong);
            }
            let entry = names.get(&part);
            found = FoundPath { folder: at, name: part, entry, is_folder };
            let is_last = rest.is_empty();
            let Some(number) = entry else {
                return if is_last { Ok(found) } else { Err(FileError::Missing) };
            };
            match &self.entry(number)?.kind {
                EntryKind::Link(target) if !is_last || follow || is_folder => {
                    links += 1;
                    if links > MAX_LINKS {
                        return Err(FileError::Loop);
                    }
                    if target.starts_with('/') {
                        at = root;
                    }
                    rest.extend(parts(target));
                    if rest.is_empty() {
                        found = FoundPath {
                            folder: at,
                            name: String::new(),
                            entry: Some(at),
                            is_folder,
                        };
                    }
                }
                EntryKind::Folder(_) => at = number,
                _ if is_last && !is_folder => return Ok(found),
                _ => return Err(FileError::NoFolder),
            }
        }
        Ok(found)
    }

    /// The absolute path of a directory, as seen from `root`.
    pub fn path_of(&self, root: Inode, folder: Inode) -> Result<String, FileError> {
        let (mut at, mut parts) = (folder, Vec::new());
        while at != root && at != ROOT {
            let parent = self.folder(at)?.parent;
            let names = self.folder(parent)?;
            let name = names.after(0).find(|(_, _, entry)| *entry == at);
            parts.push(name.ok_or(FileError::Missing)?.1.to_string());
            at = parent;
        }
        Ok(parts.iter().rev().map(|part| format!("/{part}")).collect())
    }
}

fn parts(path: &str) -> impl Iterator<Item = String> + '_ {
    path.rsplit('/').filter(|part| !part.is_empty()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::change::{NewEntry, TreeChange};

    fn tree() -> FileTree {
        let mut tree = FileTree::default();
        let folder = || NewEntry::Folder;
        let link = |target: &str| NewEntry::Link(target.into());
        for (folder, name, what) in [
            (ROOT, "a", folder()),            // 2
            (2, "b", folder()),               // 3
            (3, "f", NewEntry::File),         // 4
            (ROOT, "to-b", link("a/b")),      // 5
            (2, "up", link("../to-b/f")),     // 6
            (ROOT, "whole", link("/a")),      // 7
            (ROOT, "round", link("round")),   // 8
            (ROOT, "nowhere", link("a/new")), // 9
            (ROOT, "out", link("../../..")),  // 10
        ] {
            let change = TreeChange::Make { folder, name: name.into(), what, mode: 0 };
            tree.apply(&[change], 0, (0, 0)).results[0].unwrap();
        }
        tree
    }

    #[test]
    fn paths_lead_where_posix_says() {
        let tree = tree();
        let find =
            |path: &str, follow| tree.find((ROOT, ROOT), path, follow).and_then(|f| f.there());
        for (path, expected) in [
            ("a/b/f", Ok(4)),
            ("/a//b/./f", Ok(4)),
            ("to-b/f", Ok(4)),
            ("to-b/../b/f", Ok(4)),
            ("a/up", Ok(4)),
            ("whole/b", Ok(3)),
            ("..", Ok(ROOT)),
            ("out/a", Ok(2)),
            ("a/b/f/", Err(FileError::NoFolder)),
            ("a/b/f/x", Err(FileError::NoFolder)),
            ("a/x", Err(FileError::Missing)),
            ("x/y", Err(FileError::Missing)),
            ("", Err(FileError::Missing)),
            ("round", Err(FileError::Loop)),
        ] {
            assert_eq!(find(path, true), expected, "{path}");
        }
        assert_eq!((find("to-b", false), find("to-b/", false)), (Ok(5), Ok(3)));
        // Creating a file through a dangling link creates the link's target.
        let made = tree.find((ROOT, ROOT), "nowhere", true).unwrap();
        assert_eq!((made.folder, made.name.as_str(), made.entry), (2, "new", None));
        // No path escapes from the root.
        assert_eq!(tree.find((2, 3), "/../../b/../..", true).unwrap().there(), Ok(2));
        assert_eq!(tree.path_of(ROOT, 3).unwrap(), "/a/b");
        assert_eq!(tree.find((ROOT, ROOT), &"x".repeat(300), true), Err(FileError::NameTooLong));
    }
}
