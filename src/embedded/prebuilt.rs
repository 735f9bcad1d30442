//! The prebuilt runtimes that the wheel and the Debian package `faasm-runtimes` install.
//!
//! For `PREFIX/bin/faasm`, each is an archive `PREFIX/lib/faasm/runtimes/KIND/VERSION.tar.lz`, which
//! is unpacked to `KIND/VERSION` in the cache on first use. A directory appears there only when it
//! is complete, and is never replaced, so installations of different versions can share a cache.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::{SdkError, archive, cache, files};

const ARCHIVES: &str = "../lib/faasm/runtimes";
const ARCHIVE_SUFFIX: &str = ".tar.lz";

/// The directory of the prebuilt Python runtime, if this installation has one.
pub fn python_runtime() -> Result<Option<PathBuf>, SdkError> {
    ensure_unpacked("python-prebuilt")
}

/// Unpacks BLAS and LAPACK, if this installation has them.
pub fn unpack_blas() -> Result<(), SdkError> {
    ensure_unpacked("lapack").map(drop)
}

/// Unpacks all libraries for C and C++ that this installation has.
pub fn unpack_c_libraries() -> Result<(), SdkError> {
    ["lapack", "c", "c-lp64"].into_iter().try_for_each(|kind| ensure_unpacked(kind).map(drop))
}

/// If this installation has prebuilt libraries, completes the toolchain in `home` with a clang,
/// which is too large to ship.
pub fn install_c_toolchain(home: &Path) -> Result<(), SdkError> {
    if ensure_unpacked("c")?.is_none() {
        return Ok(());
    }
    complete_toolchain(home, "ilp32", SdkError::NoCompiler)
}

/// The same for a 64-bit `long`. Without prebuilt libraries, it builds them.
pub fn install_lp64_toolchain(home: &Path) -> Result<(), SdkError> {
    ensure_unpacked("c-lp64")?;
    complete_toolchain(home, "lp64", SdkError::NoLp64Toolchain)
}

/// Unlike `faasm setup`, this changes nothing outside the cache.
fn complete_toolchain(
    home: &Path,
    abi: &str,
    failed: fn(io::Error) -> SdkError,
) -> Result<(), SdkError> {
    // This is a link to the compiler's own headers.
    if home.join("resource/include").is_dir() {
        return Ok(());
    }
    let mut installer = Command::new(files::ensure_unpacked()?.join("sdk/toolchains/c/build"));
    installer.args(["--abi", abi]);
    installer.env("FAASM_CACHE", cache::cache_dir()?).env("FAASM_SYSTEM_PACKAGES", "no");
    // The compiler's own input and output may be pipes.
    match installer.stdin(Stdio::null()).stdout(io::stderr()).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(failed(io::Error::other(status.to_string()))),
        Err(error) => Err(failed(error)),
    }
}

fn ensure_unpacked(kind: &str) -> Result<Option<PathBuf>, SdkError> {
    let archives = files::this_program()?.with_file_name(ARCHIVES).join(kind);
    if !archives.is_dir() {
        return Ok(None);
    }
    let parent = cache::cache_dir()?.join(kind);
    match unpack_once(&archives, &parent) {
        Ok(directory) => Ok(directory),
        Err(error) => Err(SdkError::Unpack { from: archives, to: parent, error }),
    }
}

/// Returns the directory in `parent` that has the content of the archive in `archives`.
fn unpack_once(archives: &Path, parent: &Path) -> io::Result<Option<PathBuf>> {
    let names = fs::read_dir(archives)?.map(|entry| Ok(entry?.file_name()));
    let names = names.collect::<io::Result<Vec<_>>>()?;
    let mut versions = names.iter().filter_map(|name| name.to_str()?.strip_suffix(ARCHIVE_SUFFIX));
    let Some(version) = versions.next() else { return Ok(None) };
    if versions.next().is_some() {
        return Err(io::Error::other("it has the archives of several installations"));
    }
    let directory = parent.join(version);
    if directory.is_dir() {
        return Ok(Some(directory));
    }
    fs::create_dir_all(parent)?;
    // A recipe holds the same lock while it builds this directory from source.
    let lock = File::create(parent.join(format!("{version}.lock")))?;
    lock.lock()?;
    if !directory.is_dir() {
        let partial = parent.join(format!("{version}.unpacking"));
        if partial.exists() {
            fs::remove_dir_all(&partial)?;
        }
        let archive = archives.join(format!("{version}{ARCHIVE_SUFFIX}"));
        archive::extract(&archive, &partial).inspect_err(|_| {
            let _best_effort = fs::remove_dir_all(&partial);
        })?;
        // Otherwise a power failure could leave a directory of empty files that counts as complete.
        rustix::fs::syncfs(&lock)?;
        fs::rename(&partial, &directory)?;
    }
    Ok(Some(directory))
}
