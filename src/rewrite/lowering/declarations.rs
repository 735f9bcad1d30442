//! Lowers the sections outside the code.

use std::convert::Infallible;

use wasm_encoder::reencode::{Error, Reencode, RoundtripReencoder, utils};
use wasm_encoder::{
    ConstExpr, CustomSection, DataSection, ElementSection, EntityType, ExportSection,
    GlobalSection, ImportSection, Instruction, MemorySection, Module, RawSection, TableSection,
    ValType,
};
use wasmparser::{
    ExportSectionReader, GlobalSectionReader, ImportSectionReader, Operator, Payload,
};

use super::NarrowGlobals;
use super::adapters::Adapters;
use crate::error::{Result, RewriteError};
use crate::exports::LP64_SECTION;
use crate::index::{ModuleIndex, payloads};

/// The pages of a 32-bit memory.
const MAX_PAGES: u64 = 1 << 16;
const PAGES_PER_MIB: u64 = 16;

struct Declarations<'a> {
    globals: &'a NarrowGlobals,
    adapters: &'a Adapters,
    /// The number of globals so far, which is the index of the next one.
    global_count: u32,
}

/// Takes a module whose code has been lowered. That section is copied, so the line table stays valid.
pub fn lower(wasm: &[u8], globals: &NarrowGlobals, adapters: &Adapters) -> Result<Vec<u8>> {
    for memory in ModuleIndex::parse(wasm)?.memories {
        if memory.initial > MAX_PAGES {
            return Err(RewriteError::TooMuchStaticData(memory.initial / PAGES_PER_MIB));
        }
    }
    let mut declarations = Declarations { globals, adapters, global_count: 0 };
    let mut output = Module::new();
    for payload in payloads(wasm) {
        declarations.section(wasm, payload?, &mut output)?;
    }
    output.section(&CustomSection { name: LP64_SECTION.into(), data: [][..].into() });
    Ok(output.finish())
}

impl Declarations<'_> {
    fn section(&mut self, wasm: &[u8], payload: Payload<'_>, output: &mut Module) -> Result<()> {
        match payload {
            Payload::ImportSection(imports) => output.section(&self.imports(imports)?),
            Payload::GlobalSection(globals) => output.section(&self.globals(globals)?),
            Payload::ExportSection(exports) => output.section(&self.exports(exports)?),
            Payload::TableSection(tables) => {
                let mut section = TableSection::new();
                self.parse_table_section(&mut section, tables)?;
                output.section(&section)
            }
            Payload::MemorySection(memories) => {
                let mut section = MemorySection::new();
                self.parse_memory_section(&mut section, memories)?;
                output.section(&section)
            }
            Payload::ElementSection(elements) => {
                let mut section = ElementSection::new();
                self.parse_element_section(&mut section, elements)?;
                output.section(&section)
            }
            Payload::DataSection(segments) => {
                let mut section = DataSection::new();
                self.parse_data_section(&mut section, segments)?;
                output.section(&section)
            }
            // It would claim that the module needs a 64-bit memory.
            Payload::CustomSection(custom) if custom.name() == "target_features" => output,
            other => match other.as_section() {
                Some((id, range)) => output.section(&RawSection { id, data: &wasm[range] }),
                None => output,
            },
        };
        Ok(())
    }

    fn imports(&mut self, imports: ImportSectionReader<'_>) -> Result<ImportSection> {
        let mut section = ImportSection::new();
        let mut functions = 0..;
        for import in imports.into_imports() {
            let import = import?;
            let mut ty = self.entity_type(import.ty)?;
            let mut linked = None;
            match &mut ty {
                EntityType::Function(_) | EntityType::FunctionExact(_) => {
                    linked = functions.next().and_then(|index| self.adapters.imports.get(&index));
                }
                EntityType::Global(global) => {
                    let is_narrow = self.next_global_is_narrow();
                    global.val_type = if is_narrow { ValType::I32 } else { global.val_type };
                }
                _ => {}
            }
            match linked {
                Some(it) => {
                    section.import(it.module, &it.name, EntityType::Function(it.type_index))
                }
                None => section.import(import.module, import.name, ty),
            };
        }
        Ok(section)
    }

    fn next_global_is_narrow(&mut self) -> bool {
        self.global_count += 1;
        self.globals.contains(self.global_count - 1)
    }

    fn globals(&mut self, globals: GlobalSectionReader<'_>) -> Result<GlobalSection> {
        let mut section = GlobalSection::new();
        for global in globals {
            let global = global?;
            let mut ty = self.global_type(global.ty)?;
            if self.next_global_is_narrow() {
                ty.val_type = ValType::I32;
                section.global(ty, &self.const_expr(global.init_expr)?);
            } else {
                section.global(ty, &RoundtripReencoder.const_expr(global.init_expr)?);
            }
        }
        Ok(section)
    }

    fn exports(&mut self, exports: ExportSectionReader<'_>) -> Result<ExportSection> {
        let mut section = ExportSection::new();
        for export in exports {
            let mut export = export?;
            export.index = self.adapters.exports.get(export.name).copied().unwrap_or(export.index);
            self.parse_export(&mut section, export)?;
        }
        Ok(section)
    }
}

impl Reencode for Declarations<'_> {
    type Error = Infallible;

    fn function_index(&mut self, function: u32) -> Result<u32, Error> {
        Ok(self.adapters.callee(function))
    }

    fn memory_type(
        &mut self,
        memory: wasmparser::MemoryType,
    ) -> Result<wasm_encoder::MemoryType, Error> {
        let maximum = memory.maximum.map(|pages| pages.min(MAX_PAGES));
        Ok(utils::memory_type(self, wasmparser::MemoryType { memory64: false, maximum, ..memory }))
    }

    fn table_type(
        &mut self,
        table: wasmparser::TableType,
    ) -> Result<wasm_encoder::TableType, Error> {
        utils::table_type(self, wasmparser::TableType { table64: false, ..table })
    }

    /// Only addresses and table indices get here, and the module's limits show that they fit.
    fn const_expr(&mut self, expression: wasmparser::ConstExpr<'_>) -> Result<ConstExpr, Error> {
        let mut reader = expression.get_operators_reader();
        let mut instructions = Vec::new();
        while !reader.is_end_then_eof() {
            instructions.push(match reader.read()? {
                Operator::I64Const { value } => Instruction::I32Const(value as i32),
                Operator::I64Add => Instruction::I32Add,
                other => self.instruction(other)?,
            });
        }
        Ok(ConstExpr::extended(instructions))
    }
}
