//! Finds the compiler that `sdk/toolchains/fortran/build` installs, and builds the libraries in
//! `sdk/fortran` on first use. Each has a script `build`, which fills a directory with modules in
//! `include` and archives in `lib`. That directory is cached under a hash of the sources.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::Command;

use faasm_embedded::files::this_program;
use faasm_terminal::out;
use wasmparser::{SymbolFlags, SymbolInfo, ValType};
use xxhash_rust::xxh3::Xxh3;

use super::super::SDK_VARIABLE;
use super::super::abi::{self, Abi};
use super::super::error::{CcError, CcResult};
use super::super::inputs::{hash_files, sorted_entries};
use super::super::objects::tables::ObjectTables;
use super::super::objects::{archive, invalid};
use super::super::process::{read_file, write_file};
use super::super::toolchain::Toolchain;
use super::ir::RuntimeSignatures;

/// The libraries, each of which may use those before it, with what they read from `sdk/c`.
const LIBRARIES: [(&str, &[&str]); 2] =
    [("support", &["blas"]), ("mpi", &["mpi", "include/mpi.h"])];
/// Names the library that a `build` script is building, so that its compilations do not wait for it.
const BUILDING_VARIABLE: &str = "FAASM_FORTRAN_BUILDING";
/// The file in the first library that lists the types of the runtime's functions.
const SIGNATURES: &str = "signatures";

pub struct FortranToolchain {
    abi: Abi,
    compiler: PathBuf,
    libraries: Vec<PathBuf>,
}

/// The compiler's directory in the cache. `sdk/toolchains/fortran/build` has the same names.
fn compiler_directory(abi: Abi) -> &'static str {
    match abi {
        Abi::Ilp32 => "fortran/flang-22-1",
        Abi::Lp64 => "fortran/flang-22-1-lp64",
    }
}

/// The compiler's directory, if it is installed.
pub fn installed_compiler(cache: &Path, abi: Abi) -> Option<PathBuf> {
    Some(cache.join(compiler_directory(abi))).filter(|directory| directory.is_dir())
}

impl FortranToolchain {
    /// Returns the compiler alone, which suffices for queries.
    pub fn without_libraries(cache: &Path, abi: Abi) -> CcResult<Self> {
        let compiler = installed_compiler(cache, abi).ok_or(CcError::NoFortran(abi))?;
        Ok(Self { abi, compiler, libraries: Vec::new() })
    }

    /// Returns the toolchain, after building the libraries that are not cached.
    pub fn get(sdk: &Path, cache: &Path, abi: Abi) -> CcResult<Self> {
        let mut toolchain = Self::without_libraries(cache, abi)?;
        let building = std::env::var(BUILDING_VARIABLE).ok();
        let mut hasher = Xxh3::new();
        hasher.update(compiler_directory(abi).as_bytes());
        hasher.update(Toolchain::find(sdk, cache, abi)?.description.as_bytes());
        for (name, inputs) in LIBRARIES {
            let sources = sdk.join("../fortran").join(name);
            if building.as_deref() == Some(name) || !sources.join("build").exists() {
                break;
            }
            let inputs = inputs.iter().map(|path| sdk.join(path));
            hash_files(&mut hasher, inputs.chain([sources.clone()]).collect())?;
            let directory = cache.join(format!("fortran/{name}-{:032x}", hasher.digest128()));
            if !directory.exists() {
                toolchain.build(name, sdk, &directory)?;
            }
            toolchain.libraries.push(directory);
        }
        Ok(toolchain)
    }

    pub fn flang(&self) -> PathBuf {
        self.compiler.join("bin/flang")
    }

    pub fn include_directories(&self) -> impl DoubleEndedIterator<Item = PathBuf> {
        self.libraries.iter().map(|library| library.join("include"))
    }

    /// The archives, in the order for the linker.
    pub fn archives(&self) -> CcResult<Vec<PathBuf>> {
        let mut archives = Vec::new();
        for directory in self.libraries.iter().rev().chain([&self.compiler]) {
            archives.extend(sorted_entries(&directory.join("lib"))?);
        }
        Ok(archives)
    }

    pub fn signatures(&self) -> CcResult<RuntimeSignatures> {
        let Some(library) = self.libraries.first() else { return Ok(RuntimeSignatures::default()) };
        let text = read_file(&library.join(SIGNATURES))?;
        Ok(RuntimeSignatures::parse(&String::from_utf8_lossy(&text)))
    }

    /// Builds in a temporary directory that is then renamed, so that no process sees a part of it.
    fn build(&self, name: &str, sdk: &Path, directory: &Path) -> CcResult<()> {
        let cache_error = |error| CcError::Cache { path: directory.to_owned(), error };
        // Under `make -j`, the other processes wait for this one instead of repeating its work.
        let lock = File::create(directory.with_extension("lock")).map_err(cache_error)?;
        lock.lock().map_err(cache_error)?;
        if directory.exists() {
            return Ok(());
        }
        if std::io::stderr().is_terminal() {
            out::note(format_args!("faasm-cc: compiling Fortran's {name} library (only once)"));
        }
        let work = directory.with_extension("part");
        if work.exists() {
            fs::remove_dir_all(&work).map_err(cache_error)?;
        }
        let (result, scratch) = (work.join("result"), work.join("scratch"));
        for path in [&result.join("include"), &result.join("lib"), &scratch] {
            fs::create_dir_all(path).map_err(cache_error)?;
        }
        let sdk = std::path::absolute(sdk).map_err(CcError::file(sdk))?;
        let script = sdk.join("../fortran").join(name).join("build");
        let mut command = Command::new(&script);
        command.arg(&result).current_dir(&scratch).env("FAASM", this_program()?);
        command.env(SDK_VARIABLE, &sdk).env(BUILDING_VARIABLE, name).env_remove("FAASM_CC_THREADS");
        command.env("FAASM_FLANG_DIR", &self.compiler).env("PYTHONDONTWRITEBYTECODE", "1");
        command.env("FAASM_CACHE", faasm_embedded::cache::cache_dir()?);
        command.env(abi::VARIABLE, self.abi.name());
        let output = command.output().map_err(|error| CcError::Spawn { program: script, error })?;
        if !output.status.success() {
            out::stderr(&output.stderr);
            return Err(CcError::FortranLibrary(name.to_owned()));
        }
        if self.libraries.is_empty() {
            let libraries = vec![result.clone()];
            let runtime = Self { abi: self.abi, compiler: self.compiler.clone(), libraries };
            write_file(&result.join(SIGNATURES), list_signatures(&runtime.archives()?)?)?;
        }
        fs::rename(&result, directory).map_err(cache_error)?;
        fs::remove_dir_all(&work).map_err(cache_error)
    }
}

/// The text that [`RuntimeSignatures::parse`] reads.
fn list_signatures(archives: &[PathBuf]) -> CcResult<String> {
    let mut lines = BTreeSet::new();
    for path in archives {
        let bytes = read_file(path)?;
        for member in archive::parse(&bytes).map_err(invalid(path.display()))?.members {
            lines.extend(object_signatures(&bytes[member.range]).map_err(invalid(path.display()))?);
        }
    }
    Ok(lines.into_iter().collect())
}

fn object_signatures(object: &[u8]) -> wasmparser::Result<Vec<String>> {
    let letter = |value: &ValType| match value {
        ValType::I32 => 'i',
        ValType::I64 => 'I',
        ValType::F32 => 'f',
        ValType::F64 => 'F',
        _ => '?',
    };
    let letters = |values: &[ValType]| values.iter().map(letter).collect::<String>();
    let tables = ObjectTables::parse(object)?;
    let line = |symbol| {
        let SymbolInfo::Func { flags, index, name: Some(name) } = symbol else { return None };
        let ty = tables.function_type(index)?;
        (name.starts_with("_Fortran") && !flags.contains(SymbolFlags::UNDEFINED))
            .then(|| format!("{name}:{}:{}\n", letters(ty.params()), letters(ty.results())))
    };
    Ok(tables.symbols.iter().filter_map(|it| line(it.1)).collect())
}
