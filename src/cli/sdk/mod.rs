//! `faasm cc`, `c++`, `mpicc`, `mpic++`, `setup` and `sdk`. These run scripts of the SDK, which is
//! embedded in this binary ([`files`]) and unpacked into the [`cache`].

pub mod cache;
pub mod files;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use clap::{Args, ValueEnum};

use super::exit::{CliError, CliResult};
use super::out;

/// The language of a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Language {
    C,
    #[value(name = "c++", aliases = ["cpp", "cxx"])]
    Cxx,
    #[value(alias = "rs")]
    Rust,
    Mpi,
}

/// Arguments of `faasm cc` and the other compilers.
#[derive(Debug, Args)]
#[command(after_help = "\
The default optimization level is -O2; -g keeps debug information. --print-toolchain shows which
compiler and libc are used.

Examples:
  faasm cc hello.c -o hello.wasm
  faasm c++ -std=c++17 a.cpp b.cpp -o job.wasm
  faasm mpicc jacobi.c -lm -o jacobi.wasm
  faasm mpic++ -c solver.cpp
  make CC='faasm cc' CXX='faasm c++'")]
pub struct CompilerArgs {
    /// Files and options for clang.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

/// Arguments of `faasm setup`.
#[derive(Debug, Args)]
#[command(after_help = "\
Packages are installed with apt-get, using sudo unless you are root. On systems without apt-get, unpack
a wasi-sdk to /opt/wasi-sdk or set WASI_SDK_PATH. The exit code is 1 if anything is still missing
afterwards.

Examples:
  faasm setup
  faasm setup --check
  faasm setup --lang rust")]
pub struct SetupArgs {
    /// Only report what is missing.
    #[arg(long)]
    check: bool,
    /// Languages to set up [default: C, C++ and MPI, plus Rust if it is installed].
    #[arg(long, value_delimiter = ',', ignore_case = true)]
    lang: Vec<Language>,
    /// Toolchain for C and C++: debian uses only system packages; clang-22 also downloads a newer
    /// libc and C++ library (180 MB); auto does so if npm is installed.
    #[arg(long, default_value = "auto", value_parser = ["auto", "clang-22", "debian"])]
    toolchain: String,
}

/// Arguments of `faasm sdk`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm sdk
  less \"$(faasm sdk)/include/faasm.h\"
  . \"$(faasm sdk)/activate\" && ./configure && make
  cmake -B build -DCMAKE_TOOLCHAIN_FILE=\"$(faasm sdk)/faasm.cmake\"")]
pub struct SdkArgs {}

/// A command that runs an embedded script, given its path in the repository.
pub fn script(path: &str) -> CliResult<Command> {
    let mut command = Command::new(files::ensure_unpacked()?.join(path));
    command.env("FAASM_CACHE", cache::cache_dir()?);
    Ok(command)
}

pub fn spawn_error(command: &Command, error: &std::io::Error) -> CliError {
    CliError::local(format!("failed to run {}: {error}", command.get_program().display()))
}

/// Replaces this process with a compiler wrapper from `sdk/c`; returns only on failure.
pub fn compile(wrapper: &str, args: &CompilerArgs) -> CliResult<()> {
    replace_process(script(&format!("sdk/c/{wrapper}"))?.args(&args.args))
}

/// Replaces this process with the toolchain installer; returns only on failure.
pub fn setup(args: &SetupArgs) -> CliResult<()> {
    let mut command = script("scripts/setup.d/toolchains")?;
    command.args(["--toolchain", &args.toolchain]).args(args.check.then_some("--check"));
    for language in &args.lang {
        command.args(["--lang", if *language == Language::Rust { "rust" } else { "c" }]);
    }
    replace_process(&mut command)
}

/// Prints the directory of the C and C++ SDK.
pub fn locate(_: &SdkArgs) -> CliResult<()> {
    out::line(files::ensure_unpacked()?.join("sdk/c").display())
}

fn replace_process(command: &mut Command) -> CliResult<()> {
    let error = command.exec();
    Err(spawn_error(command, &error))
}
