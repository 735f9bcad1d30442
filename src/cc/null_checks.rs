//! Marks a linked module, so that the node makes its accesses through null pointers trap.

use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;

use wasm_encoder::{CustomSection, Section};

use super::error::{CcError, CcResult};

/// The section that `src/rewrite/null_checks` looks for.
const SECTION: &str = "faasm.null-checks";

pub fn mark(module: &Path) -> CcResult<()> {
    let mut section = Vec::new();
    CustomSection { name: SECTION.into(), data: [][..].into() }.append_to(&mut section);
    let file = OpenOptions::new().append(true).open(module);
    file.and_then(|mut file| file.write_all(&section)).map_err(CcError::file(module))
}
