//! The source lines of a module's code.
//!
//! DWARF refers to offsets in the code, which every pass changes, and it is too slow to search while
//! a guest waits. It is therefore translated once into a [table](LineTable), which is kept in a custom section.
//! The editor updates that section in every pass, and the host stores the last one with the
//! compiled code. The design follows Go's `pclntab`: a sorted list of offsets, and a tree of inlined
//! calls.
//!
//! | file | responsibility |
//! |---|---|
//! | `dwarf` | reading line programs and inlined calls |
//! | `builder` | merging them into a table |

mod builder;
mod dwarf;
#[cfg(test)]
mod tests;

use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::index::ModuleIndex;
use crate::line_table::{LineRow, LineTable};

/// Replaces the module's DWARF with a table. Returns `None` if it has no DWARF.
pub(crate) fn translate_dwarf(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    if module.custom_section(".debug_line").is_none() {
        return Ok(None);
    }
    let table = dwarf::read(module).finish();
    let mut editor = ModuleEditor::new(module);
    editor.strip_debug_information();
    editor.set_line_table(LineTable::parse(&table));
    editor.finish().map(Some)
}

/// Returns a module's table in the form for [`LineTable::parse`], with offsets from the start of the
/// module. It is empty if the module has none.
pub fn extract(wasm: &[u8]) -> Result<Vec<u8>> {
    let module = ModuleIndex::parse(wasm)?;
    let Some(table) = module.line_table() else { return Ok(Vec::new()) };
    let code_start = u32::try_from(module.code_start)?;
    let in_module = |row: LineRow| LineRow { offset: row.offset.saturating_add(code_start), ..row };
    Ok(table.with_rows(&table.rows().map(in_module).collect::<Vec<_>>()))
}
