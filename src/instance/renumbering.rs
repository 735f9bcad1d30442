//! Updates the function indices in a module into which a transformation inserts functions. Pure.

use wasm_encoder::NameMap;
use wasmparser::{
    ConstExpr, ElementItems, ExternalKind, Name, NameSectionReader, Operator, Payload, TableInit,
};
use wasmtime::Result;

use super::patch::ModulePatch;

/// The insertion of `count` functions before the one at `index`. No original index maps to an
/// inserted function, so the module's code cannot refer to one.
#[derive(Clone, Copy)]
pub struct Renumbering {
    pub index: u32,
    pub count: u32,
}

impl Renumbering {
    /// The new index of an existing function. An invalid index stays invalid.
    fn apply(self, function: u32) -> u32 {
        if function < self.index { function } else { function.saturating_add(self.count) }
    }

    /// Updates a section other than the code section.
    pub fn section(self, payload: Payload<'_>, patch: &mut ModulePatch<'_>) -> Result<()> {
        match payload {
            Payload::StartSection { func, range } => {
                patch.set(range.start, self.apply(func))?;
            }
            Payload::TableSection(tables) => {
                for table in tables {
                    if let TableInit::Expr(first) = table?.init {
                        self.constant(&first, patch)?;
                    }
                }
            }
            Payload::GlobalSection(globals) => {
                for global in globals {
                    self.constant(&global?.init_expr, patch)?;
                }
            }
            Payload::ExportSection(exports) => {
                for export in exports.into_iter_with_offsets() {
                    let (at, export) = export?;
                    if !matches!(export.kind, ExternalKind::Func | ExternalKind::FuncExact) {
                        continue;
                    }
                    let mut entry = patch.reader(at);
                    entry.read_unlimited_string()?;
                    entry.read_u8()?;
                    patch.set(entry.original_position(), self.apply(export.index))?;
                }
            }
            Payload::ElementSection(elements) => {
                for element in elements {
                    self.element(element?.items, patch)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Updates the instruction that starts at `at`.
    pub fn instruction(
        self,
        instruction: &Operator<'_>,
        at: usize,
        patch: &mut ModulePatch<'_>,
    ) -> Result<()> {
        if let Operator::Call { function_index }
        | Operator::ReturnCall { function_index }
        | Operator::RefFunc { function_index } = instruction
        {
            patch.set(at + 1, self.apply(*function_index))?;
        }
        Ok(())
    }

    /// Adds the names of the functions from the original index `first` on, which appear in traps.
    pub fn names(self, section: NameSectionReader<'_>, first: u32, to: &mut NameMap) -> Result<()> {
        for part in section {
            let Name::Function(functions) = part? else { continue };
            for naming in functions {
                let naming = naming?;
                if naming.index >= first {
                    to.append(self.apply(naming.index), naming.name);
                }
            }
        }
        Ok(())
    }

    fn element(self, items: ElementItems<'_>, patch: &mut ModulePatch<'_>) -> Result<()> {
        match items {
            ElementItems::Functions(functions) => {
                for function in functions.into_iter_with_offsets() {
                    let (at, function) = function?;
                    patch.set(at, self.apply(function))?;
                }
            }
            ElementItems::Expressions(_, expressions) => {
                for expression in expressions {
                    self.constant(&expression?, patch)?;
                }
            }
        }
        Ok(())
    }

    fn constant(self, expression: &ConstExpr<'_>, patch: &mut ModulePatch<'_>) -> Result<()> {
        let mut reader = expression.get_operators_reader();
        while !reader.eof() {
            let (instruction, at) = reader.read_with_offset()?;
            self.instruction(&instruction, at, patch)?;
        }
        Ok(())
    }
}
