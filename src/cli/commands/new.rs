//! `faasm new`: creates a project from a template in `sdk/templates`.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use faasm_embedded::files;
use faasm_terminal::hint;

use crate::commands::sdk::Language;
use crate::exit::{CliError, CliResult, file_error};
use crate::project::manifest::function_name;
use crate::{GlobalArgs, out};

/// Names that cargo rejects for a binary, or that the SDK's crate uses.
const RESERVED_CRATE_NAMES: [&str; 6] =
    ["build", "deps", "examples", "incremental", "faasm", "faasm-sdk"];

/// Arguments of `faasm new`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm new hello
  faasm new hello --lang python
  faasm new solver --lang mpi
  faasm new hook --lang rust --template http
  faasm new shop --template fastapi
  faasm new counter --template actor")]
pub struct NewArgs {
    /// Directory to create; the function is named after it. Existing files are never overwritten.
    directory: PathBuf,
    /// Language of the function.
    #[arg(long, alias = "language", default_value = "c", ignore_case = true)]
    #[arg(default_value_if("template", "fastapi", "python"))]
    lang: Language,
    /// Kind of function.
    #[arg(long, default_value = "function", ignore_case = true)]
    template: ProjectTemplate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ProjectTemplate {
    /// A function that turns an input into an output.
    Function,
    /// A web endpoint, in C, Rust or Python.
    Http,
    /// A durable actor, in C, C++, Rust or Python.
    Actor,
    /// A FastAPI application, in Python.
    Fastapi,
}

impl NewArgs {
    /// The template's directory and its main source file.
    fn template(&self) -> CliResult<(&'static str, &'static str)> {
        use ProjectTemplate::{Actor, Fastapi, Function, Http};
        Ok(match (self.template, &self.lang) {
            (Function, Language::C) => ("sdk/templates/c", "main.c"),
            (Function, Language::Cxx) => ("sdk/templates/c++", "main.cpp"),
            (Function, Language::Mpi) => ("sdk/templates/mpi", "main.c"),
            (Function, Language::Fortran) => ("sdk/templates/fortran", "main.f90"),
            (Function, Language::Rust) => ("sdk/templates/rust", "src/main.rs"),
            (Function, Language::Python) => ("sdk/templates/python", "main.py"),
            (Actor, Language::C) => ("sdk/templates/c-actor", "main.c"),
            (Actor, Language::Cxx) => ("sdk/templates/c++-actor", "main.cpp"),
            (Actor, Language::Rust) => ("sdk/templates/rust-actor", "src/main.rs"),
            (Actor, Language::Python) => ("sdk/templates/python-actor", "main.py"),
            (Actor, Language::Mpi | Language::Fortran) => {
                return Err(CliError::usage(
                    "--template actor requires --lang c, c++, rust or python",
                ));
            }
            (Fastapi, Language::Python) => ("sdk/templates/python-fastapi", "main.py"),
            (Fastapi, _) => {
                return Err(CliError::usage("--template fastapi requires --lang python"));
            }
            (Http, Language::Python) => ("sdk/templates/python-http", "main.py"),
            (Http, Language::C) => ("sdk/templates/c-http", "main.c"),
            (Http, Language::Rust) => ("sdk/templates/rust-http", "src/main.rs"),
            (Http, Language::Cxx | Language::Mpi | Language::Fortran) => {
                let message = "--template http requires --lang c, --lang rust or --lang python";
                return Err(CliError::usage(message));
            }
        })
    }
}

pub fn run(globals: &GlobalArgs, args: &NewArgs) -> CliResult<()> {
    let (template, main) = args.template()?;
    let directory = &args.directory;
    let created = fs::create_dir_all(directory).and_then(|()| directory.canonicalize());
    let name = function_name(&created.map_err(file_error(directory))?);
    // Templates have the suffix `.in`, so that cargo does not treat them as packages of this
    // repository.
    let destination =
        |(path, text): (&str, _)| (directory.join(path.trim_end_matches(".in")), text);
    let files: Vec<_> = files::files_under(template).map(destination).collect();
    if let Some((path, _)) = files.iter().find(|(path, _)| path.symlink_metadata().is_ok()) {
        let message = format!("{} already exists; choose another directory", path.display());
        return Err(CliError::local(message));
    }
    for (path, text) in &files {
        let text = String::from_utf8_lossy(text).replace("{{name}}", &name);
        write(path, &text.replace("{{crate}}", &crate_name(&name)))?;
    }
    if !directory.join(".gitignore").exists() {
        let ignored = match args.lang {
            Language::Python => "/*.wasm\n/.venv\n__pycache__\n",
            _ => "/*.wasm\n/target\n",
        };
        write(&directory.join(".gitignore"), ignored)?;
    }
    if globals.json {
        let view = serde_json::json!({ "name": name, "folder": directory.to_string_lossy() });
        return out::json(&view);
    }
    let (run, dev) = match args.template {
        ProjectTemplate::Function | ProjectTemplate::Actor => {
            ("build and run it once", "rebuild and run it on every change")
        }
        ProjectTemplate::Http | ProjectTemplate::Fastapi => {
            ("build and serve it", "serve it and rebuild it on every change")
        }
    };
    out::line(format_args!(
        "Created {}. Next:\n  cd {}\n  faasm run      # {run}\n  \
         faasm dev      # {dev}\n  \
         faasm upload   # deploy it to a cluster",
        directory.join(main).display(),
        hint::quote(directory),
    ))
}

fn write(path: &Path, text: &str) -> CliResult<()> {
    let directory = path.parent().map_or(Ok(()), fs::create_dir_all);
    directory.and_then(|()| fs::write(path, text)).map_err(file_error(path))
}

fn crate_name(function: &str) -> String {
    let name = function.replace('.', "-").to_lowercase();
    let is_valid =
        name.starts_with(char::is_alphabetic) && !RESERVED_CRATE_NAMES.contains(&name.as_str());
    if is_valid { name } else { format!("function-{name}") }
}
