//! The paths on the client's machine that a job knows about, which decide how ranks resolve paths
//! that lead out of the working directory. Pure.

use crate::wire::bundle;

/// Further paths are ignored; a command line names only a few.
const MOST: usize = 1000;

/// The client's working directory, and the paths outside it that the command line names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Home {
    folder: Vec<String>,
    named: Vec<String>,
}

fn parts(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !part.is_empty() && *part != ".")
}

fn is_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.starts_with('/'))
}

impl Home {
    /// Parses the [`bundle::HOME`] member of a bundle.
    pub fn of(content: &[u8]) -> Option<Self> {
        let mut texts = bundle::texts(content).filter_map(bundle::normal);
        let folder = parts(&texts.next()?).map(str::to_owned).collect();
        let named = texts.filter(|path| !path.is_empty()).take(MOST).map(|path| format!("/{path}"));
        Some(Self { folder, named: named.collect() })
    }

    /// The absolute path of the working directory; empty if it is the root.
    pub fn path(&self) -> String {
        self.folder.iter().map(|part| format!("/{part}")).collect()
    }

    /// An older libc strips the leading slash from absolute paths, which makes them look relative
    /// to the working directory. This guesses whether `path` was absolute. `exists` takes absolute
    /// paths.
    pub fn is_whole(&self, path: &str, is_there: impl Fn(&str) -> bool) -> bool {
        let mut within: Vec<&str> = self.folder.iter().map(String::as_str).collect();
        walk(&mut within, path);
        let mut whole = Vec::new();
        walk(&mut whole, path);
        if !self.has(&within) || is_there(&join(&within)) {
            return false;
        }
        let (other, depth) = (join(&whole), within.len().saturating_sub(1));
        let above = within.get(..depth).filter(|above| above.len() > self.folder.len());
        let names = |named: &String| *named == other || is_below(&other, named);
        if self.has(&whole) || self.named.iter().any(names) {
            return true;
        }
        match above {
            Some(above) if is_there(&join(above)) => false,
            Some(_) if self.names(&other) => true,
            _ => whole.first() == Some(&"tmp"),
        }
    }

    /// Whether an absolute path is in the working directory.
    fn has(&self, whole: &[&str]) -> bool {
        let folder = &self.folder;
        whole.len() >= folder.len() && folder.iter().zip(whole).all(|(a, b)| a == b)
    }

    /// Whether only a part of this directory, given by its absolute path, was uploaded with the
    /// job. `/tmp` is exempt even if it contains the working directory, because programs create
    /// temporary files there.
    pub fn is_partial(&self, folder: &str) -> bool {
        let parts: Vec<&str> = parts(folder).collect();
        let is_above = folder.is_empty() || folder == "/" || self.is_above(folder);
        is_above && !self.has(&parts) && !self.names(folder) && folder != "/tmp"
    }

    /// The parent directories of the named paths, in which ranks may create files.
    pub fn around(&self) -> impl Iterator<Item = &str> {
        self.named.iter().filter_map(|path| Some(path.rsplit_once('/')?.0))
    }

    /// Whether the command line names this path or a prefix of it. Programs often append a suffix
    /// to the names that they are given.
    pub fn names(&self, path: &str) -> bool {
        self.named.iter().any(|named| path.starts_with(named))
    }

    /// Whether a directory is an ancestor of the working directory or of a named path.
    fn is_above(&self, path: &str) -> bool {
        let folder = format!("/{}", self.folder.join("/"));
        is_below(&folder, path) || self.named.iter().any(|named| is_below(named, path))
    }
}

fn join(parts: &[&str]) -> String {
    format!("/{}", parts.join("/"))
}

fn walk<'p>(whole: &mut Vec<&'p str>, name: &'p str) {
    for part in parts(name) {
        match part {
            ".." => drop(whole.pop()),
            part => whole.push(part),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_lead_where_they_do_on_the_users_machine() {
        let texts = ["/home/u/run", "/home/u/params.txt", "/data/out", "/result"];
        let home = Home::of(&bundle::with_nuls(texts)).unwrap();
        let is_there =
            |path: &str| ["/home/u/run", "/home/u/run/sub", "/home/u/run/data.txt"].contains(&path);
        for (path, is_whole) in [
            ("x", false),
            ("./sub/../x", false),
            ("../params.txt", false),
            ("..", false),
            ("home/u/run/x", true),
            ("home/u/params.txt", true),
            ("data/out.tmp", true),
            ("data/other", false),
            ("data.txt", false),
            ("result", true),
            ("results", false),
            ("tmp/x", true),
            ("sub/tmp/x", false),
            ("../../../tmp/x", false),
        ] {
            assert_eq!(home.is_whole(path, is_there), is_whole, "{path}");
        }
        for folder in ["", "/home", "/home/u", "/data"] {
            assert!(home.is_partial(folder), "{folder}");
        }
        for folder in ["/home/u/run", "/home/u/run/sub", "/tmp", "/tmp/x", "/data/out", "/var"] {
            assert!(!home.is_partial(folder), "{folder}");
        }
        assert!(home.names("/data/out.tmp") && !home.names("/data/in"));
        assert_eq!(Home::of(b""), None);
    }
}
