//! A project: a directory with sources and an optional `faasm.toml`, or a single file.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::sources;
use crate::cli::client::ClusterClient;
use crate::cli::exit::{CliError, CliResult};
use crate::cli::program;
use crate::cli::upload::flags::UploadFlags;
use crate::cli::upload::request::{FunctionName, UploadRequest};
use crate::config::text;
use crate::id::FunctionKey;

/// The file that describes a project.
pub const MANIFEST: &str = "faasm.toml";
const MAX_MANIFEST_BYTES: u64 = 1 << 20;
/// The number of ranks of an MPI program, unless specified.
const DEFAULT_RANKS: u32 = 4;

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
        match file.ends_with(MANIFEST) || file.ends_with("Cargo.toml") {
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
        let (recipe, module) = match file.file_name().filter(|_| sources::is_source(file)) {
            Some(name) => (BuildRecipe::Clang(vec![name.into()]), file.with_extension("wasm")),
            None => (BuildRecipe::Prebuilt, file.to_owned()),
        };
        Ok(Self {
            root: root.to_owned(),
            name: program::function_name(&module).parse().map_err(CliError::local)?,
            ranks: default_ranks(root, &recipe),
            recipe,
            flags: Vec::new(),
            module,
            upload: UploadFlags::default(),
        })
    }

    fn from_directory(root: &Path) -> CliResult<Self> {
        let path = root.join(MANIFEST);
        let invalid =
            |reason: String| CliError::usage(format!("{}: {}", path.display(), reason.trim_end()));
        let Manifest { name, ranks, build, upload } = match text::read(&path, MAX_MANIFEST_BYTES) {
            Ok(text) => toml::from_str(&text).map_err(|error| invalid(error.to_string()))?,
            Err(_) if !path.exists() => Manifest::default(),
            Err(error) => return Err(CliError::file(&path, &error)),
        };
        let name: FunctionName =
            name.unwrap_or_else(|| program::function_name(root)).parse().map_err(invalid)?;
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
        Ok(Self {
            root: root.to_owned(),
            module: root.join(build.module.unwrap_or_else(|| format!("{}.wasm", name.name).into())),
            name,
            ranks: ranks.or_else(|| default_ranks(root, &recipe)),
            recipe,
            flags: build.flags,
            upload: UploadFlags::from_table(&upload, root)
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
        self.upload.apply(&mut request)?;
        Ok(request)
    }
}

fn default_ranks(root: &Path, recipe: &BuildRecipe) -> Option<u32> {
    let BuildRecipe::Clang(sources) = recipe else { return None };
    sources.iter().any(|source| sources::includes_mpi(&root.join(source))).then_some(DEFAULT_RANKS)
}
