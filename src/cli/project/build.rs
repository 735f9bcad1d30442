//! Compiles a project into a module.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use bytes::Bytes;
use faasm_cc::is_fortran_source;
use faasm_embedded::cache::ScratchDirectory;
use faasm_terminal::progress::Progress;
use serde::Deserialize;

use super::manifest::{BuildRecipe, MANIFEST, Project};
use super::{fortran, tools};
use crate::exit::{CliError, CliResult};
use crate::function::request::read_module;
use crate::out;

/// Builds a project and returns its module. The output of the build tools goes to stderr.
pub fn build_module(project: &Project) -> CliResult<Bytes> {
    build_and_list_inputs(project, &mut BTreeSet::new())
}

/// Like [`build_module`], but also adds to `inputs` the files that the build tool reports as read.
pub fn build_and_list_inputs(
    project: &Project,
    inputs: &mut BTreeSet<PathBuf>,
) -> CliResult<Bytes> {
    match &project.recipe {
        BuildRecipe::Prebuilt => read_module(&project.module),
        BuildRecipe::Clang(sources) => build_with_clang(project, sources),
        BuildRecipe::Cargo => build_with_cargo(project),
        BuildRecipe::Shell(line) => build_with_shell(project, line),
        BuildRecipe::Python(recipe) => recipe.build(&project.root, project.ranks.is_some(), inputs),
    }
}

fn build_with_clang(project: &Project, sources: &[PathBuf]) -> CliResult<Bytes> {
    let scratch = ScratchDirectory::new()?;
    let module = scratch.path().join(format!("{}.wasm", project.name.name));
    let has_fortran = sources.iter().any(|source| is_fortran_source(source));
    let mut command = tools::script(match (has_fortran, project.ranks.is_some()) {
        (false, false) => "sdk/c/faasm-cc",
        (false, true) => "sdk/c/faasm-mpicc",
        (true, false) => "sdk/c/faasm-fc",
        (true, true) => "sdk/c/faasm-mpifort",
    })?;
    if has_fortran {
        // Module files stay out of the project's directory.
        command.arg("-J").arg(scratch.path());
    }
    let sources = fortran::compilation_order(&project.root, sources)?;
    // If the build is interrupted, its temporary files are removed with the scratch directory.
    command.env("TMPDIR", scratch.path());
    command.args(console::colors_enabled_stderr().then_some("-fcolor-diagnostics"));
    // Prevent file names from being parsed as options.
    command.args(sources.iter().map(|source| Path::new(".").join(source)));
    command.args(project.root.join("include").is_dir().then_some("-Iinclude"));
    // Stacks then have files and lines. The project's flags can override this with `-g0`.
    command.arg("-gline-tables-only");
    command.args(&project.flags).arg("-o").arg(&module);
    let _progress = Progress::step(format!("compiling {}", project.name.name));
    run_tool(project, &mut command)?;
    read_module(&module)
}

/// A message of `cargo --message-format json` that reports an executable.
#[derive(Deserialize)]
struct CargoArtifact {
    executable: PathBuf,
}

fn build_with_cargo(project: &Project) -> CliResult<Bytes> {
    let mut command = tools::script("sdk/faasm-cargo")?;
    command.args(["build", "--release", "--message-format", "json-render-diagnostics"]);
    // Stacks then have files and lines, unless the environment or the project's flags say otherwise.
    for (name, value) in [("DEBUG", "line-tables-only"), ("STRIP", "none")] {
        let name = format!("CARGO_PROFILE_RELEASE_{name}");
        if std::env::var_os(&name).is_none() {
            command.env(name, value);
        }
    }
    let messages = run_tool(project, command.args(&project.flags).stderr(Stdio::inherit()))?;
    let lines = messages.split(|byte| *byte == b'\n');
    let programs: Vec<CargoArtifact> =
        lines.filter_map(|line| serde_json::from_slice(line).ok()).collect();
    match &programs[..] {
        [program] => read_module(&program.executable),
        [] => Err(CliError::local("cargo built no executable; a function needs a src/main.rs")),
        _ => Err(CliError::local(format!(
            "cargo built {} executables; choose one with flags = [\"--bin\", \"NAME\"] under \
             [build] in {MANIFEST}",
            programs.len()
        ))),
    }
}

fn build_with_shell(project: &Project, line: &str) -> CliResult<Bytes> {
    let sdk = faasm_embedded::files::ensure_unpacked()?.join("sdk/c");
    let mpi = if project.ranks.is_some() { "mpi" } else { "" };
    let mut command = Command::new("sh");
    command.args(["-c", line]).stdout(std::io::stderr()).stderr(Stdio::inherit());
    command.env("FAASM", faasm_embedded::files::this_program()?);
    command.env("CC", sdk.join(format!("faasm-{mpi}cc")));
    command.env("CXX", sdk.join(format!("faasm-{mpi}c++")));
    let fortran = sdk.join(if project.ranks.is_some() { "faasm-mpifort" } else { "faasm-fc" });
    command.env("FC", &fortran).env("F77", &fortran);
    if let Some(inherited) = std::env::var_os("PATH") {
        let mut path = sdk.with_file_name("toolchains/go").into_os_string();
        path.push(":");
        path.push(inherited);
        command.env("PATH", path);
    }
    run_tool(project, &mut command)?;
    if !project.module.exists() {
        return Err(CliError::local(format!(
            "the build command did not create {}; specify its output with module = \"FILE\" \
             under [build] in {MANIFEST}",
            project.module.display()
        )));
    }
    read_module(&project.module)
}

/// Runs a build tool and returns its stdout. The tool does not get stdin, which is reserved for the
/// function.
fn run_tool(project: &Project, command: &mut Command) -> CliResult<Vec<u8>> {
    command.envs(project.abi.map(|abi| (faasm_cc::ABI_VARIABLE, abi.name())));
    let output = command.current_dir(&project.root).stdin(Stdio::null()).output();
    let Output { status, stdout, stderr } =
        output.map_err(|error| tools::spawn_error(command, &error))?;
    out::stderr(&stderr);
    match status.success() {
        true => Ok(stdout),
        false => Err(CliError::local(format!("failed to build {}", project.name.name))),
    }
}
