//! The paths on the client's machine that a job knows about, which decide how ranks resolve paths
//! that lead out of the working directory. Pure.

use faasm_wire::jobs::bundle;

/// Further paths are ignored; a command line names only a few.
const MAX_NAMED_PATHS: usize = 1000;

/// The client's working directory, and the paths outside it that the command line names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientPaths {
    working_dir: Vec<String>,
    named: Vec<String>,
}

fn components(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|part| !part.is_empty() && *part != ".")
}

fn is_below(path: &str, directory: &str) -> bool {
    path.strip_prefix(directory).is_some_and(|rest| rest.starts_with('/'))
}

impl ClientPaths {
    /// Parses the [`bundle::WORKING_DIRECTORY`] member of a bundle.
    pub fn parse(content: &[u8]) -> Option<Self> {
        let mut texts = bundle::decode_strings(content).filter_map(bundle::normalize_path);
        let working_dir = components(&texts.next()?).map(str::to_owned).collect();
        let named = texts.filter(|path| !path.is_empty()).take(MAX_NAMED_PATHS);
        Some(Self { working_dir, named: named.map(|path| format!("/{path}")).collect() })
    }

    /// The absolute path of the working directory; empty if it is the root.
    pub fn path(&self) -> String {
        self.working_dir.iter().map(|part| format!("/{part}")).collect()
    }

    /// Guesses whether `path` was absolute: an older libc strips the leading slash, which makes a
    /// path look relative to the working directory. `exists` takes absolute paths.
    pub fn was_absolute(&self, path: &str, exists: impl Fn(&str) -> bool) -> bool {
        let mut relative: Vec<&str> = self.working_dir.iter().map(String::as_str).collect();
        walk(&mut relative, path);
        let mut absolute = Vec::new();
        walk(&mut absolute, path);
        if !self.is_in_working_dir(&relative) || exists(&join(&relative)) {
            return false;
        }
        let (other, depth) = (join(&absolute), relative.len().saturating_sub(1));
        let parent = relative.get(..depth).filter(|parent| parent.len() > self.working_dir.len());
        let names = |named: &String| *named == other || is_below(&other, named);
        if self.is_in_working_dir(&absolute) || self.named.iter().any(names) {
            return true;
        }
        match parent {
            Some(parent) if exists(&join(parent)) => false,
            Some(_) if self.is_named(&other) => true,
            _ => absolute.first() == Some(&"tmp"),
        }
    }

    /// Whether an absolute path is in the working directory.
    fn is_in_working_dir(&self, absolute: &[&str]) -> bool {
        let directory = &self.working_dir;
        absolute.len() >= directory.len() && directory.iter().zip(absolute).all(|(a, b)| a == b)
    }

    /// Whether only a part of the directory at this absolute path was uploaded with the job. `/tmp`
    /// is exempt even if it contains the working directory, since temporary files go there.
    pub fn is_partial(&self, dir: &str) -> bool {
        let parts: Vec<&str> = components(dir).collect();
        let is_above = dir.is_empty() || dir == "/" || self.is_ancestor(dir);
        is_above && !self.is_in_working_dir(&parts) && !self.is_named(dir) && dir != "/tmp"
    }

    /// The parent directories of the named paths, in which ranks may create files.
    pub fn named_parents(&self) -> impl Iterator<Item = &str> {
        self.named.iter().filter_map(|path| Some(path.rsplit_once('/')?.0))
    }

    /// Whether the command line names this path or a prefix of it. Programs often append a suffix
    /// to the names that they are given.
    pub fn is_named(&self, path: &str) -> bool {
        self.named.iter().any(|named| path.starts_with(named))
    }

    /// Whether a directory is an ancestor of the working directory or of a named path.
    fn is_ancestor(&self, path: &str) -> bool {
        let directory = format!("/{}", self.working_dir.join("/"));
        is_below(&directory, path) || self.named.iter().any(|named| is_below(named, path))
    }
}

fn join(parts: &[&str]) -> String {
    format!("/{}", parts.join("/"))
}

fn walk<'p>(absolute: &mut Vec<&'p str>, name: &'p str) {
    for part in components(name) {
        match part {
            ".." => drop(absolute.pop()),
            part => absolute.push(part),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_resolve_as_on_the_clients_machine() {
        let texts = ["/home/u/run", "/home/u/params.txt", "/data/out", "/result"];
        let home = ClientPaths::parse(&bundle::encode_strings(texts)).unwrap();
        let exists =
            |path: &str| ["/home/u/run", "/home/u/run/sub", "/home/u/run/data.txt"].contains(&path);
        for (path, expected) in [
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
            assert_eq!(home.was_absolute(path, exists), expected, "{path}");
        }
        for directory in ["", "/home", "/home/u", "/data"] {
            assert!(home.is_partial(directory), "{directory}");
        }
        for directory in ["/home/u/run", "/home/u/run/sub", "/tmp", "/tmp/x", "/data/out", "/var"] {
            assert!(!home.is_partial(directory), "{directory}");
        }
        assert!(home.is_named("/data/out.tmp") && !home.is_named("/data/in"));
        assert_eq!(ClientPaths::parse(b""), None);
    }
}
