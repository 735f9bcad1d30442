//! Finds the source files of a project and watches them for changes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use faasm_cc::{ProgramUnits, is_fortran_source};

use crate::exit::{CliError, CliResult, file_error};

const SOURCE_EXTENSIONS: &[&str] = &["c", "cc", "cpp", "cxx", "c++", "C"];
/// Extensions of other build inputs. The remaining files are not watched, because builds and calls
/// write some of them.
const WATCHED_EXTENSIONS: &[&str] = &[
    "h", "hh", "hpp", "hxx", "inc", "inl", "tpp", "rs", "toml", "go", "zig", "swift", "ts", "js",
    "py", "wat", "mk", "cmake", "sh", "env", "fh", "fi", "fpp",
];
/// Build inputs that are recognized by their full name.
const WATCHED_NAMES: &[&str] =
    &["Makefile", "makefile", "CMakeLists.txt", "go.mod", "requirements.txt", ".env"];
/// Directories that build tools write to.
const GENERATED_DIRECTORIES: &[&str] = &["target", "build", "node_modules", "__pycache__"];
/// The file that marks a Python virtual environment, whatever its directory is called.
const VIRTUAL_ENVIRONMENT_MARKER: &str = "pyvenv.cfg";
/// Limited because all entries are polled several times per second.
const MAX_ENTRIES: usize = 50_000;

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    path.extension().is_some_and(|extension| extensions.iter().any(|known| extension == *known))
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

/// Whether the path is a C, C++ or Fortran source file.
pub fn is_source(path: &Path) -> bool {
    (has_extension(path, SOURCE_EXTENSIONS) || is_fortran_source(path)) && !is_hidden(path)
}

/// Whether a source has a line that includes `mpi.h`, or that uses MPI from Fortran.
pub fn includes_mpi(source: &Path) -> bool {
    let bytes = fs::read(source).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    if is_fortran_source(source) {
        return ProgramUnits::scan(source, &text).uses_mpi();
    }
    text.lines().any(|line| {
        let is_directive = line.trim_start_matches([' ', '\t', '\u{feff}']).starts_with('#');
        is_directive && (line.contains("<mpi.h>") || line.contains("\"mpi.h\""))
    })
}

/// The source files directly in `root` and anywhere under `root/src`.
pub fn default_sources(root: &Path) -> CliResult<Vec<PathBuf>> {
    let mut found = list_files(root, false)?;
    found.extend(list_files(&root.join("src"), true)?);
    found.retain(|file| is_source(file));
    Ok(found)
}

/// The source files among `named` and in its directories, relative to `root`. If `named` is empty,
/// the [`default_sources`].
pub fn find_sources(root: &Path, named: &[PathBuf]) -> CliResult<Vec<PathBuf>> {
    let mut found = if named.is_empty() { default_sources(root)? } else { Vec::new() };
    for path in named.iter().map(|path| root.join(path)) {
        if path.metadata().map_err(file_error(&path))?.is_dir() {
            found.extend(list_files(&path, true)?.into_iter().filter(|file| is_source(file)));
        } else {
            found.push(path);
        }
    }
    if found.is_empty() {
        return Err(CliError::usage(format!(
            "{} contains no C, C++ or Fortran sources, no Python scripts, no Cargo.toml and no \
             faasm.toml with a build command; specify a project or a file, or create a project \
             with `faasm new hello`",
            root.display()
        )));
    }
    Ok(found.iter().map(|file| file.strip_prefix(root).unwrap_or(file).to_owned()).collect())
}

/// The files in a directory, sorted. Links to directories are not followed, because they may form
/// cycles.
fn list_files(directory: &Path, is_recursive: bool) -> CliResult<Vec<PathBuf>> {
    let mut found = Vec::new();
    let mut pending = vec![directory.to_owned()];
    let mut seen = 0;
    while let Some(next) = pending.pop() {
        for entry in fs::read_dir(next).into_iter().flatten().flatten() {
            let path = entry.path();
            if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                found.push(path);
            } else if is_recursive
                && !is_hidden(&path)
                && !GENERATED_DIRECTORIES.iter().any(|name| path.ends_with(name))
                && !path.join(VIRTUAL_ENVIRONMENT_MARKER).exists()
            {
                pending.push(path);
            }
            seen += 1;
            if seen > MAX_ENTRIES {
                return Err(CliError::local(format!(
                    "{} contains more than {MAX_ENTRIES} files; move the project into its own \
                     directory",
                    directory.display()
                )));
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Detects file changes by polling, which also works in directories that are shared with a virtual
/// machine.
#[derive(Default)]
pub struct SourceWatch {
    known: BTreeMap<PathBuf, FileVersion>,
}

#[derive(Clone, Copy)]
struct FileVersion {
    modified: SystemTime,
    len: u64,
    content: blake3::Hash,
}

impl SourceWatch {
    /// Whether a source in `root` or a file in `extra` was added, removed or modified since the
    /// last call. Only contents are compared, so that a build that regenerates an identical source
    /// does not trigger another build.
    pub fn has_changed(
        &mut self,
        root: &Path,
        is_recursive: bool,
        extra: &[PathBuf],
    ) -> CliResult<bool> {
        let mut watched = list_files(root, is_recursive)?;
        watched.retain(|file| {
            is_source(file)
                || has_extension(file, WATCHED_EXTENSIONS)
                || WATCHED_NAMES.iter().any(|name| file.ends_with(name))
        });
        let files = watched.iter().chain(extra);
        let now: BTreeMap<_, _> =
            files.filter_map(|file| Some((file.clone(), self.version(file)?))).collect();
        let is_same = now.keys().eq(self.known.keys())
            && now.values().zip(self.known.values()).all(|(new, old)| new.content == old.content);
        self.known = now;
        Ok(!is_same)
    }

    /// Records the current contents of files that will be in `extra` from now on, so that they do
    /// not count as added.
    pub fn add<'a>(&mut self, files: impl IntoIterator<Item = &'a PathBuf>) {
        for file in files {
            if !self.known.contains_key(file)
                && let Some(version) = self.version(file)
            {
                self.known.insert(file.clone(), version);
            }
        }
    }

    fn version(&self, file: &Path) -> Option<FileVersion> {
        let metadata = file.metadata().ok().filter(fs::Metadata::is_file)?;
        let modified = metadata.modified().ok()?;
        let len = metadata.len();
        let content = match self.known.get(file) {
            Some(known) if known.modified == modified && known.len == len => known.content,
            _ => blake3::Hasher::new().update_reader(File::open(file).ok()?).ok()?.finalize(),
        };
        Some(FileVersion { modified, len, content })
    }
}
