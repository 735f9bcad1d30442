//! Recognizes a compiled program without MPI. Some build systems omit it silently when they
//! cross-compile, and the ranks would then all do the whole work. Pure.

use faasm_wire::function::module::imported_functions;

const MPI_PREFIXES: [&str; 2] = ["MPI_", "PMPI_"];
/// A program with this import can load shared libraries, which have their own imports.
const LOAD_LIBRARY: &str = "library_load";

/// Returns a warning for running `module` with several ranks, unless it imports an MPI function.
/// An invalid module gets none, because its upload fails.
pub fn warning(name: &str, module: &[u8]) -> Option<String> {
    let imports: Vec<_> = imported_functions(module).ok()?.into_iter().map(|it| it.1).collect();
    if imports.iter().any(|import| MPI_PREFIXES.iter().any(|prefix| import.starts_with(prefix))) {
        return None;
    }
    let exception =
        if imports.contains(&LOAD_LIBRARY) { " unless a shared library uses MPI" } else { "" };
    Some(format!(
        "{name} calls no MPI function, so its ranks are independent copies{exception}; if it \
         should use MPI, enable that in its build, such as with -DBUILD_MPI=ON"
    ))
}
