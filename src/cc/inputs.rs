//! Lists and hashes the source files of the cached libraries.

use std::fs;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::Xxh3;

use super::error::{CcError, CcResult};
use super::process::read_file;

pub fn sorted_entries(directory: &Path) -> CcResult<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let mut paths: Vec<_> =
        entries.map_err(CcError::file(directory))?.iter().map(|e| e.path()).collect();
    paths.sort();
    Ok(paths)
}

/// Hashes the names and contents of files, and of all source files in directories.
pub fn hash_files(hasher: &mut Xxh3, mut paths: Vec<PathBuf>) -> CcResult<()> {
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(
                sorted_entries(&path)?.into_iter().filter(|it| !it.ends_with("__pycache__")),
            );
        } else {
            hasher.update(path.file_name().unwrap_or(path.as_os_str()).as_encoded_bytes());
            hasher.update(&read_file(&path)?);
        }
    }
    Ok(())
}
