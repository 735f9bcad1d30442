//! Recognizes a module from the toolchain of the Faasm research system that cannot run here. Pure.
//!
//! Such a module expects parts of the C library from the host. Its MPI imports have the usual names,
//! but its handles are pointers.

use faasm_wire::function::module::imported_functions;

const HOST_LIBRARY_PREFIXES: [&str; 4] = ["__kmpc_", "omp_", "pthread_", "MPI_"];
const HOST_LIBRARY_NAMES: [&str; 12] = [
    "__sbrk",
    "sbrk",
    "brk",
    "mmap",
    "munmap",
    "dlopen",
    "dlsym",
    "dlerror",
    "dlclose",
    "socket",
    "connect",
    "gethostbyname",
];

/// Returns the warning for such a module.
pub fn warning(module: &[u8]) -> Option<String> {
    let imports = imported_functions(module).ok()?;
    // Every program of the SDK has such an import.
    if imports.iter().any(|(from, _)| *from == "faasm") {
        return None;
    }
    let is_library = |name: &str| {
        HOST_LIBRARY_NAMES.contains(&name)
            || HOST_LIBRARY_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
    };
    let (_, name) = imports.iter().find(|(from, name)| *from == "env" && is_library(name))?;
    let compilers = match imports.iter().any(|(_, name)| name.starts_with("MPI_")) {
        true => "`faasm mpicc` or `faasm mpic++`",
        false => "`faasm cc` or `faasm c++`",
    };
    // The name is the uploader's own, but may have any length.
    Some(format!(
        "the module expects `{name:.60}` from the host, as those from Faasm's own toolchain do, and \
         their calls fail here; rebuild it from its sources with {compilers}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning_for(imports: &[(&str, &str)]) -> Option<String> {
        let imports =
            imports.iter().map(|(from, name)| format!("(import {from:?} {name:?} (func))"));
        warning(&wat::parse_str(format!("(module {})", String::from_iter(imports))).unwrap())
    }

    #[test]
    fn a_module_that_expects_a_library_from_the_host_gets_a_remedy() {
        let text = warning_for(&[("env", "__faasm_read_input"), ("env", "__sbrk")]).unwrap();
        assert!(text.contains("`__sbrk`") && text.contains("`faasm cc`"), "{text}");
        let text = warning_for(&[("env", "mmap"), ("env", "MPI_Init")]).unwrap();
        assert!(text.contains("`faasm mpicc`"), "{text}");
    }

    #[test]
    fn modules_that_work_get_no_warning() {
        assert_eq!(warning_for(&[("env", "__faasm_read_input")]), None);
        assert_eq!(warning_for(&[("env", "MPI_Init"), ("faasm", "heap_claimed")]), None);
    }
}
