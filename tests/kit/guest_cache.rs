//! Keeps compiled guests in the user's cache directory, so that a clean checkout need not compile
//! them again. An entry is named after everything that the compiler's output depends on.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use faasm_harness::{cache_directory, repository};

/// The SDK, the recipe of the toolchain, and the compiler driver with its dependencies.
const COMPILER_SOURCES: [&str; 5] =
    ["sdk/c", "sdk/toolchains/c", "sdk/toolchains/sources.ini", "src/cc", "Cargo.lock"];

/// The cache entry for the result of `compiler`, which compiles `source`. It may not exist yet.
pub(crate) fn entry(compiler: &Command, source: &Path) -> PathBuf {
    let mut key = blake3::Hasher::new();
    let arguments: Vec<_> = compiler.get_args().collect();
    let variables: Vec<_> = compiler.get_envs().collect();
    let program = Path::new(compiler.get_program()).file_name();
    key.update(format!("{program:?} {arguments:?} {variables:?} {}", toolchain()).as_bytes());
    for path in COMPILER_SOURCES {
        hash_tree(&mut key, &repository().join(path));
    }
    hash_with_includes(&mut key, source, &mut Vec::new());
    cache_directory().join("test-guests").join(key.finalize().to_hex().as_str())
}

/// Describes the toolchain that the driver selects.
fn toolchain() -> String {
    let mut driver = Command::new(repository().join("sdk/c/faasm-cc"));
    let output = driver.arg("--print-toolchain").output().expect("faasm-cc could not be started");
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
