//! A project: a directory with sources and an optional `faasm.toml`, or a single file.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::sources;
use crate::cli::client::ClusterClient;
use crate::cli::exit::{CliError, ExitCodes};
use crate::cli::program;
use crate::cli::upload::flags::UploadFlags;
use crate::cli::upload::request::{FunctionName, UploadRequest};
use crate::config::text;
use crate::id::FunctionKey;

/// The file that describes a project.
pub const MANIFEST: &str = "faasm.toml";
const MAX_MANIFEST: u64 = 1 << 20;
/// The number of ranks of an MPI program, unless specified.
const RANKS: u32 = 4;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Manifest {
    name: Option<String>,
    ranks: Option<u32>,
    build: BuildTable,
    upload: toml::Table,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BuildTable {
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
}

#[derive(Debug)]
pub struct Project {
    /// The working directory of the build.
    pub root: PathBuf,
    pub name: FunctionName,
    pub recipe: BuildRecipe,
    /// Additional options for the compiler or for cargo.
    pub flags: Vec<String>,
    /// The path of the built module.
    pub module: PathBuf,
    /// The number of ranks, if this is an MPI program.
    pub ranks: Option<u32>,
    upload: UploadFlags,
}

impl Project {
    /// Loads the project at `path`, or else the project that contains the working directory.
    pub fn find(path: Option<&Path>) -> Result<Self, CliError> {
        let given = path.unwrap_or(Path::new("."));
        let failed = |error| CliError::file(given, &error);
        if given.metadata().map_err(failed)?.is_dir() {
            let folder = given.canonicalize().map_err(failed)?;
            let mut around = folder.ancestors().filter(|_| path.is_none());
            return Self::of_folder(
                around.find(|up| up.join(MANIFEST).exists()).unwrap_or(&folder),
            );
        }
        let file = std::path::absolute(given).map_err(failed)?;
        let root = file.parent().unwrap_or(&file);
        match file.ends_with(MANIFEST) || file.ends_with("Cargo.toml") {
            true => Self::of_folder(root),
            false => Self::of_file(root, &file),
        }
    }

    fn of_file(root: &Path, file: &Path) -> Result<Self, CliError> {
        if file.extension().is_some_and(|ending| ending == "rs") {
            let message = "Rust functions are built with cargo; pass the directory that contains \
                 Cargo.toml, or create a project with `faasm new hello --lang rust`";
            return Err(CliError::new(ExitCodes::Usage, message));
        }
        let (recipe, module) = match file.file_name().filter(|_| sources::is_compiled(file)) {
            Some(name) => (BuildRecipe::Clang(vec![name.into()]), file.with_extension("wasm")),
            None => (BuildRecipe::Prebuilt, file.to_owned()),
        };
        Ok(Self {
            root: root.to_owned(),
            name: program::name_of(&module).parse().map_err(CliError::local)?,
            ranks: default_ranks(root, &recipe),
            recipe,
            flags: Vec::new(),
            module,
            upload: UploadFlags::default(),
        })
    }

    fn of_folder(root: &Path) -> Result<Self, CliError> {
        let path = root.join(MANIFEST);
        let wrong = |why: String| {
            CliError::new(ExitCodes::Usage, format!("{}: {}", path.display(), why.trim_end()))
        };
        let Manifest { name, ranks, build, upload } = match text::read(&path, MAX_MANIFEST) {
            Ok(text) => toml::from_str(&text).map_err(|error| wrong(error.to_string()))?,
            Err(_) if !path.exists() => Manifest::default(),
            Err(error) => return Err(CliError::file(&path, &error)),
        };
        let name: FunctionName =
            name.unwrap_or_else(|| program::name_of(root)).parse().map_err(wrong)?;
        let recipe = match build.command {
            Some(_) if !(build.sources.is_empty() && build.flags.is_empty()) => {
                return Err(wrong(
                    "[build] cannot combine `command` with `sources` or `flags`".into(),
                ));
            }
            Some(line) => BuildRecipe::Shell(line),
            None if build.sources.is_empty() && root.join("Cargo.toml").exists() => {
                BuildRecipe::Cargo
            }
            None => BuildRecipe::Clang(sources::compiled(root, &build.sources)?),
        };
        Ok(Self {
            root: root.to_owned(),
            module: root.join(build.module.unwrap_or_else(|| format!("{}.wasm", name.name).into())),
            name,
            ranks: ranks.or_else(|| default_ranks(root, &recipe)),
            recipe,
            flags: build.flags,
            upload: UploadFlags::of_table(&upload, root)
                .map_err(|why| wrong(format!("[upload]: {why}")))?,
        })
    }

    /// The full name of the project's function on this cluster.
    pub fn function(&self, client: &ClusterClient) -> Result<FunctionKey, CliError> {
        self.name.key(client)
    }

    pub fn upload_request(&self) -> Result<UploadRequest, CliError> {
        let mut request = match self.ranks {
            Some(_) => UploadRequest::of_mpi_program(),
            None => UploadRequest::default(),
        };
        self.upload.apply(&mut request)?;
        Ok(request)
    }
}

fn default_ranks(root: &Path, recipe: &BuildRecipe) -> Option<u32> {
    let BuildRecipe::Clang(sources) = recipe else { return None };
    sources.iter().any(|source| sources::includes_mpi(&root.join(source))).then_some(RANKS)
}
