//! A project: a directory with sources and an optional `faasm.toml`, or a single file.

use std::path::{Path, PathBuf};

use faasm_cc::Abi;
use faasm_config::text;
use faasm_types::id::{FunctionKey, Name};
use serde::Deserialize;

use super::python::{self, PythonRecipe};
use super::sources;
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::function::flags::UploadFlags;
use crate::function::request::{FunctionName, UploadRequest};

/// The file that describes a project.
pub const MANIFEST: &str = "faasm.toml";
const MAX_MANIFEST_BYTES: u64 = 1 << 20;
/// The number of ranks of an MPI program, unless specified.
const DEFAULT_RANKS: u32 = 4;

/// `Build` is the type of the `[build]` table, whose keys depend on the language.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Manifest<Build> {
    name: Option<String>,
    ranks: Option<u32>,
    build: Option<Build>,
    #[serde(default)]
    upload: toml::Table,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BuildTable {
    abi: Option<String>,
    sources: Vec<PathBuf>,
    flags: Vec<String>,
    command: Option<String>,
    module: Option<PathBuf>,
}

/// How a project's module is built.
#[derive(Debug)]
pub enum BuildRecipe {
    /// The given file is already a module.
    Prebuilt,
    /// Compile these C and C++ sources.
    Clang(Vec<PathBuf>),
    Cargo,
    /// Run this shell command.
    Shell(String),
    Python(PythonRecipe),
}

#[derive(Debug)]
pub struct Project {
    /// The working directory of the build.
    pub root: PathBuf,
    pub name: FunctionName,
    pub recipe: BuildRecipe,
    /// Additional options for the compiler or for cargo.
    pub flags: Vec<String>,
    /// The ABI of C, C++ and Fortran. Without it, the environment selects one.
    pub abi: Option<Abi>,
    /// The path of the built module.
    pub module: PathBuf,
    /// The number of ranks, if this is an MPI program.
    pub ranks: Option<u32>,
    /// `None` for a single file, which has no manifest.
    upload: Option<UploadFlags>,
}

impl Project {
    /// Loads the project at `path`, or else the project that contains the working directory.
    pub fn find(path: Option<&Path>) -> CliResult<Self> {
        let given = path.unwrap_or(Path::new("."));
        let failed = |error| CliError::file(given, &error);
        if given.metadata().map_err(failed)?.is_dir() {
            let directory = given.canonicalize().map_err(failed)?;
            let mut ancestors = directory.ancestors().filter(|_| path.is_none());
            let root = ancestors.find(|dir| dir.join(MANIFEST).exists()).unwrap_or(&directory);
            return Self::from_directory(root);
        }
        let file = std::path::absolute(given).map_err(failed)?;
        let root = file.parent().unwrap_or(&file);
        match [MANIFEST, "Cargo.toml", "pyproject.toml"].iter().any(|name| file.ends_with(name)) {
            true => Self::from_directory(root),
            false => Self::from_file(root, &file),
        }
    }

    fn from_file(root: &Path, file: &Path) -> CliResult<Self> {
        if file.extension().is_some_and(|extension| extension == "rs") {
            let message = "Rust functions are built with cargo; pass the directory that contains \
                 Cargo.toml, or create a project with `faasm new hello --lang rust`";
            return Err(CliError::usage(message));
        }
        let (recipe, module) = match file.file_name() {
            Some(name) if sources::is_source(file) => {
                (BuildRecipe::Clang(vec![name.into()]), file.with_extension("wasm"))
            }
            Some(name) if python::is_script(file) => (
                BuildRecipe::Python(PythonRecipe::Script(name.into())),
                file.with_extension("wasm"),
            ),
            _ => (BuildRecipe::Prebuilt, file.to_owned()),
        };
        Ok(Self {
            root: root.to_owned(),
            name: function_name(&module).parse().map_err(CliError::local)?,
            ranks: default_ranks(root, &recipe),
            recipe,
            flags: Vec::new(),
            abi: None,
            module,
            upload: None,
        })
    }

    fn from_directory(root: &Path) -> CliResult<Self> {
        let path = root.join(MANIFEST);
        let invalid =
            |reason: String| CliError::usage(format!("{}: {}", path.display(), reason.trim_end()));
        let text = match text::read(&path, MAX_MANIFEST_BYTES) {
            Ok(text) => text,
            Err(_) if !path.exists() => String::new(),
            Err(error) => return Err(CliError::file(&path, &error)),
        };
        let unparsable = |error: toml::de::Error| invalid(error.to_string());
        let manifest: Manifest<toml::Table> = toml::from_str(&text).map_err(unparsable)?;
        let Manifest { name, ranks, build, upload } = manifest;
        let name: FunctionName =
            name.unwrap_or_else(|| function_name(root)).parse().map_err(invalid)?;
        let table = build.unwrap_or_default();
        let (recipe, flags, abi, module) = if python::is_project(root, &table)? {
            let module = table.get("module").and_then(toml::Value::as_str).map(PathBuf::from);
            (BuildRecipe::Python(PythonRecipe::Directory(table)), Vec::new(), None, module)
        } else {
            // Parsed from the text again, so that an error shows its line.
            let manifest: Manifest<BuildTable> = toml::from_str(&text).map_err(unparsable)?;
            let build = manifest.build.unwrap_or_default();
            let recipe = match build.command {
                Some(_) if !(build.sources.is_empty() && build.flags.is_empty()) => {
                    let reason = "[build] cannot combine `command` with `sources` or `flags`";
                    return Err(invalid(reason.into()));
                }
                Some(line) => BuildRecipe::Shell(line),
                None if build.sources.is_empty() && root.join("Cargo.toml").exists() => {
                    BuildRecipe::Cargo
                }
                None => BuildRecipe::Clang(sources::find_sources(root, &build.sources)?),
            };
            let abi =
                build.abi.map(|name| parse_abi(&name, &recipe)).transpose().map_err(invalid)?;
            (recipe, build.flags, abi, build.module)
        };
        Ok(Self {
            root: root.to_owned(),
            module: root.join(module.unwrap_or_else(|| format!("{}.wasm", name.name).into())),
            name,
            ranks: ranks.or_else(|| default_ranks(root, &recipe)),
            recipe,
            flags,
            abi,
            upload: UploadFlags::from_table(&upload, root)
                .map(Some)
                .map_err(|reason| invalid(format!("[upload]: {reason}")))?,
        })
    }

    /// The full name of the project's function on this cluster.
    pub fn function(&self, client: &ClusterClient) -> CliResult<FunctionKey> {
        self.name.key(client)
    }

    pub fn upload_request(&self) -> CliResult<UploadRequest> {
        let mut request = match self.ranks {
            Some(_) => UploadRequest::for_mpi_program(),
            None => UploadRequest::default(),
        };
        if let Some(flags) = &self.upload {
            flags.apply(&mut request)?;
            request.mark_declared();
        }
        Ok(request)
    }
}

fn parse_abi(name: &str, recipe: &BuildRecipe) -> Result<Abi, String> {
    if matches!(recipe, BuildRecipe::Cargo) {
        return Err("[build]: `abi` applies only to C, C++ and Fortran".into());
    }
    Abi::from_name(name)
        .ok_or_else(|| format!("[build]: `abi` must be \"lp64\" or \"ilp32\", not {name:?}"))
}

fn default_ranks(root: &Path, recipe: &BuildRecipe) -> Option<u32> {
    let uses_mpi = match recipe {
        BuildRecipe::Clang(files) => {
            files.iter().any(|file| sources::includes_mpi(&root.join(file)))
        }
        BuildRecipe::Python(recipe) => recipe.imports_mpi(root),
        BuildRecipe::Prebuilt | BuildRecipe::Cargo | BuildRecipe::Shell(_) => false,
    };
    uses_mpi.then_some(DEFAULT_RANKS)
}

/// Derives a function name from a file name: removes `.wasm` and replaces invalid characters.
pub fn function_name(path: &Path) -> String {
    let file = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    Name::for_program(&file).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_names_are_derived_from_file_names() {
        for (path, name) in [
            ("./jacobi.wasm", "jacobi"),
            ("/a/b/cg.S.x", "cg.S.x"),
            ("pro gram", "pro_gram"),
            (".wasm", "program"),
        ] {
            assert_eq!(function_name(Path::new(path)), name, "{path}");
        }
    }
}
