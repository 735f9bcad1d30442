//! `faasm new`: a project from one of the templates in `sdk/templates`.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::cli::exit::CliError;
use crate::cli::sdk::{Language, files};
use crate::cli::{GlobalArgs, hint, out, program};

/// Names that cargo refuses for a program, or that the SDK's crate has.
const TAKEN_CRATES: [&str; 6] = ["build", "deps", "examples", "incremental", "faasm", "faasm-sdk"];

/// Arguments of `faasm new`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm new hello
  faasm new solver --lang mpi")]
pub struct NewArgs {
    /// The folder to make; the function is named after it. No file is overwritten.
    folder: PathBuf,
    /// What it is written in.
    #[arg(long, alias = "language", default_value = "c", ignore_case = true)]
    lang: Language,
}

/// Makes a project.
pub fn run(globals: &GlobalArgs, args: &NewArgs) -> Result<(), CliError> {
    let folder = &args.folder;
    let made = fs::create_dir_all(folder).and_then(|()| folder.canonicalize());
    let name = program::name_of(&made.map_err(|error| CliError::file(folder, &error))?);
    let (template, main) = match args.lang {
        Language::C => ("sdk/templates/c", "main.c"),
        Language::Cxx => ("sdk/templates/c++", "main.cpp"),
        Language::Mpi => ("sdk/templates/mpi", "main.c"),
        Language::Rust => ("sdk/templates/rust", "src/main.rs"),
    };
    // Under their own names, cargo would take the templates for packages of this repository.
    let place = |(path, text): (&str, _)| (folder.join(path.trim_end_matches(".in")), text);
    let files: Vec<_> = files::below(template).map(place).collect();
    if let Some((path, _)) = files.iter().find(|(path, _)| path.symlink_metadata().is_ok()) {
        let message = format!("{} exists already: name another folder", path.display());
        return Err(CliError::local(message));
    }
    for (path, text) in &files {
        let text = String::from_utf8_lossy(text).replace("{{name}}", &name);
        write(path, &text.replace("{{crate}}", &crate_name(&name)))?;
    }
    if !folder.join(".gitignore").exists() {
        write(&folder.join(".gitignore"), "/*.wasm\n/target\n")?;
    }
    if globals.json {
        return out::json(&serde_json::json!({ "name": name, "folder": folder.to_string_lossy() }));
    }
    out::line(format_args!(
        "created {}. Next:\n  cd {}\n  faasm run      # builds it and runs it once\n  \
         faasm dev      # does so on each save\n  faasm upload   # puts it on a cluster",
        folder.join(main).display(),
        hint::quote(folder),
    ))
}

fn write(path: &Path, text: &str) -> Result<(), CliError> {
    let folder = path.parent().map_or(Ok(()), fs::create_dir_all);
    folder.and_then(|()| fs::write(path, text)).map_err(|error| CliError::file(path, &error))
}

fn crate_name(function: &str) -> String {
    let name = function.replace('.', "-").to_lowercase();
    let is_fine = name.starts_with(char::is_alphabetic) && !TAKEN_CRATES.contains(&name.as_str());
    if is_fine { name } else { format!("function-{name}") }
}
