//! `faasm cc`, `c++`, `fc`, their MPI forms, `setup` and `sdk`. The SDK is embedded in this binary
//! ([`files`]) and unpacked into the cache, where the compiler driver ([`faasm_cc`]) uses it.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::process::Command;

use clap::{Args, ValueEnum};
use faasm_cc::Wrapper;
use faasm_embedded::{files, prebuilt};

use crate::exit::{CliError, CliResult};
use crate::out;
use crate::project::tools::{python_tool, script, spawn_error};

/// The language of a function.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Language {
    C,
    #[value(name = "c++", aliases = ["cpp", "cxx"])]
    Cxx,
    #[value(alias = "rs")]
    Rust,
    Mpi,
    #[value(aliases = ["py", "python3"])]
    Python,
    #[value(alias = "f90")]
    Fortran,
}

/// Arguments of `faasm cc` and the other compilers.
#[derive(Debug, Args)]
#[command(after_help = "\
The options are those of gcc, gfortran and clang; those for native processors and linkers are
ignored. The defaults are -O2 and SIMD (-mno-simd128 disables it), and -g keeps debug information.

  -mlp64              give long, size_t and pointers 64 bits, as on Linux; FAASM_ABI=lp64 does the same
  -milp32             give them 32 bits; this is the default
  -###                print the commands instead of running them
  --print-toolchain   print which compiler and libc are used; WASI_SDK_PATH selects a wasi-sdk
  -show, --showme     print the underlying compiler command (MPI compilers only)

A program that starts threads gets them. FAASM_CC_THREADS=yes or no overrides this.

Examples:
  export FAASM_ABI=lp64
  faasm cc hello.c -o hello.wasm
  faasm c++ -std=c++17 a.cpp b.cpp -o job.wasm
  faasm fc -O3 orbit.f90 -o orbit.wasm
  faasm mpicc jacobi.c -lm -o jacobi.wasm
  faasm mpic++ -c solver.cpp
  faasm mpifort -O3 -J modules grid.f90 main.f90 -o model.wasm
  make CC='faasm cc -mlp64' CXX='faasm c++ -mlp64'")]
pub struct CompilerArgs {
    /// Files and options for clang.
    #[arg(required = true, trailing_var_arg = true, allow_hyphen_values = true)]
    args: Vec<OsString>,
}

/// Arguments of `faasm setup`.
#[derive(Debug, Args)]
#[command(after_help = "\
Packages are installed with apt-get, using sudo unless you are root. Where that is not possible, the
tools for C, C++, Fortran and Python are downloaded from conda-forge into the cache. The exit code
is 1 if anything is still missing afterwards.

The libraries for each language are built once from source, which takes several minutes. The wheel
and the Debian package faasm-runtimes have those for C, C++ and Python prebuilt.

Examples:
  faasm setup
  faasm setup --check
  faasm setup --lang rust
  faasm setup --lang fortran
  faasm setup --lang python --with numpy")]
pub struct SetupArgs {
    /// Only report what is missing.
    #[arg(long)]
    check: bool,
    /// Languages to set up [default: C, C++ and MPI, plus Rust if it is installed].
    #[arg(long, value_delimiter = ',', ignore_case = true)]
    lang: Vec<Language>,
    /// Also build these native packages into the Python runtime; numpy includes mpi4py. Implies
    /// --lang python.
    #[arg(long, value_name = "PACKAGE", value_delimiter = ',', value_parser = ["numpy", "mpi4py"])]
    with: Vec<String>,
    /// Toolchain for C and C++: clang-22 builds current libraries from source (downloads 200 MB);
    /// debian uses only system packages, and lacks threads; auto tries them in this order.
    #[arg(long, default_value = "auto", value_parser = ["auto", "clang-22", "debian"])]
    toolchain: String,
    /// Build the libraries of C, C++ and Fortran only for this ABI, which takes half the time
    /// [default: both].
    #[arg(long, value_parser = ["lp64", "ilp32"], ignore_case = true)]
    abi: Option<String>,
}

/// Arguments of `faasm sdk`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm sdk
  less \"$(faasm sdk)/include/faasm.h\"
  export FAASM_ABI=lp64
  . \"$(faasm sdk)/activate\" && ./configure && make
  cmake -B build -DCMAKE_TOOLCHAIN_FILE=\"$(faasm sdk)/faasm.cmake\"")]
pub struct SdkArgs {}

/// Runs the compiler driver and returns its exit code.
pub fn compile(wrapper: Wrapper, args: &CompilerArgs) -> u8 {
    faasm_cc::main(wrapper, &args.args)
}

/// Runs a compiler command without building the parser for all other commands, because a build may
/// run thousands. Returns `None` for other commands, and for those that may start with an option of
/// faasm itself.
pub fn compile_directly(line: &[OsString]) -> Option<u8> {
    let [_, command, args @ ..] = line else { return None };
    let wrapper = match command.to_str()? {
        "cc" => Wrapper::CC,
        "c++" => Wrapper::CXX,
        "fc" => Wrapper::FC,
        "mpifort" => Wrapper::MPIFORT,
        "mpicc" => Wrapper::MPICC,
        "mpic++" => Wrapper::MPICXX,
        _ => return None,
    };
    let first = args.first()?;
    let is_ours = first == "-h" || first.as_encoded_bytes().starts_with(b"--");
    (!is_ours).then(|| faasm_cc::main(wrapper, args))
}

/// Runs the installers and returns the exit code. The last one replaces this process.
pub fn setup(args: &SetupArgs) -> CliResult<u8> {
    prebuilt::unpack_c_libraries()?;
    let others = args.lang.iter().filter(|language| **language != Language::Python);
    let others = others.map(|language| match language {
        Language::Rust => "rust",
        Language::Fortran => "fortran",
        _ => "c",
    });
    let others: Vec<&str> = others.collect();
    let mut toolchains = script("sdk/toolchains/setup")?;
    toolchains.args(["--toolchain", &args.toolchain]).args(args.check.then_some("--check"));
    toolchains.args(args.abi.iter().flat_map(|abi| ["--abi".into(), abi.to_lowercase()]));
    toolchains.args(others.iter().flat_map(|language| ["--lang", *language]));
    if !args.lang.contains(&Language::Python) && args.with.is_empty() {
        return Err(replace_process(&mut toolchains));
    }
    // The installer for Python sets up the C toolchain itself.
    let mut python = python_tool("setup")?;
    python.args(args.check.then_some("--check"));
    if !args.with.is_empty() {
        python.args(["--with", "numpy"]);
    }
    if others.is_empty() {
        return Err(replace_process(&mut python));
    }
    let mut has_failed = false;
    for command in [&mut toolchains, &mut python] {
        let status = command.status().map_err(|error| spawn_error(command, &error))?;
        has_failed |= !status.success();
    }
    Ok(u8::from(has_failed))
}

/// Prints the directory of the C and C++ SDK.
pub fn locate(_: &SdkArgs) -> CliResult<()> {
    // Build systems look for libraries before they run a compiler.
    prebuilt::unpack_c_libraries()?;
    out::line(files::ensure_unpacked()?.join("sdk/c").display())
}

/// Returns only on failure.
fn replace_process(command: &mut Command) -> CliError {
    let error = command.exec();
    spawn_error(command, &error)
}
