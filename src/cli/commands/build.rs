//! `faasm build`.

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;

use crate::exit::{CliResult, file_error};
use crate::local::replace::write_through_links;
use crate::out::table::size;
use crate::project::build::build_module;
use crate::project::manifest::Project;
use crate::{GlobalArgs, out};

/// Arguments of `faasm build`.
#[derive(Debug, Args)]
#[command(after_help = "\
A project is a directory with C, C++, Fortran or Python sources, a Cargo.toml, or a faasm.toml with a
build command. The module of a Python function contains the interpreter and all dependencies.

Examples:
  faasm build
  faasm build hello.c -o greeter.wasm")]
pub struct BuildArgs {
    /// Project directory or single source file [default: the project that contains the working
    /// directory].
    path: Option<PathBuf>,
    /// Output file [default: NAME.wasm next to the sources].
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

/// Builds a project and prints the path of its module.
pub fn run(globals: &GlobalArgs, args: &BuildArgs) -> CliResult<()> {
    let project = Project::find(args.path.as_deref())?;
    let started = Instant::now();
    let module = build_module(&project)?;
    let working_dir = std::env::current_dir().unwrap_or_default();
    let path = args.output.as_ref().unwrap_or(&project.module);
    write_through_links(path, &module).map_err(file_error(path))?;
    let path = path.strip_prefix(working_dir).unwrap_or(path).to_string_lossy();
    let seconds = started.elapsed().as_secs_f64();
    let text = format!("Built {path} ({}) in {seconds:.1}s", size(module.len() as u64));
    out::report(globals, &serde_json::json!({ "module": path, "size": module.len() }), text)
}
