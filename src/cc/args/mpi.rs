//! The options and queries that build systems expect of `mpicc`.

use std::ffi::OsString;
use std::path::Path;

use super::Wrapper;
use crate::process::quote;

/// The libraries of other MPI implementations. Here the host provides MPI.
const MPI_LIBRARIES: &[&str] =
    &["mpi", "mpi_abi", "pmpi", "mpich", "mpicxx", "mpi_cxx", "open-rte", "open-pal"];

pub enum MpiCommand {
    /// The answer to a query.
    Print(String),
    /// A query for the directory of `mpif.h` and the modules.
    PrintFortranIncludes,
    /// The arguments that remain for the compiler.
    Compile(Vec<OsString>),
}

pub fn parse(wrapper: Wrapper, args: Vec<OsString>, sdk: &Path) -> MpiCommand {
    let compiler = sdk.join(match wrapper {
        Wrapper { fortran: true, .. } => "faasm-fc",
        Wrapper { cxx: true, .. } => "faasm-c++",
        _ => "faasm-cc",
    });
    let (mut kept, mut show) = (Vec::new(), false);
    for arg in args {
        let text = arg.to_string_lossy();
        let Some(option) = text.strip_prefix("--").or(text.strip_prefix('-')) else {
            kept.push(arg);
            continue;
        };
        match option {
            "show" | "showme" => show = true,
            "showme:compile" | "showme:link" | "showme:libs" | "showme:libdirs"
            | "compile_info" | "compile-info" | "link_info" | "link-info" => {
                return MpiCommand::Print(String::new());
            }
            "showme:incdirs" if wrapper.fortran => return MpiCommand::PrintFortranIncludes,
            "showme:incdirs" => return MpiCommand::Print(format!("{}/include", sdk.display())),
            "showme:command" => return MpiCommand::Print(compiler.display().to_string()),
            "showme:version" => return MpiCommand::Print("faasm, MPI 5.0".into()),
            "openmp" | "qopenmp" => kept.push("-fopenmp".into()),
            _ if option.starts_with("fstack-protector") => {}
            _ if option.strip_prefix('l').is_some_and(|name| MPI_LIBRARIES.contains(&name)) => {}
            _ => kept.push(arg),
        }
    }
    if !show {
        return MpiCommand::Compile(kept);
    }
    let words = std::iter::once(compiler.as_os_str()).chain(kept.iter().map(|arg| &**arg));
    MpiCommand::Print(words.map(quote).collect::<Vec<_>>().join(" "))
}
