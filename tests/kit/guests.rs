//! Guests for tests: C and C++ functions, compiled with the SDK when they are stale.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

use crate::abi::Abi;
use crate::guest_cache::{self, modified, newest_in};

/// Returns the path of the module for `tests/guests/NAME.c` or `.cpp`, or for the example of that
/// name. The name may include a directory.
///
/// # Panics
/// If there is no such source, or it does not compile without warnings.
pub fn guest(name: &str) -> PathBuf {
    let is_mpi = uses_mpi(&source_of(faasm_harness::repository(), name));
    guest_for(name, if is_mpi { Abi::preferred() } else { Abi::usual() })
}

/// Like [`guest`], for this ABI.
pub fn guest_for(name: &str, abi: Abi) -> PathBuf {
    let root = faasm_harness::repository();
    let source = source_of(root, name);
    let into = crate::commands::profile_directory().with_file_name("tmp").join("guests");
    let module = into.join(abi.name()).join(format!("{name}.wasm"));
    let driver = guest_cache::DRIVER_SOURCES.map(|path| root.join(path));
    let others = [root.join("sdk/c"), source.parent().unwrap_or(root).to_owned()];
    if driver.iter().chain(&others).any(|input| modified(&module) < newest_in(input)) {
        update(root, &source, abi, &module);
    }
    module
}

/// The contents of [`guest`].
pub fn guest_bytes(name: &str) -> Vec<u8> {
    let module = guest(name);
    std::fs::read(module).expect("the compiled guest should be readable")
}

fn source_of(root: &Path, name: &str) -> PathBuf {
    ["tests/guests", "examples"]
        .iter()
        .flat_map(|directory| {
            ["c", "cpp"].map(|end| root.join(directory).join(format!("{name}.{end}")))
        })
        .find(|path| path.is_file())
        .unwrap_or_else(|| panic!("no guest and no example is called {name}"))
}

/// Takes the module from the cache, after compiling it if it is not there.
fn update(root: &Path, source: &Path, abi: Abi, module: &Path) {
    let mut compiler = compiler(root, source, abi);
    let cached = guest_cache::entry(&compiler, source);
    if !cached.exists() {
        replace(&cached, |temporary| {
            let output = compiler.arg("-o").arg(temporary).output();
            let output = output.expect("faasm-cc could not be started");
            let errors = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{} does not compile:\n{errors}", source.display());
        });
    }
    replace(module, |temporary| {
        std::fs::copy(&cached, temporary).expect("the cached guest could not be copied");
    });
    // The test runner evicts the least recently used entries.
    let touched = File::open(&cached).and_then(|file| file.set_modified(SystemTime::now()));
    touched.expect("the cache should be writable");
}

/// Renames a temporary file into place, because other tests may need the same guest concurrently.
fn replace(path: &Path, write: impl FnOnce(&Path)) {
    static NEXT_NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
    let directory = path.parent().expect("the path should have a directory");
    std::fs::create_dir_all(directory).expect("the guests' directory could not be created");
    let temporary = path.with_extension(format!("{}.{number}.part", std::process::id()));
    write(&temporary);
    std::fs::rename(&temporary, path).expect("the module could not be moved into place");
}

fn is_in(source: &Path, directory: &str) -> bool {
    source.parent().is_some_and(|parent| parent.ends_with(directory))
}

fn uses_mpi(source: &Path) -> bool {
    let name = source.file_name().unwrap_or_default().to_string_lossy();
    is_in(source, "mpi") || (is_in(source, "threads") && name.contains("mpi"))
}

/// The command without its output file. The source's path is relative, because the module has it.
fn compiler(root: &Path, source: &Path, abi: Abi) -> Command {
    let name = source.file_name().unwrap_or_default().to_string_lossy();
    let threads = if name.starts_with("omp_") { "-fopenmp" } else { "-pthread" };
    let text = std::fs::read_to_string(source).expect("the source should be readable");
    let is_single_threaded = text.contains("// Built with FAASM_CC_THREADS=no");
    let compiler = if uses_mpi(source) { "faasm-mpicc" } else { "faasm-cc" };
    let mut command = Command::new(root.join("sdk/c").join(compiler));
    command
        .current_dir(root)
        .envs(is_single_threaded.then_some(("FAASM_CC_THREADS", "no")))
        .args(text.contains("// Built with -mno-null-checks").then_some("-mno-null-checks"))
        .args(is_in(source, "threads").then_some(threads))
        .arg(abi.option())
        .args(["-Wall", "-Wextra", "-Wno-unused-parameter", "-Werror"])
        .arg(source.strip_prefix(root).expect("the source should be in the checkout"));
    command
}
