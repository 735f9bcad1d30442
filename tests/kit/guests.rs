//! Guests for tests: C and C++ functions, compiled with the SDK when they are stale.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::SystemTime;

/// Returns the path of the module for `tests/guests/NAME.c` or `.cpp`, or for the example of that
/// name. The name may include a directory.
///
/// # Panics
/// If there is no such source, or it does not compile without warnings.
pub fn guest(name: &str) -> PathBuf {
    let root = faasm_harness::repository();
    let source = source_of(root, name);
    let into = crate::commands::profile_directory().with_file_name("tmp").join("guests");
    let module = into.join(format!("{name}.wasm"));
    let directory = module.parent().unwrap_or(&into);
    std::fs::create_dir_all(directory).expect("the guests' directory could not be created");
    let inputs: [&Path; 3] =
        [&root.join("sdk/c"), &root.join("src/cc"), source.parent().unwrap_or(root)];
    if inputs.into_iter().any(|input| modified(&module) < newest_in(input)) {
        compile(root, &source, &module);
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

/// Renames a temporary file into place, because other tests may need the same guest concurrently.
fn compile(root: &Path, source: &Path, module: &Path) {
    static NEXT_NUMBER: AtomicU32 = AtomicU32::new(0);
    let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
    let temporary = module.with_extension(format!("{}.{number}.part", std::process::id()));
    let is_in = |name| source.parent().is_some_and(|directory| directory.ends_with(name));
    let name = source.file_name().unwrap_or_default().to_string_lossy();
    let mpi = is_in("mpi") || (is_in("threads") && name.contains("mpi"));
    let threads = if name.starts_with("omp_") { "-fopenmp" } else { "-pthread" };
    let text = std::fs::read_to_string(source).expect("the source should be readable");
    let is_single_threaded = text.contains("// Built with FAASM_CC_THREADS=no");
    let compiler = if mpi { "faasm-mpicc" } else { "faasm-cc" };
    let output = Command::new(root.join("sdk/c").join(compiler))
        .envs(is_single_threaded.then_some(("FAASM_CC_THREADS", "no")))
        .args(is_in("threads").then_some(threads))
        .args(["-Wall", "-Wextra", "-Wno-unused-parameter", "-Werror", "-o"])
        .args([&temporary, source])
        .output()
        .expect("faasm-cc could not be started");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{} does not compile:\n{errors}", source.display());
    std::fs::rename(&temporary, module).expect("the module could not be moved into place");
}

/// The modification time of a file, or the epoch if it is missing.
fn modified(path: &Path) -> SystemTime {
    path.metadata().and_then(|m| m.modified()).unwrap_or(SystemTime::UNIX_EPOCH)
}

fn newest_in(directory: &Path) -> SystemTime {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .map(|path| if path.is_dir() { newest_in(&path) } else { modified(&path) })
        .max()
        .unwrap_or(SystemTime::UNIX_EPOCH)
}
