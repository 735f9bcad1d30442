//! The SDK that is embedded in this binary, and its unpacked copy on disk, which compilers read.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use super::cache::{self, ScratchDirectory};
use crate::SdkError;

// `FILES` and `LINKS`, by their paths in the repository: see `src/embedded/build.rs`.
include!(concat!(env!("OUT_DIR"), "/sdk.rs"));

const PROGRAM_LINK: &str = "faasm";

/// The embedded files under a directory, with paths relative to it.
pub fn files_under(directory: &str) -> impl Iterator<Item = (&'static str, &'static [u8])> {
    FILES.iter().filter_map(move |(path, bytes)| {
        Some((path.strip_prefix(directory)?.strip_prefix('/')?, *bytes))
    })
}

/// Unpacks any missing files and returns their root directory. Its name is a hash of the contents,
/// so that different versions of faasm do not conflict. It also holds a link to this program, by
/// which the SDK's wrappers find it.
pub fn ensure_unpacked() -> Result<PathBuf, SdkError> {
    let root = cache::cache_dir()?.join(format!("sdk-{:016x}", fingerprint()));
    let is_missing = |path: &str| fs::symlink_metadata(root.join(path)).is_err();
    let files: Vec<_> = FILES.iter().filter(|(path, _)| is_missing(path)).collect();
    let links: Vec<_> = LINKS.iter().filter(|(path, _)| is_missing(path)).collect();
    if files.is_empty() && links.is_empty() && root.join(PROGRAM_LINK).exists() {
        return Ok(root);
    }
    // Each file is written to a temporary path and renamed, because `make -j` runs many of these
    // processes concurrently.
    let scratch = ScratchDirectory::new()?;
    let temporary = scratch.path().join("part");
    let install = |path: &str, created: io::Result<()>| {
        let path = root.join(path);
        created
            .and_then(|()| fs::create_dir_all(path.parent().unwrap_or(&root)))
            .and_then(|()| fs::rename(&temporary, &path))
            .map_err(|error| SdkError::Write { path, error })
    };
    files.iter().try_for_each(|(path, bytes)| install(path, write(&temporary, bytes)))?;
    links.iter().try_for_each(|(path, target)| install(path, symlink(target, &temporary)))?;
    install(PROGRAM_LINK, symlink(this_program()?, &temporary))?;
    Ok(root)
}

pub fn this_program() -> Result<PathBuf, SdkError> {
    std::env::current_exe().map_err(SdkError::NoProgram)
}

/// Scripts are recognized by their shebang, because not every source distribution preserves the
/// executable bit.
fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mode = if bytes.starts_with(b"#!") { 0o755 } else { 0o644 };
    OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?.write_all(bytes)
}

fn fingerprint() -> u64 {
    let files = FILES.iter().flat_map(|(path, bytes)| [path.as_bytes(), *bytes]);
    let links = LINKS.iter().flat_map(|(path, target)| [path.as_bytes(), target.as_bytes()]);
    files.chain(links).fold(0, |seed, part| xxhash_rust::xxh3::xxh3_64_with_seed(part, seed))
}
