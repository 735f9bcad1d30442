//! The context of one build, and the clang options that all of its steps share.

use std::path::{Path, PathBuf};

use faasm_terminal::out;

use super::abi::Abi;
use super::args::{Request, Stage};
use super::fortran::libraries::{FortranToolchain, installed_compiler};
use super::process::{Invocation, joined};
use super::toolchain::Toolchain;

/// The libc's emulations are small, and are linked only if they are used.
const MACROS: &[&str] = &[
    "-D_WASI_EMULATED_SIGNAL",
    "-D_WASI_EMULATED_PROCESS_CLOCKS",
    "-D_WASI_EMULATED_GETPID",
    "-D_WASI_EMULATED_MMAN",
    "-D_WASI_EMULATED_PTHREAD",
    "-D__unix__=1",
    "-D__unix=1",
];

/// `setjmp` is implemented with exceptions too.
const EXCEPTIONS: &[&str] =
    &["-fwasm-exceptions", "-mllvm", "-wasm-enable-sjlj", "-mllvm", "-wasm-use-legacy-eh=false"];

/// With these, `-Werror` tolerates options of gcc, and code that gcc 12 accepts with a warning
/// still compiles.
const GCC_COMPATIBILITY: &[&str] = &[
    "-Wno-unknown-warning-option",
    "-Wno-ignored-optimization-argument",
    "-Wno-deprecated-ofast",
    "-Wno-error=implicit-function-declaration",
    "-Wno-error=implicit-int",
    "-Wno-error=int-conversion",
    "-Wno-error=incompatible-pointer-types",
    "-Wno-error=incompatible-function-pointer-types",
    "-Wno-error=reserved-user-defined-literal",
    "-fvisibility=default",
    // Without this, `(double)(int)x == x` would be compiled as a mere test for a fractional part.
    "-fno-strict-float-cast-overflow",
];

/// Every node supports these instructions.
const FEATURES: &[&str] = &["-msimd128", "-mbulk-memory", "-mnontrapping-fptoint"];

/// An iteration costs more than in native code, so vectorized loops are interleaved.
pub const INTERLEAVE: &str = "-force-vector-interleave=4";

/// OpenMP without threads: the pragmas are ignored, except for those that vectorize loops.
const SERIAL_OPENMP: &[&str] = &["-fopenmp-simd", "-D_OPENMP=201811"];

/// The directory that `sdk/toolchains/lapack/build` installs, if it exists.
pub fn installed_blas(cache: &Path) -> Option<PathBuf> {
    Some(cache.join("lapack/3.12.1-1")).filter(|directory| directory.is_dir())
}

pub struct BuildContext {
    pub request: Request,
    pub toolchain: Toolchain,
    /// Clang's resource directory for users' sources.
    pub resources: Option<PathBuf>,
    /// The Fortran compiler, if there are Fortran sources.
    pub fortran: Option<FortranToolchain>,
    /// The `sdk/c` directory.
    pub sdk: PathBuf,
    pub cache: PathBuf,
    /// A directory that is removed when the build completes.
    pub temporary: PathBuf,
}

impl BuildContext {
    pub fn abi(&self) -> Abi {
        self.toolchain.abi
    }

    /// Clang with the target and headers, for the SDK's own sources. `threaded` selects the
    /// libraries for threads.
    pub fn clang(&self, threaded: bool, exceptions: bool) -> Invocation {
        let toolchain = &self.toolchain;
        Invocation::new(&toolchain.clang)
            .arg(format!("--target={}", toolchain.target(threaded)))
            .args(&toolchain.search_options)
            .arg("-isystem")
            .arg(self.sdk.join("include/posix"))
            .arg("-isystem")
            .arg(self.sdk.join("include"))
            .args(MACROS)
            .args(FEATURES)
            .arg("-Qunused-arguments")
            // Every frame must move the stack pointer, which the node checks for overflows.
            .args(["-Xclang", "-disable-red-zone"])
            .args_if(exceptions && toolchain.has_exceptions(), EXCEPTIONS)
    }

    /// Clang with the defaults for users' code, followed by the user's options.
    pub fn user_clang(&self, threaded: bool, exceptions: bool) -> Invocation {
        let request = &self.request;
        let is_pic = request.position_independent || request.stage == Stage::SharedLibrary;
        let has_threads = self.toolchain.threads.is_some();
        let has_openmp = request.openmp && has_threads && request.thread_setting != Some(false);
        // This directory has `ISO_Fortran_binding.h`, of which clang has an incompatible copy.
        let fortran = installed_compiler(&self.cache, self.abi()).map(|it| it.join("include"));
        self.clang(threaded, exceptions)
            .args(self.resources.iter().map(|directory| joined("-resource-dir=", directory)))
            .args(fortran.map(|directory| joined("-isystem", directory)))
            .args(installed_blas(&self.cache).map(|it| joined("-idirafter", it.join("include"))))
            .args_if(!request.strict_standard, &["-Dunix=1"])
            .args_if(request.wrapper.cxx, &["--driver-mode=g++"])
            .args(GCC_COMPATIBILITY)
            .args_if(request.optimization.is_none(), &["-O2"])
            .args_if(has_threads, &["-matomics"])
            // Ranks share memory through windows even without threads. The macro would select code
            // that needs a libc with threads.
            .args_if(!has_threads && request.wrapper.mpi, &["-matomics", "-U__wasm_atomics__"])
            .args_if(has_threads && request.asks_for_threads, &["-D_REENTRANT"])
            .args_if(!request.optimizes_size(), &["-mllvm", INTERLEAVE])
            .args_if(is_pic, &["-fPIC"])
            .args_if(is_pic && request.interposition, &["-Xclang", "-fsemantic-interposition"])
            .args(&request.options)
            .args_if(has_openmp, &["-fopenmp=libomp"])
            .args_if(request.openmp && !has_openmp, SERIAL_OPENMP)
            // The driver patches such objects, which is impossible in LLVM bitcode.
            .args_if(request.common_symbols || has_threads && (is_pic || has_openmp), &["-fno-lto"])
    }

    /// Clang for compiling users' code. A wasi-sdk has separate headers for threads.
    pub fn compiler(&self, exceptions: bool) -> Invocation {
        self.user_clang(
            self.request.asks_for_threads && self.toolchain.threads.is_some(),
            exceptions,
        )
    }

    /// Prints a warning, unless a build system is probing the compiler.
    pub fn warn(&self, message: impl std::fmt::Display) {
        if !self.request.is_probe {
            out::note(format_args!("faasm-cc: warning: {message}"));
        }
    }
}
