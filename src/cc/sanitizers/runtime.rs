//! Selects the objects of the sanitizers' runtimes that a program needs.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::error::{CcError, CcResult};
use crate::flags::BuildContext;
use crate::library::{LibraryVariant, SdkLibrary};
use crate::objects::symbols::ObjectSymbols;
use crate::objects::{self, SymbolResolution};
use crate::process::read_file;

const ADDRESS_PREFIX: &str = "__asan_";
const UNDEFINED_PREFIX: &str = "__ubsan_handle_";
/// The mangled names of all forms of `operator new` and `operator delete`.
const OPERATOR_PREFIXES: [&str; 4] = ["_Znw", "_Zna", "_Zdl", "_Zda"];

/// The properties of a program that decide which parts it needs.
#[derive(Debug, Clone, Copy)]
pub struct ProgramKind {
    pub threaded: bool,
    pub exceptions: bool,
    pub loads_libraries: bool,
    pub has_fortran: bool,
}

#[derive(Debug, Default)]
pub struct SanitizerRuntime {
    pub objects: Vec<PathBuf>,
    /// Whether the objects define `malloc`, in which case nothing may cache blocks in front of it.
    pub replaces_allocator: bool,
    /// The functions that the objects intercept.
    wrapped: Vec<String>,
}

impl SanitizerRuntime {
    /// Objects may be instrumented although the link has no option, and libraries that the program
    /// will load may be instrumented although its own objects are not.
    pub fn select(
        context: &BuildContext,
        objects: &SymbolResolution<'_>,
        kind: ProgramKind,
    ) -> CcResult<Self> {
        let request = &context.request;
        let address = request.sanitizes_addresses || objects.needs_prefix(ADDRESS_PREFIX);
        let has_undefined_option = request.options.iter().any(|option| {
            option.to_string_lossy().starts_with("-fsanitize=") && option != "-fsanitize=address"
        });
        let undefined = objects.needs_prefix(UNDEFINED_PREFIX)
            || kind.loads_libraries
                && has_undefined_option
                && !request.has_option(&["-fsanitize-minimal-runtime"]);
        if !address && !undefined {
            return Ok(Self::default());
        }
        if !context.toolchain.has_sanitizers() {
            return Err(CcError::SanitizerToolchain);
        }
        if address && objects.defines_any(&["malloc"]) {
            context.warn(
                "the program defines malloc, so AddressSanitizer cannot check its heap; build it \
                 with the standard allocator",
            );
        }
        let library =
            SdkLibrary::get(context, LibraryVariant::Sanitizers { threaded: kind.threaded })?;
        let mut runtime = Self { replaces_allocator: address, ..Self::default() };
        for (object, path) in library.objects() {
            let directory = object.source.parent().and_then(Path::file_name);
            let is_needed = match directory.and_then(|name| name.to_str()) {
                Some("sanitizers") => true,
                Some("undefined") => undefined,
                _ => address && needs_address_part(context, objects, kind, &object.source),
            };
            runtime.objects.extend(is_needed.then_some(path));
        }
        if !request.dry_run {
            runtime.read_symbols(objects)?;
        }
        Ok(runtime)
    }

    /// Finds the intercepted functions, and checks that no call would become a missing import.
    fn read_symbols(&mut self, objects: &SymbolResolution<'_>) -> CcResult<()> {
        let mut defined = BTreeSet::new();
        for path in &self.objects {
            let symbols = ObjectSymbols::read(&read_file(path)?);
            let definitions = symbols.map_err(objects::invalid(path.display()))?.definitions;
            defined.extend(definitions.into_iter().map(|definition| definition.name));
        }
        let prefixes = [ADDRESS_PREFIX, UNDEFINED_PREFIX, "__lsan_", "__sanitizer_"];
        let is_for_runtime = |name: &&str| prefixes.iter().any(|prefix| name.starts_with(prefix));
        let needed = objects.undefined().filter(is_for_runtime);
        if let Some(name) = needed.filter(|name| !defined.contains(*name)).min() {
            return Err(CcError::MissingSanitizerFunction(name.to_owned()));
        }
        let wrapped = defined.iter().filter_map(|name| name.strip_prefix("__wrap_"));
        self.wrapped = wrapped.map(str::to_owned).collect();
        Ok(())
    }

    /// The arguments for the linker, which must precede the SDK library.
    pub fn arguments(&self) -> Vec<OsString> {
        // The linker does not take a function from an archive for its wrapper alone.
        let wraps = self.wrapped.iter().map(|name| format!("-Wl,--undefined={name},--wrap={name}"));
        self.objects.iter().map(OsString::from).chain(wraps.map(OsString::from)).collect()
    }
}

/// Some interceptors would link what the program does not use, and so change how the node runs it.
fn needs_address_part(
    context: &BuildContext,
    objects: &SymbolResolution<'_>,
    kind: ProgramKind,
    source: &Path,
) -> bool {
    match source.file_name().and_then(|name| name.to_str()) {
        Some("fortran.c") => kind.has_fortran,
        Some("jump.c") => objects.needs_any(&["__wasm_longjmp"]),
        Some("throw.c") => kind.exceptions,
        Some("thread_exit.c") => kind.threaded,
        Some("mpi_messages.c" | "mpi_collectives.c") => {
            objects.needs_prefix("MPI_") || objects.needs_prefix("PMPI_")
        }
        Some("operators.c") => {
            let replaces_operators = objects.find(defines_operator).is_some();
            context.request.has_cxx() && !kind.loads_libraries && !replaces_operators
        }
        _ => true,
    }
}

/// The placement forms are inline functions, which any object may define.
fn defines_operator(object: &ObjectSymbols) -> bool {
    let mut definitions = object.definitions.iter().filter(|definition| !definition.is_comdat);
    definitions.any(|it| OPERATOR_PREFIXES.iter().any(|prefix| it.name.starts_with(prefix)))
}
