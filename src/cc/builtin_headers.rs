//! Hides clang's headers for other processors.
//!
//! Portable sources test for headers such as `arm_neon.h` and `cpuid.h` with `__has_include`, and
//! then fail inside them. Clang cannot omit single headers, so users' sources are compiled with
//! another resource directory, which links only to those that work.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use super::error::{CcError, CcResult};
use super::process::Invocation;
use super::toolchain::Toolchain;

/// The names of the files and directories that work on WebAssembly begin with one of these.
const PORTABLE_PREFIXES: &str = "\
    std __std float.h __float_ inttypes.h iso646.h limits.h tgmath.h unwind.h wasm_ mm_malloc.h \
    builtins.h cet.h popcntintrin.h ptrauth.h ISO_Fortran_binding.h fuzzer profile sanitizer";
/// The other parts of a resource directory, which may be installed later.
const OTHER_DIRECTORIES: [&str; 2] = ["lib", "share"];

/// Returns the resource directory, and creates it first unless it exists or this is a dry run.
/// Compiling does not otherwise need the cache, so the result is `None` if that is read-only.
pub fn resource_directory(
    toolchain: &Toolchain,
    cache: &Path,
    is_dry_run: bool,
) -> CcResult<Option<PathBuf>> {
    let clang = Invocation::new(&toolchain.clang).args(&toolchain.search_options);
    let file = fs::metadata(&toolchain.clang).map_err(CcError::file(&toolchain.clang))?;
    let identity = format!("{clang} {} {:?} {PORTABLE_PREFIXES}", file.len(), file.modified().ok());
    let parent = cache.join("sdk");
    let directory = parent.join(format!("resource-{:032x}", xxh3_128(identity.as_bytes())));
    if is_dry_run || directory.exists() {
        return Ok(Some(directory));
    }
    let original = clang.arg("-print-resource-dir").query_path()?;
    let headers = portable_headers(&original).map_err(CcError::file(&original))?;
    match create(&parent, &directory, &original, &headers) {
        Ok(()) => Ok(Some(directory)),
        // Under `make -j`, another process may have created it first.
        Err(_) if directory.exists() => Ok(Some(directory)),
        Err(error) => match error.kind() {
            ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => Ok(None),
            _ => Err(CcError::Cache { path: cache.to_owned(), error }),
        },
    }
}

/// Their paths are relative to the resource directory.
fn portable_headers(original: &Path) -> io::Result<Vec<PathBuf>> {
    let mut headers = Vec::new();
    for entry in fs::read_dir(original.join("include"))? {
        let name = entry?.file_name();
        if PORTABLE_PREFIXES.split(' ').any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            headers.push(Path::new("include").join(name));
        }
    }
    Ok(headers)
}

/// Renames a complete directory into place, so that no process sees a part of it.
fn create(parent: &Path, directory: &Path, original: &Path, headers: &[PathBuf]) -> io::Result<()> {
    fs::create_dir_all(parent)?;
    let original = std::path::absolute(original)?;
    let temporary = tempfile::tempdir_in(parent)?;
    // The temporary directory itself is private, but other accounts may share the cache.
    let building = temporary.path().join("resource");
    fs::create_dir_all(building.join("include"))?;
    for path in headers.iter().map(PathBuf::as_path).chain(OTHER_DIRECTORIES.map(Path::new)) {
        symlink(original.join(path), building.join(path))?;
    }
    fs::rename(building, directory)
}
