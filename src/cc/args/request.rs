//! The typed form of a compiler command line.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::abi::Abi;
use crate::fortran::options::FortranOptions;

/// The name under which the driver was invoked.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Wrapper {
    pub cxx: bool,
    pub fortran: bool,
    pub mpi: bool,
}

impl Wrapper {
    pub const CC: Self = Self { cxx: false, fortran: false, mpi: false };
    pub const CXX: Self = Self { cxx: true, ..Self::CC };
    pub const FC: Self = Self { fortran: true, ..Self::CC };
    pub const MPICC: Self = Self { mpi: true, ..Self::CC };
    pub const MPICXX: Self = Self { mpi: true, ..Self::CXX };
    pub const MPIFORT: Self = Self { mpi: true, ..Self::FC };
}

/// The last stage that a command runs. If several are requested, the earliest applies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// `-E`, `-M`, and queries such as `--version`.
    Preprocess,
    /// `-c`, `-S` and `-fsyntax-only`.
    Compile,
    SharedLibrary,
    #[default]
    Program,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceLanguage {
    C,
    Cxx,
    Fortran,
    /// Assembly, headers, and anything else that clang compiles without the driver's analyses.
    Other,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceFile {
    /// `-` for stdin.
    pub path: PathBuf,
    pub language: SourceLanguage,
    /// The value of the `-x` option that applies to the file.
    pub explicit_language: Option<OsString>,
}

impl SourceFile {
    pub fn is_stdin(&self) -> bool {
        self.path == Path::new("-")
    }

    pub fn is_fortran(&self) -> bool {
        self.language == SourceLanguage::Fortran
    }

    /// The arguments that name this file to clang.
    pub fn args(&self) -> [OsString; 3] {
        let language = self.explicit_language.clone().unwrap_or_else(|| "none".into());
        ["-x".into(), language, self.path.clone().into()]
    }
}

/// An argument whose position matters to the linker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LinkArg {
    /// The object compiled from the source with this index.
    Source(usize),
    File(PathBuf),
    /// The value of `-l`.
    Library(OsString),
    /// An option for wasm-ld, or the value of one.
    Linker(OsString),
    /// `-Bstatic` or `-Bdynamic`.
    PreferStatic(bool),
}

/// An option that has no effect, although the user expects one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IgnoredOption {
    pub option: String,
    pub reason: &'static str,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    pub wrapper: Wrapper,
    pub stage: Stage,
    /// `-###`: print the plan instead of executing it.
    pub dry_run: bool,
    /// Whether a build system is testing the compiler. Undefined functions are errors then, and
    /// nobody reads the driver's advice.
    pub is_probe: bool,
    /// `-mlp64`, `-milp32` or `FAASM_ABI`.
    pub chosen_abi: Option<Abi>,
    pub sources: Vec<SourceFile>,
    pub output: Option<PathBuf>,

    /// Options for every invocation of clang.
    pub options: Vec<OsString>,
    /// Options that select or add outputs, such as `-c` and `-MD`. Analyses run without them.
    pub output_options: Vec<OsString>,
    /// Options that generate or use a profile, until the driver has checked that they can.
    pub profile_options: Vec<String>,
    pub ignored_options: Vec<IgnoredOption>,
    pub fortran: FortranOptions,
    /// The level of the last `-O` option.
    pub optimization: Option<String>,
    pub debug_info: bool,
    /// `-mno-null-checks`.
    pub omits_null_checks: bool,
    /// Whether `-fsanitize=address` is in effect, once the driver has checked the options.
    pub sanitizes_addresses: bool,
    pub position_independent: bool,
    /// Whether a library's own functions can be replaced by those of the program.
    pub interposition: bool,
    /// Whether an ISO dialect was selected, in which `unix` is not a macro.
    pub strict_standard: bool,
    pub common_symbols: bool,
    /// `-fexceptions` or `-fno-exceptions`.
    pub exceptions: Option<bool>,

    /// `-pthread`, `-fopenmp` and their equivalents.
    pub asks_for_threads: bool,
    /// `-lpthread`, which many makefiles pass for programs that start no thread.
    pub names_thread_library: bool,
    pub openmp: bool,
    /// `FAASM_CC_THREADS`.
    pub thread_setting: Option<bool>,

    pub link_args: Vec<LinkArg>,
    /// `-static`.
    pub is_static: bool,
    pub library_directories: Vec<PathBuf>,
    /// Options of ELF linkers that wasm-ld lacks, with their values.
    pub elf_options: Vec<String>,
    pub names_cxx_library: bool,
    pub names_fortran_library: bool,
}

impl Request {
    pub fn links(&self) -> bool {
        self.stage > Stage::Compile
    }

    /// Whether the build needs the C++ library.
    pub fn has_cxx(&self) -> bool {
        let is_cxx = |source: &SourceFile| source.language == SourceLanguage::Cxx;
        self.wrapper.cxx || self.names_cxx_library || self.sources.iter().any(is_cxx)
    }

    /// Whether the command is that of a Fortran compiler.
    pub fn has_fortran(&self) -> bool {
        self.wrapper.fortran || self.sources.iter().any(SourceFile::is_fortran)
    }

    pub fn optimizes_size(&self) -> bool {
        matches!(self.optimization.as_deref(), Some("s" | "z"))
    }

    /// Whether the linker is asked to remove the debug information.
    pub fn strips(&self) -> bool {
        let options = ["-s", "--strip-all", "-S", "--strip-debug"];
        self.elf_options.iter().any(|option| options.contains(&option.as_str()))
    }

    /// The path of the linked module.
    pub fn module_path(&self) -> &Path {
        self.output.as_deref().unwrap_or(Path::new("a.out"))
    }

    /// Whether any of these options was given.
    pub fn has_option(&self, names: &[&str]) -> bool {
        let mut given = self.options.iter().chain(&self.output_options);
        given.any(|option| names.iter().any(|name| option == name))
    }

    /// The values of some options of wasm-ld, whether they follow `=` or are separate arguments.
    pub fn linker_values(&self, names: &[&str]) -> Vec<&str> {
        let (mut options, mut values) = (self.linker_options(), Vec::new());
        while let Some(option) = options.next() {
            match option.split_once('=') {
                Some((name, value)) if names.contains(&name) => values.push(value),
                None if names.contains(&option) => values.extend(options.next()),
                _ => {}
            }
        }
        values
    }

    /// The arguments for wasm-ld that are valid UTF-8.
    pub fn linker_options(&self) -> impl Iterator<Item = &str> {
        self.link_args.iter().filter_map(|arg| match arg {
            LinkArg::Linker(option) => option.to_str(),
            _ => None,
        })
    }
}
