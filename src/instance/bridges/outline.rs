//! The parts of a module that bridges depend on.

use std::collections::{BTreeMap, HashMap};

use wasmparser::{
    Element, ElementItems, ElementKind, ExternalKind, FunctionBody, KnownCustom, Name,
    NameSectionReader, Operator, Parser, Payload, Result, TableType, TypeRef,
};

use super::signature::Signature;

#[derive(Default)]
pub struct ModuleOutline<'a> {
    pub wasm: &'a [u8],
    /// `None` for a type that is not bridged.
    pub types: Vec<Option<Signature>>,
    /// The number of parameters of each type.
    pub parameter_counts: Vec<usize>,
    /// The type index of each function, imports first.
    pub functions: Vec<u32>,
    pub imported_functions: u32,
    pub bodies: Vec<FunctionBody<'a>>,
    /// The number of globals, including imports.
    pub globals: usize,
    /// The type of table 0, which C's function pointers index.
    pub table: Option<TableType>,
    /// The functions that the module puts into tables.
    pub elements: Vec<u32>,
    /// The function at each index of table 0 after instantiation; `None` if that is unknown.
    pub slots: Option<BTreeMap<u32, u32>>,
    /// Whether the module is a library or can load one.
    pub shares_table: bool,
    pub exported_functions: HashMap<&'a str, u32>,
    pub names: BTreeMap<u32, &'a str>,
}

impl<'a> ModuleOutline<'a> {
    /// Does not validate the module, so indices may be out of range.
    pub fn parse(wasm: &'a [u8]) -> Result<Self> {
        let mut outline = Self { wasm, slots: Some(BTreeMap::new()), ..Self::default() };
        for payload in Parser::new(0).parse_all(wasm) {
            outline.add(payload?)?;
        }
        Ok(outline)
    }

    pub fn signature(&self, type_index: u32) -> Option<&Signature> {
        self.types.get(type_index as usize)?.as_ref()
    }

    pub fn signature_of(&self, function: u32) -> Option<&Signature> {
        self.signature(*self.functions.get(function as usize)?)
    }

    fn add(&mut self, payload: Payload<'a>) -> Result<()> {
        match payload {
            Payload::TypeSection(types) => {
                for ty in types.into_iter_err_on_gc_types() {
                    let ty = ty?;
                    self.types.push(Signature::of(&ty));
                    self.parameter_counts.push(ty.params().len());
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    self.add_import(import?);
                }
            }
            Payload::FunctionSection(functions) => {
                for ty in functions {
                    self.functions.push(ty?);
                }
            }
            Payload::TableSection(tables) => {
                for table in tables {
                    self.table.get_or_insert(table?.ty);
                }
            }
            Payload::GlobalSection(globals) => self.globals += globals.count() as usize,
            Payload::ExportSection(exports) => {
                for export in exports {
                    let export = export?;
                    if export.kind == ExternalKind::Func {
                        self.exported_functions.insert(export.name, export.index);
                    }
                }
            }
            Payload::ElementSection(elements) => {
                for element in elements {
                    self.add_element(element?)?;
                }
            }
            Payload::CodeSectionEntry(body) => self.bodies.push(body),
            Payload::CustomSection(custom) => {
                // A malformed name section does not make a module invalid.
                if let KnownCustom::Name(names) = custom.as_known()
                    && self.add_names(names).is_err()
                {
                    self.names.clear();
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn add_element(&mut self, element: Element<'a>) -> Result<()> {
        let (start, is_plain) =
            (self.elements.len(), matches!(element.items, ElementItems::Functions(_)));
        if let ElementItems::Functions(functions) = element.items {
            for function in functions {
                self.elements.push(function?);
            }
        }
        let ElementKind::Active { table_index: None | Some(0), offset_expr } = element.kind else {
            return Ok(());
        };
        let offset = offset_expr.get_operators_reader().into_iter().collect::<Result<Vec<_>>>()?;
        match (&mut self.slots, &offset[..]) {
            (Some(slots), [Operator::I32Const { value }, Operator::End]) if is_plain => {
                let functions = self.elements[start..].iter().copied();
                slots.extend((value.cast_unsigned()..=u32::MAX).zip(functions));
            }
            _ => self.slots = None,
        }
        Ok(())
    }

    fn add_import(&mut self, import: wasmparser::Import<'a>) {
        self.shares_table |= (import.module, import.name) == ("faasm", "library_load");
        match import.ty {
            TypeRef::Func(ty) | TypeRef::FuncExact(ty) => {
                self.functions.push(ty);
                self.imported_functions += 1;
            }
            TypeRef::Global(_) => self.globals += 1,
            TypeRef::Table(table) => {
                self.table.get_or_insert(table);
                self.shares_table = true;
                self.slots = None;
            }
            _ => {}
        }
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
