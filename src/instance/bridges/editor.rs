//! Replaces function bodies and appends items to a module. Existing items keep their indices.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;

use wasm_encoder::{
    CodeSection, ConstExpr, Encode, ExportKind, Function, GlobalType, Module, NameMap, NameSection,
    RawSection, SectionId, ValType,
};
use wasmparser::{Parser, Payload};
use wasmtime::Result;

use super::outline::ModuleOutline;
use crate::appending::{AppendedItems, SectionAppender};
use crate::patch::ModulePatch;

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
        let index = next_index(self.outline.types.len(), &self.types)?;
        self.types.add_function_type(params, results);
        Ok(index)
    }

    pub fn add_function(&mut self, name: String, ty: u32, body: Function) -> Result<u32> {
        let index = next_index(self.outline.functions.len(), &self.functions)?;
        ty.encode(self.functions.add());
        self.new_bodies.push(body);
        self.rename(index, name);
        Ok(index)
    }

    /// Adds a mutable `i32` that is initially zero.
    pub fn add_exported_global(&mut self, name: &str) -> Result<u32> {
        let index = next_index(self.outline.globals, &self.globals)?;
        let bytes = self.globals.add();
        GlobalType { val_type: ValType::I32, mutable: true, shared: false }.encode(bytes);
        ConstExpr::i32_const(0).encode(bytes);
        self.add_export(name, ExportKind::Global, index);
        Ok(index)
    }

    pub fn add_export(&mut self, name: &str, kind: ExportKind, index: u32) {
        let bytes = self.exports.add();
        name.encode(bytes);
        kind.encode(bytes);
        index.encode(bytes);
    }

    pub fn replace_body(&mut self, function: u32, body: Vec<u8>) {
        self.replaced_bodies.insert(function, body);
    }

    pub fn rename(&mut self, function: u32, name: String) {
        self.names.insert(function, name);
    }

    pub fn finish(mut self) -> Result<Vec<u8>> {
        let mut module = Module::new();
        let mut appender = SectionAppender::new(vec![
            (SectionId::Type, take(&mut self.types)),
            (SectionId::Function, take(&mut self.functions)),
            (SectionId::Global, take(&mut self.globals)),
            (SectionId::Export, take(&mut self.exports)),
        ]);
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
            appender.add_missing_sections(id, &mut module);
            appender.extend_section(id, range, &mut patch, |_| Ok(()))?;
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

fn next_index(existing: usize, added: &AppendedItems) -> Result<u32> {
    Ok(u32::try_from(existing + added.count() as usize)?)
}
