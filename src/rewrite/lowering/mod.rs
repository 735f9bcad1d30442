//! Lowers a linked wasm64 module to an ordinary wasm32 module.
//!
//! The compiler driver compiles for wasm64 to give C a 64-bit `long`. The engine would check every
//! access to a 64-bit memory explicitly, and the host's interface has 32 bits. After this pass,
//! pointers still have 64 bits in variables and in memory, but only their lower half is used as an
//! address. Binaryen's `Memory64Lowering` does the same. Unlike that, this pass never truncates a
//! length: one that does not fit becomes the largest 32-bit number, which no operation accepts.
//!
//! A node validates the result like any other module, so the sandbox does not depend on this pass.
//!
//! | file | responsibility |
//! |---|---|
//! | `code` | the instructions that take or return addresses |
//! | `adapters` | functions that convert the arguments of imports and exports |
//! | `declarations` | the types of the memory, the table, the globals and the imports |

mod adapters;
mod code;
mod declarations;
#[cfg(test)]
mod tests;

use std::collections::HashSet;

use wasmparser::{ExternalKind, Operator, TypeRef, ValType};

use self::adapters::Adapters;
use self::code::CodeLowering;
use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::exports::{LP64_SECTION, STACK_LOW, STACK_POINTER, STACK_SIZE};
use crate::index::ModuleIndex;
use crate::lines;
use crate::validation::validate;

/// Returns the wasm32 form of a program or a shared library that wasm-ld has linked for wasm64. Its
/// DWARF becomes a line table.
pub fn lower(wasm: &[u8]) -> Result<Vec<u8>> {
    validate(wasm)?;
    let translated = lines::translate_dwarf(&ModuleIndex::parse(wasm)?)?;
    let module = ModuleIndex::parse(translated.as_deref().unwrap_or(wasm))?;
    let globals = NarrowGlobals::of(&module)?;
    let mut editor = ModuleEditor::new(&module);
    let adapters = Adapters::add(&module, &mut editor);
    let lowering = CodeLowering { module: &module, globals: &globals, adapters: &adapters };
    for (function, body) in module.defined_functions() {
        editor.replace_body(function, lowering.lower(function, body)?);
    }
    let lowered = declarations::lower(&editor.finish()?, &globals, &adapters)?;
    validate(&lowered)?;
    Ok(lowered)
}

/// Whether a module is the result of [`lower`].
pub fn is_lowered(wasm: &[u8]) -> Result<bool> {
    Ok(ModuleIndex::parse(wasm)?.custom_section(LP64_SECTION).is_some())
}

/// Whether a valid module is the result of [`lower`], and imports a function of MPI.
pub fn is_lowered_mpi_program(wasm: &[u8]) -> bool {
    let is_mpi = |name: &str| name.starts_with("MPI_") || name.starts_with("PMPI_");
    ModuleIndex::parse(wasm).is_ok_and(|module| {
        module.custom_section(LP64_SECTION).is_some()
            && module.imports.iter().any(|import| is_mpi(import.name))
    })
}

/// The 64-bit globals that become 32-bit ones: the addresses that the host reads or provides.
struct NarrowGlobals {
    indices: HashSet<u32>,
    stack_pointer: Option<u32>,
}

impl NarrowGlobals {
    fn of(module: &ModuleIndex<'_>) -> Result<Self> {
        let export = |name| module.export(name, ExternalKind::Global);
        let stack = [STACK_POINTER, STACK_LOW, STACK_SIZE].map(export);
        let mut globals = Self { indices: HashSet::new(), stack_pointer: export(STACK_POINTER) };
        let imports = module.imports.iter().filter_map(|import| match import.ty {
            TypeRef::Global(ty) => Some((import.name, ty)),
            _ => None,
        });
        for (index, (name, ty)) in (0..).zip(imports) {
            globals.indices.extend((ty.content_type == ValType::I64).then_some(index));
            if name == STACK_POINTER {
                globals.stack_pointer = Some(index);
            }
        }
        for (index, (_, global)) in (module.imported_globals..).zip(&module.globals) {
            let first = global.init_expr.get_operators_reader().read()?;
            let is_address = !global.ty.mutable
                || stack.contains(&Some(index))
                || matches!(first, Operator::GlobalGet { .. });
            if is_address && global.ty.content_type == ValType::I64 {
                globals.indices.insert(index);
            }
        }
        Ok(globals)
    }

    fn contains(&self, index: u32) -> bool {
        self.indices.contains(&index)
    }
}
