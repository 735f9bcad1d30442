//! Updates the indices in a module into which a transformation inserts functions or memories. Pure.

use wasm_encoder::{Encode, NameMap};
use wasmparser::{
    ConstExpr, DataKind, ElementItems, ExternalKind, MemArg, Name, NameSectionReader, Operator,
    Payload, TableInit,
};
use wasmtime::Result;

use super::patch::ModulePatch;

/// The lowest opcode that is a prefix, which a LEB128 number follows.
const FIRST_PREFIX: u8 = 0xfb;
/// Set in the alignment field of a memory access if a memory index follows it.
const HAS_MEMORY_INDEX: u32 = 1 << 6;
/// The kind of an active data segment that has a memory index.
const ACTIVE_WITH_INDEX: u32 = 2;

/// The insertion of `count` items before the item at `index`.
#[derive(Clone, Copy, Default)]
pub struct Insertion {
    pub index: u32,
    pub count: u32,
}

impl Insertion {
    /// The new index of an existing item. An invalid index stays invalid.
    pub fn apply(self, index: u32) -> u32 {
        if index < self.index { index } else { index.saturating_add(self.count) }
    }
}

/// No index of the original module maps to an inserted item, so its code cannot refer to one.
#[derive(Clone, Copy)]
pub struct Renumbering {
    pub functions: Insertion,
    pub memories: Insertion,
}

impl Renumbering {
    /// Updates a section other than the code section.
    pub fn section(self, payload: Payload<'_>, patch: &mut ModulePatch<'_>) -> Result<()> {
        match payload {
            Payload::StartSection { func, range } => {
                patch.set(range.start, self.functions.apply(func))?;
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
                    let insertion = match export.kind {
                        ExternalKind::Func | ExternalKind::FuncExact => self.functions,
                        ExternalKind::Memory => self.memories,
                        _ => continue,
                    };
                    let mut entry = patch.reader(at);
                    entry.read_unlimited_string()?;
                    entry.read_u8()?;
                    patch.set(entry.original_position(), insertion.apply(export.index))?;
                }
            }
            Payload::ElementSection(elements) => {
                for element in elements {
                    self.element(element?.items, patch)?;
                }
            }
            Payload::DataSection(segments) => {
                for segment in segments {
                    let segment = segment?;
                    let DataKind::Active { memory_index, offset_expr } = segment.kind else {
                        continue;
                    };
                    let end = offset_expr.get_binary_reader().original_position();
                    let header = patch.replace(segment.range.start..end)?;
                    ACTIVE_WITH_INDEX.encode(header);
                    self.memories.apply(memory_index).encode(header);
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
        let (insertion, skipped, count) = match instruction {
            Operator::Call { .. } | Operator::ReturnCall { .. } | Operator::RefFunc { .. } => {
                (self.functions, 0, 1)
            }
            Operator::MemorySize { .. }
            | Operator::MemoryGrow { .. }
            | Operator::MemoryFill { .. }
            | Operator::MemoryDiscard { .. } => (self.memories, 0, 1),
            Operator::MemoryCopy { .. } => (self.memories, 0, 2),
            Operator::MemoryInit { .. } => (self.memories, 1, 1),
            _ => return memarg(instruction).map_or(Ok(()), |it| self.access(it, at, patch)),
        };
        let mut reader = patch.reader(operands(at, patch)?);
        for operand in 0..skipped + count {
            let (position, index) = (reader.original_position(), reader.read_var_u32()?);
            if operand >= skipped {
                patch.set(position, insertion.apply(index))?;
            }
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
                    to.append(self.functions.apply(naming.index), naming.name);
                }
            }
        }
        Ok(())
    }

    fn access(self, memarg: MemArg, at: usize, patch: &mut ModulePatch<'_>) -> Result<()> {
        let memory = self.memories.apply(memarg.memory);
        if memory == memarg.memory {
            return Ok(());
        }
        let start = operands(at, patch)?;
        let mut reader = patch.reader(start);
        let flags = reader.read_var_u32()?;
        if flags & HAS_MEMORY_INDEX != 0 {
            reader.read_var_u32()?;
        }
        let bytes = patch.replace(start..reader.original_position())?;
        (flags | HAS_MEMORY_INDEX).encode(bytes);
        memory.encode(bytes);
        Ok(())
    }

    fn element(self, items: ElementItems<'_>, patch: &mut ModulePatch<'_>) -> Result<()> {
        match items {
            ElementItems::Functions(functions) => {
                for function in functions.into_iter_with_offsets() {
                    let (at, function) = function?;
                    patch.set(at, self.functions.apply(function))?;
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

/// The offset of the first immediate operand of the instruction that starts at `at`.
fn operands(at: usize, patch: &ModulePatch<'_>) -> Result<usize> {
    let mut reader = patch.reader(at);
    if reader.read_u8()? >= FIRST_PREFIX {
        reader.read_var_u32()?;
    }
    Ok(reader.original_position())
}

/// The memory operand of a load, a store or an atomic instruction. It is always the first operand.
#[allow(unused_variables)]
fn memarg(instruction: &Operator<'_>) -> Option<MemArg> {
    macro_rules! operand {
        (memarg $value:ident $($rest:tt)*) => {
            Some(*$value)
        };
        ($($other:tt)*) => {
            None
        };
    }
    macro_rules! match_all {
        ($(@$proposal:ident $name:ident $({ $($field:ident: $ty:ty),* })?
            => $visit:ident ($($arity:tt)*))*
        ) => {
            match instruction {
                $(Operator::$name $({ $($field),* })? => operand!($($($field $field)*)?),)*
                _ => unreachable!("the macro lists every instruction"),
            }
        };
    }
    wasmparser::for_each_operator!(match_all)
}

#[cfg(test)]
mod tests {
    /// An instruction that refers to a memory or function in a new way would reach inserted items.
    #[test]
    fn all_instructions_with_a_memory_or_function_index_are_known() {
        let mut found = Vec::new();
        macro_rules! collect {
            ($(@$proposal:ident $name:ident $({ $($field:ident: $ty:ty),* })?
                => $visit:ident ($($arity:tt)*))*
            ) => { $(found.push((stringify!($name), stringify!($($($field)*)?)));)* };
        }
        wasmparser::for_each_operator!(collect);
        found.retain(|(_, fields)| {
            (fields.contains("mem") || fields.contains("func")) && !fields.starts_with("memarg")
        });
        found.sort_unstable();
        let expected = [
            ("Call", "function_index"),
            ("MemoryCopy", "dst_mem src_mem"),
            ("MemoryDiscard", "mem"),
            ("MemoryFill", "mem"),
            ("MemoryGrow", "mem"),
            ("MemoryInit", "data_index mem"),
            ("MemorySize", "mem"),
            ("RefFunc", "function_index"),
            ("ReturnCall", "function_index"),
        ];
        assert_eq!(found, expected);
    }
}
