//! Parses a compiler command line into a [`Request`].

pub mod foreign;
mod linker;
mod mpi;
mod request;
pub mod response_file;
#[cfg(test)]
mod tests;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use linker::PendingValue;
use mpi::MpiCommand;
pub use request::{IgnoredOption, LinkArg, Request, SourceFile, SourceLanguage, Stage, Wrapper};

use super::abi::Abi;
use super::error::{CcError, CcResult};
use super::fortran;

/// Options of clang whose value is the next argument.
const WITH_VALUE: &str = "\
    -D -U -I -A -B -F -T -e -include -imacros -isystem -iquote -idirafter -iprefix -iwithprefix \
    -iwithprefixbefore -isysroot -isystem-after -cxx-isystem -include-pch -ivfsoverlay --sysroot \
    --include --define-macro --undefine-macro --include-directory --std --param -target -arch \
    -resource-dir -working-directory --config -mllvm -Xclang -Xpreprocessor -Xassembler \
    -Xanalyzer -dumpdir";

/// The same for options that name an additional output.
const OUTPUT_WITH_VALUE: &str = "-MF -MT -MQ -MJ --serialize-diagnostics -serialize-diagnostics";

/// Options that the driver interprets, and whose value may be joined to them or follow them.
const INTERPRETED: [&str; 6] = ["-o", "-x", "-L", "-l", "-u", "-z"];

/// The paths in which CMake, autoconf and its relatives, Meson and Waf compile their test programs.
const PROBE_PATHS: &[&str] = &[
    "CMakeFiles/CMakeTmp/",
    "CMakeFiles/CMakeScratch/",
    "conftest",
    "/meson-private/",
    "/.conf_check_",
];

/// What a command line asks for.
#[derive(Debug)]
pub enum Command {
    Print(String),
    PrintToolchain(Abi),
    PrintBlasPrefix,
    PrintFortranIncludes(Abi),
    Build(Box<Request>),
}

pub fn parse(mut wrapper: Wrapper, args: &[OsString], sdk: &Path) -> CcResult<Command> {
    let mut args = response_file::expand(args)?;
    if args.first().is_some_and(|first| first == "--mpi") {
        wrapper.mpi = true;
        args.remove(0);
    }
    let chosen_abi = Abi::chosen(&args)?;
    if wrapper.mpi {
        args = match mpi::parse(wrapper, args, sdk) {
            MpiCommand::Print(text) => return Ok(Command::Print(text)),
            MpiCommand::PrintFortranIncludes => {
                return Ok(Command::PrintFortranIncludes(chosen_abi.unwrap_or_default()));
            }
            MpiCommand::Compile(args) => args,
        };
    }
    if args.iter().any(|arg| arg == "--print-toolchain") {
        return Ok(Command::PrintToolchain(chosen_abi.unwrap_or_default()));
    }
    if args.iter().any(|arg| arg == "--print-blas-prefix") {
        return Ok(Command::PrintBlasPrefix);
    }
    let mut request = ArgumentParser::parse(wrapper, args)?;
    request.chosen_abi = chosen_abi;
    request.thread_setting = match std::env::var_os("FAASM_CC_THREADS") {
        Some(value) if value == "yes" => Some(true),
        Some(value) if value == "no" => Some(false),
        Some(value) if !value.is_empty() => return Err(CcError::InvalidThreadSetting),
        _ => None,
    };
    let directory = std::env::current_dir().map(|directory| directory.join(""));
    let paths = directory.iter().chain(request.sources.iter().map(|source| &source.path));
    let mut paths = paths.map(|path| path.to_string_lossy());
    request.is_probe = paths.any(|path| PROBE_PATHS.iter().any(|part| path.contains(part)));
    Ok(Command::Build(Box::new(request)))
}

struct ArgumentParser {
    request: Request,
    rest: std::vec::IntoIter<OsString>,
    /// The value of the last `-x`.
    language: Option<OsString>,
    pending: PendingValue,
}

impl ArgumentParser {
    fn parse(wrapper: Wrapper, args: Vec<OsString>) -> CcResult<Request> {
        let mut parser = Self {
            request: Request { wrapper, interposition: true, ..Request::default() },
            rest: args.into_iter(),
            language: None,
            pending: PendingValue::None,
        };
        while let Some(arg) = parser.rest.next() {
            parser.argument(arg)?;
        }
        let mut request = parser.request;
        // Without inputs, clang answers a query such as `-v` or reports the mistake.
        if request.link_args.is_empty() {
            request.stage = Stage::Preprocess;
        }
        Ok(request)
    }

    fn value(&mut self, option: &str) -> CcResult<OsString> {
        self.rest.next().ok_or_else(|| CcError::MissingValue(option.to_owned()))
    }

    fn argument(&mut self, arg: OsString) -> CcResult<()> {
        let text = arg.to_string_lossy().into_owned();
        let is_in = |list: &str| list.split(' ').any(|option| option == text);
        if let Some(reason) = foreign::missing_feature(&text) {
            self.request.ignored_options.push(IgnoredOption { option: text.clone(), reason });
        }
        if text == "-" || !text.starts_with('-') {
            self.input(Path::new(&arg));
        } else if self.request.wrapper.fortran
            && self.request.fortran.parse(&arg, &mut self.rest)?
        {
            // Clang does not see the options for Fortran.
        } else if is_in(WITH_VALUE) {
            let value = self.value(&text)?;
            self.request.options.extend([arg, value]);
        } else if is_in(OUTPUT_WITH_VALUE) {
            let value = self.value(&text)?;
            self.request.output_options.extend([arg, value]);
        } else if let Some(list) = arg.as_bytes().strip_prefix(b"-Wl,") {
            let words = list.split(|byte| *byte == b',').filter(|word| !word.is_empty());
            let words: Vec<_> = words.map(|word| OsStr::from_bytes(word).to_owned()).collect();
            self.linker_args(&response_file::expand(&words)?);
        } else if text == "-Xlinker" {
            let value = self.value(&text)?;
            self.linker_args(&[value]);
        } else if text == "-rpath" {
            let value = self.value(&text)?;
            self.linker_args(&[arg, value]);
        } else if let Some(option) = INTERPRETED.iter().find(|option| text.starts_with(**option))
            && text != "-undef"
            && !text.starts_with("-unwindlib")
        {
            let value = match &arg.as_bytes()[2..] {
                [] => self.value(option)?,
                joined => OsStr::from_bytes(joined).to_owned(),
            };
            self.interpreted(option, value);
        } else if foreign::is_unsupported(&text) {
            return Err(CcError::UnsupportedOption(text));
        } else if !self.stage_or_output(&text, &arg) && !self.consumed(&text) {
            self.record(&text);
            self.request.options.push(translate(&text, arg));
        }
        Ok(())
    }

    fn linker_args(&mut self, args: &[OsString]) {
        for arg in args {
            self.pending = linker::parse(&mut self.request, self.pending, arg);
        }
    }

    fn interpreted(&mut self, option: &str, value: OsString) {
        match option {
            "-o" => self.request.output = Some(value.into()),
            "-x" => self.language = Some(value).filter(|language| language != "none"),
            "-L" => self.request.library_directories.push(value.into()),
            "-l" => linker::add_library(&mut self.request, &value),
            _ => self.linker_args(&[option.into(), value]),
        }
    }

    fn input(&mut self, path: &Path) {
        let request = &mut self.request;
        let c = if request.wrapper.cxx { SourceLanguage::Cxx } else { SourceLanguage::C };
        let language = match (&self.language, path.extension().and_then(OsStr::to_str)) {
            (language, _) if fortran::options::is_source(path, language.as_deref()) => {
                SourceLanguage::Fortran
            }
            (None, _) if request.wrapper.fortran && path == Path::new("-") => {
                SourceLanguage::Fortran
            }
            (Some(language), _) if language == "c" => SourceLanguage::C,
            (Some(language), _) if language == "c++" => SourceLanguage::Cxx,
            (Some(language), _) => {
                if language.as_bytes().ends_with(b"-header") {
                    request.stage = request.stage.min(Stage::Compile);
                }
                SourceLanguage::Other
            }
            (None, Some("c" | "i")) => c,
            (
                None,
                Some("cc" | "cp" | "cpp" | "cxx" | "c++" | "C" | "CC" | "CPP" | "ii" | "cppm"),
            ) => SourceLanguage::Cxx,
            (None, Some("s" | "S" | "ll" | "h" | "hh" | "hpp" | "hxx" | "H")) => {
                SourceLanguage::Other
            }
            (None, _) if path == Path::new("-") => SourceLanguage::Other,
            (None, _) => {
                request.names_thread_library |= path.ends_with("libpthread.a");
                request.link_args.push(LinkArg::File(path.to_owned()));
                return;
            }
        };
        request.link_args.push(LinkArg::Source(request.sources.len()));
        let explicit_language = self.language.clone();
        request.sources.push(SourceFile { path: path.to_owned(), language, explicit_language });
    }

    /// Handles an option that selects the stage or adds an output, and returns whether it was one.
    fn stage_or_output(&mut self, text: &str, arg: &OsStr) -> bool {
        let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|start| text.starts_with(start));
        let stage = match text {
            "-E" | "-M" | "-MM" | "--version" | "--help" => Stage::Preprocess,
            _ if has_prefix(&["-dump", "-print-", "--print-"]) => Stage::Preprocess,
            "-c" | "-S" | "-fsyntax-only" | "--precompile" => Stage::Compile,
            _ if has_prefix(&["-M", "-Wp,-M", "-save-temps"]) => self.request.stage,
            _ => return false,
        };
        self.request.stage = self.request.stage.min(stage);
        self.request.output_options.push(arg.to_owned());
        true
    }

    /// Handles an option that is not passed to clang, and returns whether it was one.
    fn consumed(&mut self, text: &str) -> bool {
        let request = &mut self.request;
        match text {
            "-###" => request.dry_run = true,
            "-shared" | "--shared" => request.stage = request.stage.min(Stage::SharedLibrary),
            "-pthread" | "-pthreads" | "-mt" => request.asks_for_threads = true,
            "-fno-openmp" => request.openmp = false,
            _ if text == "-fopenmp" || text.starts_with("-fopenmp=") => {
                (request.openmp, request.asks_for_threads) = (true, true);
            }
            "-fcommon" | "-fno-common" => request.common_symbols = text == "-fcommon",
            "-fsemantic-interposition" => request.interposition = true,
            "-fno-semantic-interposition" => request.interposition = false,
            "-rdynamic" => request.elf_options.push("--export-dynamic".into()),
            "-s" => request.elf_options.push("--strip-all".into()),
            "-mnull-checks" => request.omits_null_checks = false,
            "-mno-null-checks" => request.omits_null_checks = true,
            _ if Abi::from_option(text).is_some() => {}
            "-static" => request.is_static = true,
            _ if foreign::is_for_profiles(text) => request.profile_options.push(text.to_owned()),
            _ if text.starts_with("-fno-")
                && foreign::is_for_profiles(&text.replacen("no-", "", 1)) =>
            {
                let positive = text.replacen("no-", "", 1);
                request.profile_options.retain(|option| !option.starts_with(&positive));
            }
            _ => return foreign::is_ignored(text),
        }
        true
    }

    /// Records what an option for clang means to the driver.
    fn record(&mut self, text: &str) {
        let request = &mut self.request;
        match text {
            "-fPIC" | "-fpic" => request.position_independent = true,
            "-fno-PIC" | "-fno-pic" => request.position_independent = false,
            "-fexceptions" | "-fno-exceptions" => request.exceptions = Some(text == "-fexceptions"),
            "-ansi" => request.strict_standard = true,
            _ if text.starts_with("-std=") => request.strict_standard = !text.contains("=gnu"),
            _ if text.starts_with("-O") => request.optimization = Some(text[2..].to_owned()),
            _ if text.starts_with("-g") => request.debug_info = text != "-g0",
            _ => {}
        }
    }
}

/// Replaces an option of gcc with clang's closest equivalent.
fn translate(text: &str, arg: OsString) -> OsString {
    let level = text.strip_prefix("-O").and_then(|level| level.parse::<u32>().ok());
    let is_old_format =
        ["-gstabs", "-gcoff", "-gxcoff", "-gvms"].iter().any(|f| text.starts_with(f));
    match level {
        Some(4..) => "-O3".into(),
        // The value is the number of jobs.
        _ if text.starts_with("-flto=") && text != "-flto=thin" => "-flto".into(),
        _ if is_old_format => "-g".into(),
        _ => arg,
    }
}
