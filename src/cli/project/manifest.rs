//! A project: a folder with sources and perhaps a `faasm.toml`, or a single file.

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
/// Largest such file, in bytes.
const MAX_MANIFEST: u64 = 1 << 20;
/// Ranks of an MPI program of which nobody says how many.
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

/// How a project's module is made.
#[derive(Debug)]
pub enum BuildRecipe {
    /// The file that was named is the module.
    Prebuilt,
    /// From these sources in C and C++.
    Clang(Vec<PathBuf>),
    /// By cargo.
    Cargo,
    /// By a line for the shell.
    Shell(String),
}

/// What a path names.
#[derive(Debug)]
pub struct Project {
    /// The folder in which it is built.
    pub root: PathBuf,
    /// The function's name.
    pub name: FunctionName,
    /// How it is built.
    pub recipe: BuildRecipe,
    /// More options for the compiler, or for cargo.
    pub flags: Vec<String>,
    /// Where its module is after a build.
    pub module: PathBuf,
    /// How many ranks it runs with, if it is an MPI program.
    pub ranks: Option<u32>,
    upload: UploadFlags,
}

impl Project {
    /// The project at a path; without one, the project that the working directory is in.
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
            let message = "Rust is built by cargo: name the folder with the Cargo.toml, or make \
                           one with `faasm new hello --lang rust`";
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
                return Err(wrong("[build] has a command: put sources and flags into that".into()));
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

    /// What its function is called on this cluster.
    pub fn function(&self, client: &ClusterClient) -> Result<FunctionKey, CliError> {
        self.name.key(client)
    }

    /// What it is uploaded with.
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
