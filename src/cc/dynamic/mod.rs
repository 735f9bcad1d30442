//! Records what an ELF linker would write into the dynamic section, and wasm-ld does not: sonames,
//! run paths and the visibility of symbols. The SDK's loader reads it, and
//! `sdk/c/src/posix/libraries.h` defines the formats.
//!
//! | file | responsibility |
//! |---|---|
//! | `options`, `version_script` | The ELF linker options that matter at run time |
//! | `symbols` | The user's symbols, and renaming symbols |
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

use std::path::Path;

use anyhow::{Context, Result};

pub use library::describe_library;
pub use program::program_glue;

fn read_file(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).with_context(|| format!("failed to read {}", path.display()))
}

fn write_file(path: &Path, contents: &[u8]) -> Result<()> {
    std::fs::write(path, contents).with_context(|| format!("failed to write {}", path.display()))
}
