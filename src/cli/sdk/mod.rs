//! `faasm cc`, `c++`, `mpicc`, `mpic++`, `setup` and `sdk`: the scripts of the SDK, run from the copy
//! that this binary carries ([`files`]) and unpacks into the [`cache`].

pub mod cache;
pub mod files;

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use clap::{Args, ValueEnum};

use super::exit::CliError;
use super::out;

/// What a function is written in.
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
Optimises with -O2 unless told otherwise; -g keeps the debug information. --print-toolchain says
which compiler and libc are used.

Examples:
  faasm cc hello.c -o hello.wasm
  faasm c++ -std=c++17 a.cpp b.cpp -o job.wasm
  faasm mpicc jacobi.c -lm -o jacobi.wasm
  faasm mpic++ -c solver.cpp
  make CC='faasm cc' CXX='faasm c++'")]
pub struct CompilerArgs {
    /// Files and options, as clang takes them.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

/// Arguments of `faasm setup`.
#[derive(Debug, Args)]
#[command(after_help = "\
Packages are installed with apt-get, through sudo unless you are root. On systems without it, unpack
a wasi-sdk to /opt/wasi-sdk or name it in WASI_SDK_PATH. The exit code is 1 if something is missing
at the end.

Examples:
  faasm setup
  faasm setup --check
  faasm setup --lang rust")]
pub struct SetupArgs {
    /// Only say what is missing.
    #[arg(long)]
    check: bool,
    /// For these languages [default: C, C++ and MPI, and Rust if this machine has Rust].
    #[arg(long, value_delimiter = ',', ignore_case = true)]
    lang: Vec<Language>,
    /// For C and C++: debian takes only the system's packages; clang-22 also fetches a newer libc and
    /// C++ library (180 MB); auto does that where npm is installed.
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

/// A script that the binary carries, by its path in the repository.
pub fn script(path: &str) -> Result<Command, CliError> {
    let mut command = Command::new(files::unpacked()?.join(path));
    command.env("FAASM_CACHE", cache::folder()?);
    Ok(command)
}

/// The error for a command that did not start.
pub fn not_started(command: &Command, error: &std::io::Error) -> CliError {
    CliError::local(format!("cannot run {}: {error}", command.get_program().display()))
}

/// Becomes one of the compilers in `sdk/c`; returns only if that fails.
pub fn compile(wrapper: &str, args: &CompilerArgs) -> Result<(), CliError> {
    replace_process(script(&format!("sdk/c/{wrapper}"))?.args(&args.args))
}

/// Becomes the script that installs toolchains; returns only if that fails.
pub fn setup(args: &SetupArgs) -> Result<(), CliError> {
    let mut command = script("scripts/setup.d/toolchains")?;
    command.args(["--toolchain", &args.toolchain]).args(args.check.then_some("--check"));
    for language in &args.lang {
        command.args(["--lang", if *language == Language::Rust { "rust" } else { "c" }]);
    }
    replace_process(&mut command)
}

/// Prints the folder of the SDK for C and C++.
pub fn locate(_: &SdkArgs) -> Result<(), CliError> {
    out::line(files::unpacked()?.join("sdk/c").display())
}

fn replace_process(command: &mut Command) -> Result<(), CliError> {
    let error = command.exec();
    Err(not_started(command, &error))
}
