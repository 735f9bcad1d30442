//! Records what an ELF linker would write into the dynamic section, and wasm-ld does not: sonames,
//! run paths and the visibility of symbols. The SDK's loader reads it, and
//! `sdk/c/src/posix/libraries.h` defines the formats.
//!
//! | file | responsibility |
//! |---|---|
//! | `options`, `version_script` | The ELF linker options that matter at run time |
//! | `symbols` | The symbol tables of objects and archives |
//! | `description` | The entries that programs and libraries have in common |
//! | `library` | Describing a shared library, and reading its exports |
//! | `program` | Choosing a program's exported symbols, stubs and copies |
//! | `assembly` | Writing those as assembly |

mod assembly;
mod description;
mod library;
mod options;
mod program;
mod symbols;
mod version_script;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

pub use library::{describe_library, is_shared_library};
pub use program::program_glue;

/// The inputs of one link.
pub struct LinkInputs<'a> {
    /// The options of ELF linkers that wasm-ld lacks, with their values.
    pub options: &'a [String],
    /// The user's objects and archives.
    pub objects: &'a [PathBuf],
    pub libraries: &'a [SharedLibrary],
}

/// A shared library on the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedLibrary {
    pub path: PathBuf,
    /// Whether it was named by its path rather than with `-l`.
    pub by_path: bool,
}

fn read_file(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))
}

fn write_file(path: &Path, contents: &[u8]) -> Result<()> {
    std::fs::write(path, contents).with_context(|| format!("failed to write {}", path.display()))
}
