//! Recognizes Python projects, and runs the builder in `sdk/python/tools`, which has all the logic.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use bytes::Bytes;
use faasm_embedded::cache::ScratchDirectory;
use faasm_wire::function::package::MAX_PACKAGE;
use serde::Deserialize;

use super::{sources, tools};
use crate::exit::{CliError, CliResult};
use crate::function::request::read_module;

/// The entry scripts that the builder tries if the manifest names none.
const DEFAULT_ENTRIES: [&str; 3] = ["main.py", "app.py", "__main__.py"];
/// The scripts that it ignores when it falls back to the project's only script.
const TOOL_SCRIPTS: [&str; 4] = ["setup.py", "conftest.py", "noxfile.py", "__init__.py"];

/// What the builder packages.
#[derive(Debug)]
pub enum PythonRecipe {
    /// One script, with the files next to it that it uses.
    Script(PathBuf),
    /// A project directory, with the `[build]` table of its manifest, which the builder validates.
    Directory(toml::Table),
}

/// What the builder prints on stdout.
#[derive(Default, Deserialize)]
#[serde(default)]
struct BuildReport {
    error: Option<String>,
    /// The files on which the result depends.
    inputs: Vec<PathBuf>,
}

pub fn is_script(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "py")
}

/// Whether a directory with this `[build]` table is a Python project. Projects in other languages
/// often contain scripts, so those languages take precedence unless the table names an entry.
pub fn is_project(root: &Path, build: &toml::Table) -> CliResult<bool> {
    if build.contains_key("entry") {
        return Ok(true);
    }
    if build.contains_key("command") || build.contains_key("sources") {
        return Ok(false);
    }
    let mut entries = fs::read_dir(root).into_iter().flatten().flatten();
    let has_python =
        entries.any(|entry| is_script(&entry.path()) || entry.file_name() == "pyproject.toml");
    Ok(has_python
        && !root.join("Cargo.toml").exists()
        && sources::default_sources(root)?.is_empty())
}

/// The entry that `sdk/python/tools/builder/settings.py` chooses if the manifest names none.
fn default_entry(root: &Path) -> Option<PathBuf> {
    DEFAULT_ENTRIES.iter().map(|name| root.join(name)).find(|it| it.is_file()).or_else(|| {
        let is_own = |name: &str| !name.starts_with('.') && !TOOL_SCRIPTS.contains(&name);
        let entries = fs::read_dir(root).ok()?.flatten();
        let own = entries.filter(|entry| is_own(&entry.file_name().to_string_lossy()));
        let mut scripts = own.map(|entry| entry.path()).filter(|path| is_script(path));
        scripts.next().filter(|_| scripts.next().is_none())
    })
}

impl PythonRecipe {
    /// Whether the entry script imports mpi4py.
    pub fn imports_mpi(&self, root: &Path) -> bool {
        let entry = match self {
            Self::Script(script) => Some(root.join(script)),
            Self::Directory(build) => match build.get("entry").and_then(toml::Value::as_str) {
                Some(entry) => Some(root.join(entry)),
                None => default_entry(root),
            },
        };
        // The builder reports an entry that is missing, unreadable or too large.
        let fits = |file: fs::Metadata| file.is_file() && file.len() <= MAX_PACKAGE as u64;
        let entry = entry.filter(|entry| fs::metadata(entry).is_ok_and(fits));
        let text = entry.and_then(|entry| fs::read(entry).ok());
        text.is_some_and(|text| String::from_utf8_lossy(&text).lines().any(is_mpi_import))
    }

    /// Builds the package. Adds the files that the build read to `inputs`, even if it fails.
    pub fn build(
        &self,
        root: &Path,
        is_mpi: bool,
        inputs: &mut BTreeSet<PathBuf>,
    ) -> CliResult<Bytes> {
        let scratch = ScratchDirectory::new()?;
        let package = scratch.path().join("package.wasm");
        let mut command = tools::python_tool("build")?;
        command.env("TMPDIR", scratch.path()).stdin(Stdio::null()).stderr(Stdio::inherit());
        command.arg(root).arg(&package).args(is_mpi.then_some("--mpi"));
        match self {
            Self::Script(script) => command.arg("--script").arg(root.join(script)),
            Self::Directory(build) => command
                .arg("--settings")
                .arg(serde_json::to_string(build).map_err(CliError::local)?),
        };
        let output = command.output().map_err(|error| tools::spawn_error(&command, &error))?;
        let report: BuildReport = serde_json::from_slice(&output.stdout).map_err(|_| {
            CliError::local(format!("the Python builder failed ({})", output.status))
        })?;
        inputs.extend(report.inputs);
        match report.error {
            Some(message) => Err(CliError::local(message)),
            None => read_module(&package),
        }
    }
}

/// Only an unindented import counts, because one inside a block is usually optional.
fn is_mpi_import(line: &str) -> bool {
    let line = line.trim_start_matches('\u{feff}');
    let names = |text: &str| {
        let is_separator = |c: char| !c.is_alphanumeric() && c != '_';
        text.split(is_separator).any(|word| word == "mpi4py")
    };
    let code = line.split('#').next().unwrap_or(line);
    match code.split_once(' ') {
        Some(("import", modules)) => names(modules),
        Some(("from", rest)) => rest.split_whitespace().next().is_some_and(names),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_top_level_import_of_mpi4py_makes_an_mpi_program() {
        for line in
            ["from mpi4py import MPI", "import sys, mpi4py.MPI as M", "\u{feff}import mpi4py"]
        {
            assert!(is_mpi_import(line), "{line}");
        }
        for line in ["    import mpi4py", "import os # not mpi4py", "import mpi4py_fft", "mpi4py"] {
            assert!(!is_mpi_import(line), "{line}");
        }
    }

    #[test]
    fn the_only_script_of_a_project_can_be_an_mpi_program() {
        let root = tempfile::tempdir().unwrap();
        let is_mpi_with = |name: &str, text: &str| {
            fs::write(root.path().join(name), text).unwrap();
            PythonRecipe::Directory(toml::Table::new()).imports_mpi(root.path())
        };
        assert!(is_mpi_with("solver.py", "import mpi4py") && is_mpi_with("setup.py", ""));
        assert!(!is_mpi_with("other.py", "import mpi4py"));
        assert!(is_mpi_with("__main__.py", "import mpi4py"));
    }

    #[test]
    fn a_c_project_with_scripts_is_not_a_python_project() {
        let root = tempfile::tempdir().unwrap();
        let is_python = |build: &str| is_project(root.path(), &build.parse().unwrap()).unwrap();
        assert!(!is_python(""));
        fs::write(root.path().join("main.py"), "").unwrap();
        assert!(is_python("") && !is_python("command = 'make'"));
        fs::write(root.path().join("main.c"), "").unwrap();
        assert!(!is_python("") && is_python("entry = 'main.py'"));
    }
}
