//! Replaces function bodies and appends items to a module. Existing items keep their indices.

use std::collections::{BTreeMap, HashMap};

use wasm_encoder::{
    CodeSection, ConstExpr, Encode, ExportKind, Function, GlobalType, Module, NameMap, NameSection,
    RawSection, SectionId, ValType,
};
use wasmparser::{Parser, Payload};
use wasmtime::Result;

use super::outline::ModuleOutline;
use crate::instance::patch::ModulePatch;

/// The tag of a function type in the binary format.
const FUNCTION_TYPE: u8 = 0x60;

/// Encoded items for the end of a section.
#[derive(Default)]
struct AppendedItems {
    count: u32,
    bytes: Vec<u8>,
}

impl AppendedItems {
    /// Returns the new item's index, given the number of existing items, and the buffer for it.
    fn add(&mut self, existing: usize) -> Result<(u32, &mut Vec<u8>)> {
        let index = u32::try_from(existing + self.count as usize)?;
        self.count += 1;
        Ok((index, &mut self.bytes))
    }
}

pub struct ModuleEditor<'a> {
    outline: &'a ModuleOutline<'a>,
    types: AppendedItems,
    functions: AppendedItems,
    globals: AppendedItems,
    exports: AppendedItems,
    new_bodies: Vec<Function>,
    replaced_bodies: HashMap<u32, Vec<u8>>,
    names: BTreeMap<u32, String>,
}

impl<'a> ModuleEditor<'a> {
    pub fn new(outline: &'a ModuleOutline<'a>) -> Self {
        Self {
            outline,
            types: AppendedItems::default(),
            functions: AppendedItems::default(),
            globals: AppendedItems::default(),
            exports: AppendedItems::default(),
            new_bodies: Vec::new(),
            replaced_bodies: HashMap::new(),
            names: BTreeMap::new(),
        }
    }

    pub fn add_type(&mut self, params: &[ValType], results: &[ValType]) -> Result<u32> {
        let (index, bytes) = self.types.add(self.outline.types.len())?;
        bytes.push(FUNCTION_TYPE);
        params.encode(bytes);
        results.encode(bytes);
        Ok(index)
    }

    pub fn add_function(&mut self, name: String, ty: u32, body: Function) -> Result<u32> {
        let (index, bytes) = self.functions.add(self.outline.functions.len())?;
        ty.encode(bytes);
        self.new_bodies.push(body);
        self.rename(index, name);
        Ok(index)
    }

    /// Adds a mutable `i32` that is initially zero.
    pub fn add_exported_global(&mut self, name: &str) -> Result<u32> {
        let (index, bytes) = self.globals.add(self.outline.globals)?;
        GlobalType { val_type: ValType::I32, mutable: true, shared: false }.encode(bytes);
        ConstExpr::i32_const(0).encode(bytes);
        let (_, bytes) = self.exports.add(0)?;
        name.encode(bytes);
        ExportKind::Global.encode(bytes);
        index.encode(bytes);
        Ok(index)
    }

    pub fn replace_body(&mut self, function: u32, body: Vec<u8>) {
        self.replaced_bodies.insert(function, body);
    }

    pub fn rename(&mut self, function: u32, name: String) {
        self.names.insert(function, name);
    }

    pub fn finish(self) -> Result<Vec<u8>> {
        let mut module = Module::new();
        let mut pending = vec![
            (SectionId::Type, &self.types),
            (SectionId::Function, &self.functions),
            (SectionId::Global, &self.globals),
            (SectionId::Export, &self.exports),
        ];
        pending.retain(|(_, items)| items.count > 0);
        for payload in Parser::new(0).parse_all(self.outline.wasm) {
            let payload = payload?;
            let Some((id, range)) = payload.as_section() else { continue };
            // Names are written last. Debug information has code offsets, which have changed.
            if let Payload::CustomSection(custom) = &payload
                && (custom.name() == "name" || custom.name().starts_with(".debug_"))
            {
                continue;
            }
            let mut patch = ModulePatch::new(self.outline.wasm, range.clone());
            // Sections are ordered by id, except that tags precede globals.
            let position = if id == SectionId::Tag as u8 { SectionId::Memory as u8 } else { id };
            for (section, items) in pending.extract_if(.., |it| it.0 as u8 <= position) {
                if section as u8 == id {
                    patch.increase(range.start, items.count)?;
                    patch.replace(range.end..range.end)?.extend(&items.bytes);
                } else {
                    let mut data = Vec::new();
                    items.count.encode(&mut data);
                    data.extend(&items.bytes);
                    module.section(&RawSection { id: section as u8, data: &data });
                }
            }
            match payload {
                Payload::CodeSectionStart { .. } => module.section(&self.code_section()),
                _ => module.section(&RawSection { id, data: &patch.finish()? }),
            };
        }
        module.section(&self.name_section());
        Ok(module.finish())
    }

    fn code_section(&self) -> CodeSection {
        let mut section = CodeSection::new();
        for (function, body) in (self.outline.imported_functions..).zip(&self.outline.bodies) {
            section.raw(self.replaced_bodies.get(&function).map_or(body.as_bytes(), Vec::as_slice));
        }
        for body in &self.new_bodies {
            section.function(body);
        }
        section
    }

    fn name_section(&self) -> NameSection {
        let mut all = self.outline.names.clone();
        all.extend(self.names.iter().map(|(function, name)| (*function, name.as_str())));
        let mut names = NameMap::new();
        for (function, name) in all {
            names.append(function, name);
        }
        let mut section = NameSection::new();
        section.functions(&names);
        section
    }
}
