//! Compiles one Fortran source: flang, the translation, and clang.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use faasm_terminal::out;

use super::super::abi::Abi;
use super::super::args::{SourceFile, Stage};
use super::super::compile::stdin_path;
use super::super::error::{CcError, CcResult};
use super::super::flags::BuildContext;
use super::super::process::{Invocation, ToolOutput, joined, read_file, write_file};
use super::dependencies::{self, DependencyRule};
use super::extensions::{MissingExtensions, PreprocessedSource};
use super::libraries::FortranToolchain;
use super::{
    Untranslatable, fir, ir, matmul, openmp, options, overflow, quad_constants, repairs,
    value_structures,
};

/// For each ABI, a target of flang whose types have the same sizes and alignments, and the macros that
/// describe the real target.
const ILP32_TARGET: [&str; 4] =
    ["-triple", "i686-w64-windows-gnu", "-D__SIZEOF_POINTER__=4", "-D__wasm32__=1"];
const LP64_TARGET: [&str; 8] = [
    "-triple",
    "x86_64-w64-windows-gnu",
    "-U__x86_64__",
    "-U__x86_64",
    "-D__SIZEOF_POINTER__=8",
    "-D__wasm64__=1",
    "-D__LP64__=1",
    "-D_LP64=1",
];
/// Flang's own optimizations run, but LLVM's are left to clang, which knows the real target.
const WITHOUT_LLVM_PASSES: [&str; 4] =
    ["-mllvm", "-opt-bisect-limit=0", "-mllvm", "-opt-bisect-verbose=false"];
/// The inline code for `allocate` checks neither the size nor whether the variable is allocated.
const CHECKED_ALLOCATE: [&str; 2] = ["-mmlir", "-use-alloc-runtime"];
/// With `noalias`, LLVM would keep a dummy argument in a register across a barrier of OpenMP or MPI.
/// Flang's alias tags suffice to vectorize loops. A Cray pointer may point to any variable.
const SAFE_ALIASING: [&str; 4] =
    ["-mmlir", "-force-no-alias=false", "-mmlir", "-unsafe-cray-pointers"];
/// Keeps the source positions, for messages and debug information.
const EMIT_HLFIR: [&str; 4] = ["-mmlir", "-mlir-print-debuginfo", "-emit-hlfir", "-o"];
/// Programs that were written for gfortran expect that automatic arrays and large local arrays are
/// not on the stack. The number counts elements.
const HEAP_ARRAYS: [&str; 4] =
    ["-mmlir", "-fdynamic-heap-array", "-mmlir", "-fstack-array-size=65536"];
/// For reading a [`PreprocessedSource`]. The preprocessor has doubled the backslashes in strings.
const PREPROCESSED: [&str; 3] = ["-nocpp", "-ffixed-line-length=none", "-fbackslash"];
/// Makes `idate` and `itime` in `sdk/fortran/support/extensions.c` store integers of 8 bytes.
const WIDE_INTEGERS: &str = "@faasm_fortran_wide_integers = weak constant i8 1\n";
const MACROS: [&str; 3] = ["-D__wasm__=1", "-D__wasi__=1", "-D__unix__=1"];

#[derive(Clone)]
pub struct FortranStep<'a> {
    context: &'a BuildContext,
    toolchain: &'a FortranToolchain,
    source: &'a SourceFile,
    /// A directory for this step's temporary files.
    directory: PathBuf,
    /// A copy with edits for GNU extensions or repairs, which replaces the source.
    edited: Option<PathBuf>,
    /// The object or assembly file, if the step produces one.
    pub output: Option<PathBuf>,
}

impl<'a> FortranStep<'a> {
    pub fn new(context: &'a BuildContext, toolchain: &'a FortranToolchain, index: usize) -> Self {
        let request = &context.request;
        let (source, directory) =
            (&request.sources[index], context.temporary.join(index.to_string()));
        let name = default_name(source, if request.has_option(&["-S"]) { "s" } else { "o" });
        let output = match request.stage {
            Stage::Preprocess => None,
            Stage::Compile if request.has_option(&["-fsyntax-only"]) => None,
            Stage::Compile => Some(request.output.clone().unwrap_or(name)),
            Stage::SharedLibrary | Stage::Program => Some(directory.join(name)),
        };
        Self { context, toolchain, source, directory, edited: None, output }
    }

    /// The commands, between which the driver translates the IR.
    pub fn invocations(&self) -> Vec<Invocation> {
        match &self.output {
            Some(output) => vec![self.emitting_ir(self.front_end()), self.clang(output)],
            None => vec![self.front_end().arg("-fsyntax-only")],
        }
    }

    /// The directories of the user's modules and include files, in gfortran's order.
    fn search_path(&self) -> Vec<PathBuf> {
        let request = &self.context.request;
        let parent = self.source.path.parent().filter(|path| !path.as_os_str().is_empty());
        let mut directories = vec![PathBuf::from(".")];
        directories.extend(parent.map(Path::to_owned));
        directories.extend(options::include_directories(request));
        directories.extend(request.fortran.module_directory.clone());
        directories
    }

    /// Flang with the options for generating code.
    fn flang(&self) -> Invocation {
        let request = &self.context.request;
        let level = match request.optimization.as_deref() {
            // At -O0, flang leaves most array operations to its library, which is not instrumented.
            Some("0") if request.sanitizes_addresses => "-O1",
            Some("0") => "-O0",
            Some("" | "1" | "g" | "s" | "z") => "-O1",
            _ => "-O2",
        };
        let target: &[&str] = match self.context.abi() {
            Abi::Ilp32 => &ILP32_TARGET,
            Abi::Lp64 => &LP64_TARGET,
        };
        Invocation::new(&self.toolchain.flang())
            .args(["-fc1", level])
            .args(target)
            .args_if(level == "-O2", &["-fversion-loops-for-stride"])
            .args_if(request.optimization.as_deref() == Some("fast"), &["-ffast-math"])
            .args_if(request.debug_info, &["-debug-info-kind=line-tables-only"])
            .args_if(request.openmp, &openmp::OPTIONS)
            .args_if(self.has_default_openmp(), &openmp::ANNOUNCED_VERSION)
            .args_if(std::io::stderr().is_terminal(), &["-fcolor-diagnostics"])
            .args(HEAP_ARRAYS)
            .args(CHECKED_ALLOCATE)
            .args(SAFE_ALIASING)
            .args(MACROS)
            .args(options::front_end_args(request))
    }

    fn has_default_openmp(&self) -> bool {
        let request = &self.context.request;
        let mut args = options::front_end_args(request).into_iter();
        request.openmp && !args.any(|it| it.to_string_lossy().starts_with("-fopenmp-version="))
    }

    /// Flang with the source, and all options except those for outputs.
    fn front_end(&self) -> Invocation {
        match &self.edited {
            Some(path) => self.front_end_for(path).args(PREPROCESSED),
            None => self.front_end_for(&self.source.path),
        }
    }

    fn front_end_for(&self, path: &Path) -> Invocation {
        let options = &self.context.request.fortran;
        let directories =
            self.search_path().into_iter().chain(self.toolchain.include_directories());
        let mut flang = self.flang().args(directories.map(|directory| joined("-I", directory)));
        if let Some(directory) = &options.module_directory {
            flang = flang.arg("-module-dir").arg(directory);
        }
        let stdin = self.source.is_stdin().then(|| stdin_path(self.context));
        flang.args(options.source_args(self.source)).arg(path).stdin(stdin)
    }

    /// The front end for the source with its OpenMP directives rewritten, and whether it has any.
    fn prepared_front_end(&self) -> CcResult<(Invocation, bool)> {
        let mut flang = self.front_end();
        if !self.context.request.openmp {
            return Ok((flang, false));
        }
        // If this fails, so does the compilation, which reports the cause.
        let source = self.preprocess()?.stdout;
        if let Some(text) = openmp::rewrite_directives(&source).map_err(|it| self.rejection(it))? {
            let path = self.directory.join("rewritten");
            write_file(&path, PreprocessedSource::parse(&text).text())?;
            flang = self.front_end_for(&path).args(PREPROCESSED);
        }
        let flang = flang.args_if(self.has_default_openmp(), &openmp::ACCEPTED_VERSION);
        Ok((flang, openmp::has_directives(&source)))
    }

    fn rejection(&self, error: Untranslatable) -> CcError {
        CcError::Untranslatable { path: self.source.path.clone(), error }
    }

    fn emitting_ir(&self, flang: Invocation) -> Invocation {
        let path = self.directory.join("flang.ll");
        flang.args(WITHOUT_LLVM_PASSES).args(["-emit-llvm", "-o"]).arg(path)
    }

    fn clang(&self, output: &Path) -> Invocation {
        let stage = if self.context.request.has_option(&["-S"]) { "-S" } else { "-c" };
        let clang = self.context.compiler(false).args(["-w", "-fno-lto", stage, "-x", "ir"]);
        // At -O0, FastISel would call a procedure indirectly if the types of the arguments differ from
        // its declaration. The linker gives a procedure with conflicting types no address.
        let clang = clang.args(["-mllvm", "-fast-isel=false"]);
        clang.arg(self.directory.join("wasm.ll")).arg("-o").arg(output)
    }

    /// Runs the step, and returns the messages for the user.
    pub fn run(&self) -> CcResult<ToolOutput> {
        let request = &self.context.request;
        std::fs::create_dir(&self.directory).map_err(CcError::file(&self.directory))?;
        if request.stage == Stage::Preprocess && request.has_option(&["-E"]) {
            self.write_dependencies()?;
            let output = request.output.as_deref().unwrap_or(Path::new("-"));
            return self.front_end().args(["-E", "-o"]).arg(output).capture_stderr();
        }
        let messages = match &self.output {
            Some(output) => self.compile(output)?,
            None => self.with_extensions(|step| {
                run_flang(&step.prepared_front_end()?.0.arg("-fsyntax-only"))
            })?,
        };
        if messages.code == 0 {
            self.write_dependencies()?;
        }
        Ok(messages)
    }

    fn compile(&self, output: &Path) -> CcResult<ToolOutput> {
        let mut messages = self.with_extensions(Self::generate_ir)?;
        if messages.code != 0 {
            return Ok(messages);
        }
        let text = read_file(&self.directory.join("flang.ll"))?;
        let mut text = String::from_utf8_lossy(&text);
        let abi = self.context.abi();
        if self.context.request.openmp {
            text = openmp::repair_ir(&text, abi).into();
        }
        let signatures = self.toolchain.signatures()?;
        let mut text = ir::translate(&text, &signatures, abi).map_err(|it| self.rejection(it))?;
        if self.context.request.sanitizes_addresses {
            text = ir::sanitize_addresses(&text);
        }
        let args = options::front_end_args(&self.context.request);
        let kind = args.iter().rfind(|it| it.to_string_lossy().starts_with("-fdefault-integer-"));
        if kind.is_some_and(|it| it == "-fdefault-integer-8")
            && (text.contains("@idate_") || text.contains("@itime_"))
        {
            text.push_str(WIDE_INTEGERS);
        }
        write_file(&self.directory.join("wasm.ll"), text)?;
        let clang = self.clang(output).capture_stderr()?;
        messages.stderr.extend(clang.stderr);
        Ok(ToolOutput { code: clang.code, ..messages })
    }

    fn preprocess(&self) -> CcResult<ToolOutput> {
        self.front_end().without("-P").args(["-E", "-w", "-fpreprocess-include-lines"]).capture()
    }

    /// This step, with an edited source if it needs [`repairs`].
    fn with_repairs(&self) -> CcResult<Self> {
        let (mut step, original) = (self.clone(), &self.source.path);
        if self.source.is_stdin() || original.is_file() && repairs::may_apply(&read_file(original)?)
        {
            // If this fails, so does the compilation, which reports the cause.
            let preprocessed = self.preprocess()?;
            let mut source = PreprocessedSource::parse(&preprocessed.stdout);
            if preprocessed.code == 0 && repairs::apply(&mut source) {
                let path = self.directory.join("repaired");
                write_file(&path, source.text())?;
                step.edited = Some(path);
            }
        }
        Ok(step)
    }

    /// Runs flang, and repeats that on an edited source if it needs GNU extensions. Also checks
    /// for an [`overflow`].
    fn with_extensions(
        &self,
        attempt: impl Fn(&Self) -> CcResult<ToolOutput>,
    ) -> CcResult<ToolOutput> {
        let mut step = self.with_repairs()?;
        let mut messages = attempt(&step)?;
        // Errors about undeclared functions hide what only the IR reveals, so there may be two edits.
        for name in ["edited-1", "edited-2"] {
            let has_ir = messages.code == 0 && self.output.is_some();
            let ir = if has_ir { read_file(&self.directory.join("flang.ll"))? } else { Vec::new() };
            let [stderr, ir] = [&messages.stderr, &ir].map(|it| String::from_utf8_lossy(it));
            if has_ir && overflow::is_suspected(&stderr, &ir) {
                let flang = step.prepared_front_end()?.0.args(["-fdebug-dump-symbols", "-w"]);
                let symbols = flang.capture()?;
                if symbols.code != 0 {
                    return Ok(symbols);
                }
                overflow::check(&String::from_utf8_lossy(&symbols.stdout))
                    .map_err(|it| self.rejection(it))?;
            }
            let Some(missing) = MissingExtensions::find(&stderr, &ir) else { break };
            let preprocessed = step.preprocess()?;
            preprocessed.report()?;
            let mut source = PreprocessedSource::parse(&preprocessed.stdout);
            let path = self.directory.join(name);
            step.edited = Some(path.clone());
            write_file(&path, source.probe())?;
            let probe = step.front_end().without("-fcolor-diagnostics");
            let probe = run_flang(&probe.args(["-fsyntax-only", "-fimplicit-none", "-w"]))?;
            source.edit(&missing, &String::from_utf8_lossy(&probe.stderr));
            write_file(&path, source.text())?;
            messages = attempt(&step)?;
            messages.stderr = missing.without_debug_output(&messages.stderr);
            if has_ir {
                break;
            }
        }
        Ok(messages)
    }

    fn generate_ir(&self) -> CcResult<ToolOutput> {
        let (front_end, has_directives) = self.prepared_front_end()?;
        let path = &self.source.path;
        if !has_directives && path.is_file() && matmul::may_apply(&read_file(path)?) {
            // This is only an optimization, so it must not reject a source that flang accepts.
            let messages = self.compile_through_hlfir(front_end.clone())?;
            if messages.code == 0 {
                return Ok(messages);
            }
        }
        if !has_directives {
            let messages = run_flang(&self.emitting_ir(front_end.clone()))?;
            let stderr = &messages.stderr;
            if messages.code == 0
                || !(fir::can_work_around(stderr) || openmp::can_work_around(stderr))
            {
                return Ok(messages);
            }
        }
        self.compile_through_hlfir(front_end)
    }

    fn compile_through_hlfir(&self, front_end: Invocation) -> CcResult<ToolOutput> {
        let path = self.directory.join("edited.fir");
        let mut messages = run_flang(&front_end.args(EMIT_HLFIR).arg(&path))?;
        if messages.code != 0 {
            return Ok(messages);
        }
        let text = fir::edit(&String::from_utf8_lossy(&read_file(&path)?));
        let mut text = value_structures::edit(&text);
        if self.context.request.openmp {
            text = openmp::repair_hlfir(&text).map_err(|it| self.rejection(it))?;
        }
        let text = quad_constants::to_hexadecimal(&text);
        write_file(&path, matmul::call_library(&text).unwrap_or(text))?;
        let rest = run_flang(&self.emitting_ir(self.flang().arg(&path)))?;
        messages.stderr.extend(rest.stderr);
        Ok(ToolOutput { code: rest.code, ..messages })
    }

    fn write_dependencies(&self) -> CcResult<()> {
        let request = &self.context.request;
        let is_only_output = request.has_option(&["-M", "-MM"]);
        if !is_only_output && !request.has_option(&["-MD", "-MMD"]) {
            return Ok(());
        }
        let last = |name| options::values(&request.output_options, name).pop().map(Path::new);
        let object = request.output.clone().filter(|_| !is_only_output);
        let object = object.unwrap_or_else(|| default_name(self.source, "o"));
        let rule = DependencyRule {
            target: match last("-MT") {
                Some(target) => target.display().to_string(),
                None => dependencies::escape(last("-MQ").unwrap_or(&object)),
            },
            source: &self.source.path,
            module_directory: request.fortran.module_directory.as_deref().unwrap_or(Path::new("")),
            search_path: &self.search_path(),
        };
        let preprocessed = self.preprocess()?;
        preprocessed.report()?;
        let rule = rule.format(&String::from_utf8_lossy(&preprocessed.stdout));
        let default = match is_only_output {
            true => request.output.clone(),
            false => Some(object.with_extension("d")),
        };
        match last("-MF").or(default.as_deref()) {
            Some(path) => write_file(path, rule),
            None => Ok(out::line(rule.trim_end())?),
        }
    }
}

fn default_name(source: &SourceFile, extension: &str) -> PathBuf {
    Path::new(source.path.file_name().unwrap_or("-".as_ref())).with_extension(extension)
}

/// Flang aborts when it meets a construct that it does not implement, after a message that names it.
fn run_flang(flang: &Invocation) -> CcResult<ToolOutput> {
    let mut output = flang.capture_stderr_of_crash()?;
    let messages = openmp::without_version_warnings(&output.stderr);
    let lines = messages.split_inclusive(|byte| *byte == b'\n');
    let lines = lines.take_while(|line| !line.starts_with(b"LLVM ERROR: aborting"));
    output.stderr = lines.flatten().copied().collect();
    Ok(output)
}
