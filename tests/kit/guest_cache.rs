//! Keeps compiled guests in the user's cache directory, so that a clean checkout need not compile
//! them again. An entry is named after everything that the compiler's output depends on.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use faasm_harness::{cache_directory, repository};

use crate::commands::profile_directory;

/// The SDK, the recipe of the toolchain, and the dependencies of the compiler driver.
const COMPILER_SOURCES: [&str; 4] =
    ["sdk/c", "sdk/toolchains/c", "sdk/toolchains/sources.ini", "Cargo.lock"];
/// The driver, and the crate with which it lowers modules.
pub(crate) const DRIVER_SOURCES: [&str; 2] = ["src/cc", "src/rewrite"];

/// The cache entry for the result of `compiler`, which compiles `source`. It may not exist yet.
pub(crate) fn entry(compiler: &Command, source: &Path) -> PathBuf {
    let mut key = blake3::Hasher::new();
    let arguments: Vec<_> = compiler.get_args().collect();
    let variables: Vec<_> = compiler.get_envs().collect();
    let program = Path::new(compiler.get_program()).file_name();
    key.update(format!("{program:?} {arguments:?} {variables:?} {}", toolchain()).as_bytes());
    for path in COMPILER_SOURCES.into_iter().chain(DRIVER_SOURCES) {
        hash_tree(&mut key, &repository().join(path));
    }
    if !is_driver_current() {
        // What another driver produces must never be taken for the output of these sources.
        key.update(format!("{:?}", SystemTime::now()).as_bytes());
    }
    hash_with_includes(&mut key, source, &mut Vec::new());
    cache_directory().join("test-guests").join(key.finalize().to_hex().as_str())
}

/// Whether the SDK's wrappers use the binary of this build, which no edit of the driver has
/// outdated.
fn is_driver_current() -> bool {
    let built = profile_directory().join("faasm");
    std::env::var_os("FAASM").is_some_and(|selected| built == selected)
        && DRIVER_SOURCES.iter().all(|path| modified(&built) >= newest_in(&repository().join(path)))
}

/// Describes the toolchain that the driver selects, with its version.
fn toolchain() -> String {
    ["--print-toolchain", "--version"].map(ask_driver).concat()
}

fn ask_driver(option: &str) -> String {
    let mut driver = Command::new(repository().join("sdk/c/faasm-cc"));
    let output = driver.arg(option).output().expect("faasm-cc could not be started");
    assert!(
        output.status.success(),
        "the tests need a C toolchain; run `./scripts/test`, which installs it\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn hash_tree(key: &mut blake3::Hasher, path: &Path) {
    key.update(path.file_name().unwrap_or_default().as_encoded_bytes());
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("the directory should be readable");
        let mut paths: Vec<_> = entries.map(|entry| entry.expect("an entry").path()).collect();
        paths.sort();
        for path in paths {
            hash_tree(key, &path);
        }
    } else {
        key.update(&fs::read(path).expect("the file should be readable"));
    }
}

/// Follows `#include "FILE"`. A file that is not beside the source belongs to the SDK.
fn hash_with_includes(key: &mut blake3::Hasher, source: &Path, visited: &mut Vec<PathBuf>) {
    let source = source.canonicalize().expect("the source should exist");
    if visited.contains(&source) {
        return;
    }
    visited.push(source.clone());
    let text = fs::read_to_string(&source).expect("the source should be readable");
    key.update(text.as_bytes());
    let includes = text.lines().filter(|line| line.contains("include"));
    for name in includes.filter_map(|line| line.split('"').nth(1)) {
        let included = source.with_file_name(name);
        if included.is_file() {
            hash_with_includes(key, &included, visited);
        }
    }
}

/// The modification time of a file, or the epoch if it is missing.
pub(crate) fn modified(path: &Path) -> SystemTime {
    path.metadata().and_then(|m| m.modified()).unwrap_or(SystemTime::UNIX_EPOCH)
}

pub(crate) fn newest_in(directory: &Path) -> SystemTime {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .map(|path| if path.is_dir() { newest_in(&path) } else { modified(&path) })
        .max()
        .unwrap_or(SystemTime::UNIX_EPOCH)
}
