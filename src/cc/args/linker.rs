//! Parses the options that `-Wl,` and `-Xlinker` pass to the linker.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;

use super::foreign::matches;
use super::{LinkArg, Request};

/// Options of ELF linkers that wasm-ld lacks, and whose value is the next argument.
const ELF_WITH_VALUE: &str = "\
    -rpath --rpath -R -rpath-link --rpath-link -soname --soname -h -dynamic-linker \
    --dynamic-linker -version-script --version-script --dynamic-list -plugin --exclude-libs \
    --export-dynamic-symbol";

/// The other options of ELF linkers that wasm-ld lacks. Stripping is among them, because the node
/// needs the names of functions.
const ELF: &str = "\
    -R* -z* --as-needed --no-as-needed --enable-new-dtags --disable-new-dtags --hash-style=* \
    --start-group --end-group -( -) -Bsymbolic* --sort-common --export-dynamic \
    -export-dynamic -E --no-undefined --warn-common -x --relax --copy-dt-needed-entries \
    --add-needed --no-copy-dt-needed-entries --no-relax -plugin-opt=* --eh-frame-hdr \
    --compress-debug-sections=* --no-keep-memory --reduce-memory-overheads --stats -s --strip-all \
    -S --strip-debug --icf=* --warn-once --warn-shared-textrel --gdb-index \
    -headerpad_max_install_names --allow-shlib-undefined --no-allow-shlib-undefined \
    --undefined-version --no-undefined-version --default-symver";

/// Options of wasm-ld whose value is the next argument.
const WITH_VALUE: &str = "\
    -u --undefined -e --entry --export --export-if-defined -Map --Map --wrap -wrap -y -m -mllvm \
    -O --trace-symbol";

/// The runtime libraries of Fortran compilers, and the Fortran bindings of MPI implementations.
const FORTRAN_LIBRARIES: &str =
    "gfortran FortranRuntime FortranDecimal mpifort mpichfort mpi_mpifh mpi_usempi*";

const STACK_ALIGNMENT: u32 = 16;
const MAX_UNUSED_STACK: u32 = 64 << 10;

/// The option whose value is expected next. It may come in a later `-Wl,` argument.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum PendingValue {
    #[default]
    None,
    Elf,
    Keyword,
    Library,
    LibraryDirectory,
    Linker,
}

/// Adds one argument of the linker to the request, and returns the value that must follow it.
pub fn parse(request: &mut Request, pending: PendingValue, arg: &OsStr) -> PendingValue {
    let text = arg.to_string_lossy();
    let is_in = |list: &str, text: &str| list.split(' ').any(|pattern| matches(pattern, text));
    let value = || OsStr::from_bytes(&arg.as_bytes()[2..]);
    let linker = |arg: &OsStr| LinkArg::Linker(arg.to_owned());
    match (pending, &*text) {
        (PendingValue::Elf, _) => request.elf_options.push(text.into_owned()),
        (PendingValue::Keyword, _) if text.starts_with("stack-size=") => {
            request.link_args.extend([linker("-z".as_ref()), stack_size(&text)]);
        }
        (PendingValue::Keyword, _) => request.elf_options.extend(["-z".into(), text.into_owned()]),
        (PendingValue::Library, _) => add_library(request, arg),
        (PendingValue::LibraryDirectory, _) => request.library_directories.push(arg.into()),
        (PendingValue::Linker, _) => request.link_args.push(linker(arg)),
        (_, "-Bstatic" | "-Bdynamic") => {
            request.link_args.push(LinkArg::PreferStatic(text == "-Bstatic"))
        }
        (_, "-z") => return PendingValue::Keyword,
        (_, "-l") => return PendingValue::Library,
        (_, "-L") => return PendingValue::LibraryDirectory,
        (_, "--no-stack-first") => {
            // Data would lie at the addresses that count as null.
            request.omits_null_checks = true;
            request.link_args.push(linker(arg));
        }
        _ if text.starts_with("-zstack-size=") => request.link_args.push(stack_size(&text)),
        _ if is_in(ELF_WITH_VALUE, &text) => {
            request.elf_options.push(text.into_owned());
            return PendingValue::Elf;
        }
        _ if is_in(ELF, &text)
            || text.split_once('=').is_some_and(|(name, _)| is_in(ELF_WITH_VALUE, name)) =>
        {
            request.elf_options.push(text.into_owned());
        }
        _ if is_in(WITH_VALUE, &text) => {
            request.link_args.push(linker(arg));
            return PendingValue::Linker;
        }
        _ if text.starts_with("-u") && !text[1..].contains(['-', '=']) => {
            request.link_args.extend([linker("-u".as_ref()), linker(value())])
        }
        _ if text.starts_with("-l") => add_library(request, value()),
        _ if text.starts_with("-L") => request.library_directories.push(value().into()),
        _ if text.starts_with('-') || text.is_empty() => request.link_args.push(linker(arg)),
        _ => request.link_args.push(LinkArg::File(arg.into())),
    }
    PendingValue::None
}

/// Enlarges a requested stack by what the null checks leave unused: an eighth of the result, up to
/// 64 KiB. An invalid size is left for the linker to report.
fn stack_size(option: &str) -> LinkArg {
    let padded = option.split_once('=').and_then(|(name, value)| {
        let size = match value.strip_prefix("0x") {
            Some(digits) => u32::from_str_radix(digits, 16).ok()?,
            None => value.parse().ok()?,
        };
        let padding = size.div_ceil(7).next_multiple_of(STACK_ALIGNMENT).min(MAX_UNUSED_STACK);
        Some(format!("{name}={}", size.checked_add(padding)?))
    });
    LinkArg::Linker(padded.as_deref().unwrap_or(option).into())
}

/// Adds the library that `-l` names.
pub fn add_library(request: &mut Request, name: &OsStr) {
    let mut name = OsString::from(name);
    match name.to_str() {
        // These are part of the SDK or the toolchain.
        Some("atomic" | "gcc" | "gcc_s" | "stdc++fs" | "dl" | "quadmath") => return,
        Some("asan" | "ubsan") => return,
        Some("gomp" | "omp" | "iomp5") => {
            request.asks_for_threads = true;
            return;
        }
        Some(name) if FORTRAN_LIBRARIES.split(' ').any(|pattern| matches(pattern, name)) => {
            request.names_fortran_library = true;
            return;
        }
        Some("gcov") => {
            request.profile_options.push("-fprofile-arcs".into());
            return;
        }
        Some("pthread") => request.names_thread_library = true,
        Some("stdc++" | "c++") => {
            request.names_cxx_library = true;
            name = "c++".into();
        }
        _ => {}
    }
    request.link_args.push(LinkArg::Library(name));
}
