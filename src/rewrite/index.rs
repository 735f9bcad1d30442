//! The items of a module, parsed once for all the passes that read it.

use std::collections::{BTreeMap, HashMap};

use wasmparser::{
    BinaryReader, CompositeInnerType, ConstExpr, Data, Element, ElementItems, Export, ExternalKind,
    FunctionBody, Global, Import, KnownCustom, MemoryType, Name, NameSectionReader, Operator,
    Parser, Payload, RecGroup, TableInit, TableType, TypeRef, ValType,
};

use crate::error::{Result, RewriteError};
use crate::exports::STACK_POINTER;
use crate::line_table::{self, LineTable};
use crate::signature::Signature;

/// A function index outside the code, and its offset in the module.
#[derive(Clone, Copy)]
pub struct FunctionReference {
    pub offset: usize,
    pub function: u32,
}

#[derive(Default)]
pub struct ModuleIndex<'a> {
    pub wasm: &'a [u8],
    /// The signature of each type; `None` for one that is not bridged.
    pub types: Vec<Option<Signature>>,
    parameters: Vec<Vec<ValType>>,
    /// Whether there are other types than plain function types, which C does not define.
    pub has_gc_types: bool,
    pub imports: Vec<Import<'a>>,
    /// The type index of each function. Here, and among tables and memories, imports come first.
    pub functions: Vec<u32>,
    pub imported_functions: u32,
    pub tables: Vec<TableType>,
    pub imports_table: bool,
    pub has_table_initializer: bool,
    pub memories: Vec<MemoryType>,
    pub has_tags: bool,
    pub imported_globals: u32,
    /// The globals that the module defines, with their offsets.
    pub globals: Vec<(usize, Global<'a>)>,
    pub exports: Vec<Export<'a>>,
    pub start: Option<FunctionReference>,
    pub elements: Vec<Element<'a>>,
    /// The entries of the element segments that are lists of functions.
    pub table_functions: Vec<FunctionReference>,
    /// The references in exports and constant expressions.
    pub other_references: Vec<FunctionReference>,
    pub bodies: Vec<FunctionBody<'a>>,
    /// The offset of the code section's contents, from which debug information counts.
    pub code_start: usize,
    pub data: Vec<Data<'a>>,
    /// The last section of each name.
    custom_sections: HashMap<&'a str, &'a [u8]>,
    /// Whether there is a well-formed name section.
    pub has_names: bool,
    /// The names of functions, which appear in traps.
    pub names: BTreeMap<u32, &'a str>,
}

/// The parts of a module, without parsing their contents.
pub fn payloads(wasm: &[u8]) -> impl Iterator<Item = wasmparser::Result<Payload<'_>>> {
    Parser::new(0).parse_all(wasm)
}

impl<'a> ModuleIndex<'a> {
    /// Does not validate the module, so indices may be out of range.
    pub fn parse(wasm: &'a [u8]) -> Result<Self> {
        // Every count then fits into a `u32`.
        u32::try_from(wasm.len())?;
        let mut index = Self { wasm, ..Self::default() };
        for payload in payloads(wasm) {
            index.add(payload?)?;
        }
        Ok(index)
    }

    pub fn signature(&self, type_index: u32) -> Option<&Signature> {
        self.types.get(type_index as usize)?.as_ref()
    }

    pub fn signature_of(&self, function: u32) -> Option<&Signature> {
        self.signature(*self.functions.get(function as usize)?)
    }

    pub fn parameters_of(&self, function: u32) -> Result<&[ValType]> {
        self.parameters(
            *self.functions.get(function as usize).ok_or(RewriteError::IndexOutOfRange)?,
        )
    }

    pub fn parameters(&self, type_index: u32) -> Result<&[ValType]> {
        let parameters = self.parameters.get(type_index as usize);
        parameters.map(Vec::as_slice).ok_or(RewriteError::IndexOutOfRange)
    }

    /// The imported functions, with their indices.
    pub fn function_imports(&self) -> impl Iterator<Item = (u32, &Import<'a>)> {
        let is_function = |ty| matches!(ty, TypeRef::Func(_) | TypeRef::FuncExact(_));
        (0..).zip(self.imports.iter().filter(move |it| is_function(it.ty)))
    }

    /// The functions that the module defines, with their indices.
    pub fn defined_functions(&self) -> impl Iterator<Item = (u32, &FunctionBody<'a>)> {
        (self.imported_functions..).zip(&self.bodies)
    }

    pub fn exported_functions(&self) -> HashMap<&'a str, u32> {
        let functions = self.exports.iter().filter(|it| it.kind == ExternalKind::Func);
        functions.map(|it| (it.name, it.index)).collect()
    }

    pub fn export(&self, name: &str, kind: ExternalKind) -> Option<u32> {
        self.exports.iter().find(|it| it.name == name && it.kind == kind).map(|it| it.index)
    }

    pub fn global_count(&self) -> u32 {
        self.imported_globals + self.globals.len() as u32
    }

    /// The initial value of the exported stack pointer, unless the module imports that global.
    pub fn initial_stack_pointer(&self) -> Option<u32> {
        let index = self.export(STACK_POINTER, ExternalKind::Global)?;
        let (_, global) = self.globals.get(index.checked_sub(self.imported_globals)? as usize)?;
        i32_constant(&global.init_expr).map(i32::cast_unsigned)
    }

    /// The number of a function's locals, including its parameters.
    pub fn local_count(&self, function: u32, body: &FunctionBody<'_>) -> Result<usize> {
        let mut count = self.parameters_of(function)?.len();
        for declaration in body.get_locals_reader()? {
            count += declaration?.0 as usize;
        }
        Ok(count)
    }

    pub fn custom_section(&self, name: &str) -> Option<&'a [u8]> {
        self.custom_sections.get(name).copied()
    }

    pub fn line_table(&self) -> Option<LineTable<'a>> {
        LineTable::parse(self.custom_section(line_table::SECTION)?)
    }

    pub fn has_reference_global(&self) -> bool {
        self.globals.iter().any(|(_, global)| global.ty.content_type.is_reference_type())
    }

    pub fn imports_shared_memory(&self) -> bool {
        self.imports.iter().any(|it| matches!(it.ty, TypeRef::Memory(memory) if memory.shared))
    }

    pub fn can_load_libraries(&self) -> bool {
        self.imports.iter().any(|it| (it.module, it.name) == ("faasm", "library_load"))
    }

    /// Fails if the module imports from a module that is reserved for the host.
    pub fn reject_imports_from(&self, reserved: &'static str) -> Result<()> {
        let is_used = self.imports.iter().any(|it| it.module == reserved);
        if is_used { Err(RewriteError::ReservedImport(reserved)) } else { Ok(()) }
    }

    pub fn has_instruction(&self, matches: impl Fn(&Operator<'_>) -> bool) -> Result<bool> {
        for body in &self.bodies {
            for instruction in body.get_operators_reader()? {
                if matches(&instruction?) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn add(&mut self, payload: Payload<'a>) -> Result<()> {
        match payload {
            Payload::TypeSection(groups) => {
                self.has_gc_types =
                    groups.clone().into_iter_err_on_gc_types().any(|it| it.is_err());
                for group in groups {
                    self.add_types(&group?);
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    self.add_import(import?);
                }
            }
            Payload::FunctionSection(functions) => self.functions.extend(read_all(functions)?),
            Payload::TableSection(tables) => {
                for table in read_all(tables)? {
                    self.tables.push(table.ty);
                    if let TableInit::Expr(initializer) = table.init {
                        self.has_table_initializer = true;
                        self.add_references(&initializer)?;
                    }
                }
            }
            Payload::MemorySection(memories) => self.memories.extend(read_all(memories)?),
            Payload::TagSection(_) => self.has_tags = true,
            Payload::GlobalSection(globals) => {
                for (offset, global) in read_all(globals.into_iter_with_offsets())? {
                    self.add_references(&global.init_expr)?;
                    self.globals.push((offset, global));
                }
            }
            Payload::ExportSection(exports) => {
                for (offset, export) in read_all(exports.into_iter_with_offsets())? {
                    self.add_export(offset, export)?;
                }
            }
            Payload::StartSection { func, range } => {
                self.start = Some(FunctionReference { offset: range.start, function: func });
            }
            Payload::ElementSection(elements) => {
                for element in elements {
                    self.add_element(element?)?;
                }
            }
            Payload::CodeSectionStart { range, .. } => self.code_start = range.start,
            Payload::CodeSectionEntry(body) => self.bodies.push(body),
            Payload::DataSection(segments) => self.data = read_all(segments)?,
            Payload::CustomSection(custom) => {
                self.custom_sections.insert(custom.name(), custom.data());
                if let KnownCustom::Name(names) = custom.as_known() {
                    // A malformed name section does not make a module invalid.
                    self.has_names = self.add_names(names).is_ok();
                    if !self.has_names {
                        self.names.clear();
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_types(&mut self, group: &RecGroup) {
        for ty in group.types() {
            let (signature, parameters) = match &ty.composite_type.inner {
                CompositeInnerType::Func(ty) => (Signature::of(ty), ty.params().to_vec()),
                _ => (None, Vec::new()),
            };
            self.types.push(signature);
            self.parameters.push(parameters);
        }
    }

    fn add_import(&mut self, import: Import<'a>) {
        match import.ty {
            TypeRef::Func(ty) | TypeRef::FuncExact(ty) => {
                self.functions.push(ty);
                self.imported_functions += 1;
            }
            TypeRef::Table(table) => {
                self.tables.push(table);
                self.imports_table = true;
            }
            TypeRef::Memory(memory) => self.memories.push(memory),
            TypeRef::Global(_) => self.imported_globals += 1,
            TypeRef::Tag(_) => self.has_tags = true,
        }
        self.imports.push(import);
    }

    fn add_export(&mut self, offset: usize, export: Export<'a>) -> Result<()> {
        if matches!(export.kind, ExternalKind::Func | ExternalKind::FuncExact) {
            let mut entry = BinaryReader::new(&self.wasm[offset..], offset);
            entry.read_unlimited_string()?;
            entry.read_u8()?;
            let offset = entry.original_position();
            self.other_references.push(FunctionReference { offset, function: export.index });
        }
        self.exports.push(export);
        Ok(())
    }

    fn add_element(&mut self, element: Element<'a>) -> Result<()> {
        match element.items.clone() {
            ElementItems::Functions(functions) => {
                for function in functions.into_iter_with_offsets() {
                    let (offset, function) = function?;
                    self.table_functions.push(FunctionReference { offset, function });
                }
            }
            ElementItems::Expressions(_, expressions) => {
                for expression in expressions {
                    self.add_references(&expression?)?;
                }
            }
        }
        self.elements.push(element);
        Ok(())
    }

    fn add_references(&mut self, expression: &ConstExpr<'_>) -> Result<()> {
        for instruction in expression.get_operators_reader().into_iter_with_offsets() {
            if let (Operator::RefFunc { function_index: function }, at) = instruction? {
                self.other_references.push(FunctionReference { offset: at + 1, function });
            }
        }
        Ok(())
    }

    fn add_names(&mut self, names: NameSectionReader<'a>) -> Result<()> {
        for part in names {
            let Name::Function(functions) = part? else { continue };
            for naming in functions {
                let naming = naming?;
                self.names.insert(naming.index, naming.name);
            }
        }
        Ok(())
    }
}

fn read_all<T>(items: impl IntoIterator<Item = wasmparser::Result<T>>) -> Result<Vec<T>> {
    Ok(items.into_iter().collect::<Result<_, _>>()?)
}

/// The function whose index follows the instruction's one-byte opcode.
pub fn referenced_function(instruction: &Operator<'_>) -> Option<u32> {
    match *instruction {
        Operator::Call { function_index }
        | Operator::ReturnCall { function_index }
        | Operator::RefFunc { function_index } => Some(function_index),
        _ => None,
    }
}

/// The value of an expression that is a single `i32.const`.
pub fn i32_constant(expression: &ConstExpr<'_>) -> Option<i32> {
    let mut reader = expression.get_operators_reader();
    let Ok(Operator::I32Const { value }) = reader.read() else { return None };
    reader.is_end_then_eof().then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_imports_count_as_functions() {
        let text = r#"(module (import "env" "a" (func (exact (param i32))))
            (import "env" "b" (global i32)) (import "env" "c" (func)) (func (param f32)))"#;
        let wasm = wat::parse_str(text).unwrap();
        let module = ModuleIndex::parse(&wasm).unwrap();
        assert_eq!(module.imports[0].ty, TypeRef::FuncExact(0));
        let imports: Vec<_> = module.function_imports().map(|(at, it)| (at, it.name)).collect();
        assert_eq!(imports, [(0, "a"), (1, "c")]);
        assert_eq!(module.defined_functions().next().unwrap().0, 2);
        assert_eq!(module.parameters_of(2).unwrap(), [ValType::F32]);
    }
}
