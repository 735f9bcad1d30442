//! Errors of the compiler driver.

use std::io;
use std::path::{Path, PathBuf};

use super::abi::Abi;
use super::fortran::Untranslatable;

pub type CcResult<T> = Result<T, CcError>;

#[derive(Debug, thiserror::Error)]
pub enum CcError {
    /// The compiler or linker has already reported the cause. This is its exit code.
    #[error("the compiler failed with exit code {0}")]
    ToolFailed(u8),
    #[error("{} was terminated by signal {signal}", program.display())]
    ToolKilled { program: PathBuf, signal: i32 },
    #[error("failed to run {}: {error}", program.display())]
    Spawn { program: PathBuf, error: io::Error },
    #[error("{}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
    #[error("cannot write to {}: {error}; set FAASM_CACHE to a writable directory", path.display())]
    Cache { path: PathBuf, error: io::Error },
    #[error("the argument to {0} is missing")]
    MissingValue(String),
    #[error("{0} is not supported by clang, and ignoring it would change the program's behaviour")]
    UnsupportedOption(String),
    #[error("{0} is not supported by flang, and ignoring it would change the program's behaviour")]
    UnsupportedFortranOption(String),
    #[error("-fsanitize={0} is not supported; the available sanitizers are address and undefined")]
    UnsupportedSanitizer(&'static str),
    #[error(
        "sanitizers require the clang-22 toolchain; run `faasm setup --toolchain clang-22`, and \
         unset WASI_SDK_PATH and FAASM_TOOLCHAIN"
    )]
    SanitizerToolchain,
    #[error(
        "the sanitizers' runtime has no function {0}; remove its call or the option that needs it, \
         and recompile the objects with this compiler"
    )]
    MissingSanitizerFunction(String),
    #[error("the Fortran compiler is not installed for {0}; run `faasm setup --lang fortran`")]
    NoFortran(Abi),
    #[error("{0} was compiled with flang 19, whose runtime library differs; recompile it")]
    OutdatedFortranObject(String),
    #[error("the static variables need {0} MiB, but a WebAssembly program has less than 4 GiB")]
    TooMuchStaticData(u64),
    #[error("failed to build Fortran's {0} library")]
    FortranLibrary(String),
    #[error("{}: {error}", path.display())]
    Untranslatable { path: PathBuf, error: Untranslatable },
    #[error(
        "C and Fortran return the result of {0} in different ways. If it is a structure with a \
         single member, declare the function in Fortran with the type of that member"
    )]
    ScalarStructureResult(String),
    #[error("-o cannot be used with -c, -S or -E and several sources")]
    AmbiguousOutput,
    #[error("the response file {} includes itself", .0.display())]
    RecursiveResponseFile(PathBuf),
    #[error("FAASM_CC_THREADS must be yes or no")]
    InvalidThreadSetting,
    #[error("FAASM_ABI must be lp64 or ilp32, but is {0:?}")]
    InvalidAbi(String),
    #[error(
        "cannot link {ilp32}, in which a long has 32 bits, with {lp64}, in which it has 64; \
         recompile all files with FAASM_ABI=lp64, or all with FAASM_ABI=ilp32"
    )]
    MixedAbis { ilp32: String, lp64: String },
    #[error("failed to convert {} to a 32-bit module: {error}", path.display())]
    Lowering { path: PathBuf, error: faasm_rewrite::RewriteError },
    #[error(
        "no WebAssembly toolchain found. Run `faasm setup` (in a checkout: ./scripts/setup), or \
         set WASI_SDK_PATH to the directory of a wasi-sdk"
    )]
    NoToolchain,
    #[error("Debian's toolchain is not installed; run `faasm setup --toolchain debian`")]
    NoDebianToolchain,
    #[error("WASI_SDK_PATH is {0}, but {0}/bin/clang does not exist")]
    InvalidWasiSdk(String),
    #[error("{0} is required but is not installed; run `faasm setup`")]
    MissingPackage(String),
    #[error("failed to compile {} of the SDK library with {toolchain}", source_file.display())]
    SdkLibrary { source_file: PathBuf, toolchain: String },
    #[error("{name} is not a valid object file or archive: {cause}; rebuild it")]
    InvalidObject { name: String, cause: String },
    #[error("{0} cannot be linked into a shared library; recompile it with -fPIC")]
    NotPositionIndependent(String),
    #[error("{0} was compiled without support for threads; recompile it with this compiler")]
    ObjectWithoutThreads(String),
    #[error("failed to read the diagnostics of clang: {0}")]
    Diagnostics(String),
    #[error("{0:#}")]
    DynamicLinking(anyhow::Error),
    #[error(transparent)]
    Sdk(#[from] faasm_embedded::SdkError),
    #[error(transparent)]
    Stdout(#[from] faasm_terminal::out::StdoutError),
}

impl CcError {
    /// Returns a function that attributes an I/O error to a file.
    pub fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::File { path: path.to_owned(), error }
    }
}
