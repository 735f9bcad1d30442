//! The build script: lists the files that the binary carries, for `src/embedded/files.rs`.
//!
//! `sdk` and `scripts/lib.sh` in this directory are links, which make the files part of this crate.
//! The list is the same in a checkout and in what `cargo package` makes of it. That turns links into
//! copies, so the links that must be links are named here. It also leaves out directories that have a
//! `Cargo.toml`, so `sdk/rust` comes along through links in `sdk/templates/rust`.

use std::fmt::Write;
use std::path::Path;
use std::{env, fs};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const CARRIED: &[&str] = &[
    "sdk/c",
    "sdk/faasm-cargo",
    "sdk/fortran",
    "sdk/go",
    "sdk/templates",
    "scripts/lib.sh",
    "sdk/toolchains",
];

/// Cargo watches the files of this directory one by one, because running Python code creates
/// bytecode in it, which must not cause a rebuild. A new file is noticed with the next edit.
const PYTHON_SDK: &str = "sdk/python";
/// The directories of the Python SDK that are not needed, or that pip creates.
const PYTHON_OMITTED: &[&str] = &["sdk/python/tests", "sdk/python/build", "sdk/python/dist"];

/// The wrappers find the SDK by following these.
const LINKS: &[(&str, &str)] = &[
    ("sdk/c/bin/mpiCC", "../faasm-mpicc"),
    ("sdk/c/bin/mpic++", "../faasm-mpicc"),
    ("sdk/c/bin/mpicc", "../faasm-mpicc"),
    ("sdk/c/bin/mpicxx", "../faasm-mpicc"),
    ("sdk/c/bin/mpiexec", "../faasm-mpirun"),
    ("sdk/c/bin/mpif77", "../faasm-mpifort"),
    ("sdk/c/bin/mpif90", "../faasm-mpifort"),
    ("sdk/c/bin/mpifort", "../faasm-mpifort"),
    ("sdk/c/bin/mpirun", "../faasm-mpirun"),
    ("sdk/c/faasm-c++", "faasm-cc"),
    ("sdk/c/faasm-mpic++", "faasm-mpicc"),
    ("sdk/c/faasm-mpicxx", "faasm-mpicc"),
];

fn main() -> Result<()> {
    let mut paths = Vec::new();
    for root in CARRIED {
        println!("cargo::rerun-if-changed={root}");
        collect(root, &mut paths)?;
    }
    collect(PYTHON_SDK, &mut paths)?;
    for path in paths.iter().filter(|path| path.starts_with(PYTHON_SDK)) {
        println!("cargo::rerun-if-changed={path}");
    }
    paths.sort();

    let mut code = format!("const LINKS: &[(&str, &str)] = &{LINKS:?};\n");
    code.push_str("static FILES: &[(&str, &[u8])] = &[\n");
    for path in paths {
        let file = format!(r#"concat!(env!("CARGO_MANIFEST_DIR"), "/", {path:?})"#);
        writeln!(code, "    ({path:?}, include_bytes!({file})),")?;
    }
    code.push_str("];\n");
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("sdk.rs"), code)?)
}

fn collect(path: &str, paths: &mut Vec<String>) -> Result<()> {
    let is_of_an_editor = path.contains("/.") || path.ends_with('~');
    let is_generated = path.ends_with("/__pycache__") || path.ends_with(".egg-info");
    let is_omitted = is_generated || PYTHON_OMITTED.contains(&path);
    if is_of_an_editor || is_omitted || LINKS.iter().any(|(link, _)| *link == path) {
        return Ok(());
    }
    if !Path::new(path).is_dir() {
        paths.push(path.to_owned());
        return Ok(());
    }
    for entry in fs::read_dir(path)? {
        collect(&format!("{path}/{}", entry?.file_name().display()), paths)?;
    }
    Ok(())
}
