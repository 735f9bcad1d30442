//! Adds a procedure linkage table (PLT) to a library, so that its calls can be bound after it has
//! been instantiated. Pure.
//!
//! A wasm call names its callee for good, whereas ELF lets an earlier definition interpose on a
//! library's own, and lets a function be defined by a library that is loaded later. Each imported
//! or exported function that the library calls therefore gets a *slot*: an exported global. While
//! the slot is 0, the original call is made. Otherwise the slot holds the callee's table index.
//! Everything is appended, so existing indices do not change.

use std::collections::{HashMap, HashSet};

use wasm_encoder::{
    BlockType, ConstExpr, Encode, EntityType, ExportKind, Function, GlobalType, InstructionSink,
    Module, RawSection, RefType, SectionId, TableType, ValType,
};
use wasmparser::{
    BinaryReader, ExternalKind, FunctionBody, KnownCustom, Name, NameSectionReader, Operator,
    Parser, Payload, TypeRef,
};
use wasmtime::{Result, ensure, format_err};

use super::{SLOT_PREFIX, TABLE_EXPORT};
use crate::patch::ModulePatch;

/// The functions that run a library's `destructor` functions are exported under this prefix and a
/// number from 0. The compiler registers them with `__cxa_atexit`, but ELF runs them later than
/// exit handlers, so the guest has to recognize them.
const FINALIZER_PREFIX: &str = "faasm.finalizer.";
/// The compiler's name for these functions.
const FINALIZER_NAME: &str = ".Lcall_dtors";
/// Bounds the size of the thunks. Validation has the same limit for imports and exports.
const MAX_TOTAL_PARAMS: u32 = 1_000_000;
/// The ids of the sections, in the order in which they must appear.
const SECTION_ORDER: [u8; 13] = [1, 2, 3, 4, 5, 13, 6, 7, 8, 9, 12, 10, 11];

/// Returns the library with a PLT. Fails if it is invalid.
pub fn add_plt(wasm: &[u8]) -> Result<Vec<u8>> {
    let library = LibraryLayout::parse(wasm)?;
    let mut plt = PltBuilder::new(&library)?;
    for body in &library.bodies {
        plt.add_body(wasm, body)?;
    }
    let mut pending = plt.finish()?.into_iter().filter(|it| it.count > 0).peekable();
    let rank = |id: u8| SECTION_ORDER.iter().position(|it| *it == id);
    let mut module = Module::new();
    for payload in Parser::new(0).parse_all(wasm) {
        let Some((id, range)) = payload?.as_section() else { continue };
        let data = wasm.get(range).ok_or_else(|| format_err!("unexpected end of module"))?;
        while let Some(missing) = pending.next_if(|it| rank(it.id) < rank(id)) {
            module.section(&RawSection { id: missing.id, data: &missing.append_to(&[0])? });
        }
        match pending.next_if(|it| it.id == id) {
            Some(added) if id == SectionId::Code as u8 => {
                module.section(&RawSection { id, data: &added.append_to(&[0])? })
            }
            Some(added) => module.section(&RawSection { id, data: &added.append_to(data)? }),
            None => module.section(&RawSection { id, data }),
        };
    }
    for missing in pending {
        module.section(&RawSection { id: missing.id, data: &missing.append_to(&[0])? });
    }
    Ok(module.finish())
}

#[derive(Default)]
struct LibraryLayout<'a> {
    /// The number of parameters of each type.
    param_counts: Vec<usize>,
    /// The type index of each function, imports first.
    functions: Vec<u32>,
    globals: usize,
    has_table: bool,
    /// The symbol that a call of each function refers to.
    symbols: HashMap<u32, &'a str>,
    finalizers: Vec<u32>,
    bodies: Vec<FunctionBody<'a>>,
}

impl<'a> LibraryLayout<'a> {
    fn parse(wasm: &'a [u8]) -> Result<Self> {
        let mut layout = Self::default();
        for payload in Parser::new(0).parse_all(wasm) {
            layout.add(payload?)?;
        }
        Ok(layout)
    }

    fn add(&mut self, payload: Payload<'a>) -> Result<()> {
        match payload {
            Payload::TypeSection(types) => {
                for ty in types.into_iter_err_on_gc_types() {
                    self.param_counts.push(ty?.params().len());
                }
            }
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    match import.ty {
                        TypeRef::Func(ty) => {
                            if import.module == "env" {
                                self.symbols.insert(self.functions.len().try_into()?, import.name);
                            }
                            self.functions.push(ty);
                        }
                        TypeRef::Global(_) => self.globals += 1,
                        TypeRef::Table(_) => self.has_table = true,
                        _ => {}
                    }
                }
            }
            Payload::FunctionSection(functions) => {
                for ty in functions {
                    self.functions.push(ty?);
                }
            }
            Payload::GlobalSection(globals) => self.globals += globals.count() as usize,
            Payload::ExportSection(exports) => {
                // A weak function is called through its import. A direct call of its definition
                // refers to an alias.
                let imported: HashSet<&str> = self.symbols.values().copied().collect();
                for export in exports {
                    let export = export?;
                    if export.kind == ExternalKind::Func && !imported.contains(export.name) {
                        self.symbols.entry(export.index).or_insert(export.name);
                    }
                }
            }
            Payload::CodeSectionEntry(body) => self.bodies.push(body),
            Payload::CustomSection(custom) => {
                if let KnownCustom::Name(names) = custom.as_known() {
                    self.finalizers = finalizers(names);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// A malformed name section does not make a module invalid, so errors only end the search.
fn finalizers(names: NameSectionReader<'_>) -> Vec<u32> {
    let functions = names.into_iter().map_while(Result::ok).filter_map(|part| match part {
        Name::Function(functions) => Some(functions),
        _ => None,
    });
    let functions = functions.flatten().map_while(Result::ok);
    functions.filter(|it| it.name.starts_with(FINALIZER_NAME)).map(|it| it.index).collect()
}

/// Entries to append to a section.
struct SectionEntries {
    id: u8,
    count: u32,
    bytes: Vec<u8>,
}

impl SectionEntries {
    fn new(id: SectionId) -> Self {
        Self { id: id as u8, count: 0, bytes: Vec::new() }
    }

    /// Starts an entry, which the caller encodes into the returned buffer.
    fn entry(&mut self) -> &mut Vec<u8> {
        self.count += 1;
        &mut self.bytes
    }

    fn export(&mut self, name: &str, kind: ExportKind, index: u32) {
        let entry = self.entry();
        name.encode(entry);
        kind.encode(entry);
        index.encode(entry);
    }

    /// Returns the contents of a section, followed by these entries.
    fn append_to(&self, section: &[u8]) -> Result<Vec<u8>> {
        let mut reader = BinaryReader::new(section, 0);
        let mut data = Vec::new();
        reader.read_var_u32()?.saturating_add(self.count).encode(&mut data);
        data.extend_from_slice(&section[reader.original_position()..]);
        data.extend_from_slice(&self.bytes);
        Ok(data)
    }
}

#[derive(Clone, Copy)]
struct PltEntry {
    slot: u32,
    /// The function that calls the slot's target. It keeps the call sites small.
    thunk: u32,
    ty: u32,
}

struct PltBuilder<'a> {
    library: &'a LibraryLayout<'a>,
    first_slot: u32,
    first_thunk: u32,
    /// In the order of their slots and thunks.
    entries: Vec<(&'a str, PltEntry)>,
    by_name: HashMap<&'a str, PltEntry>,
    /// The rewritten bodies, which replace the existing ones.
    code: SectionEntries,
}

impl<'a> PltBuilder<'a> {
    fn new(library: &'a LibraryLayout<'a>) -> Result<Self> {
        Ok(Self {
            library,
            first_slot: library.globals.try_into()?,
            first_thunk: library.functions.len().try_into()?,
            entries: Vec::new(),
            by_name: HashMap::new(),
            code: SectionEntries::new(SectionId::Code),
        })
    }

    /// Returns the entry for a callee, or `None` if calls of it cannot be interposed.
    fn entry_for(&mut self, callee: u32) -> Option<PltEntry> {
        let name = *self.library.symbols.get(&callee)?;
        let ty = *self.library.functions.get(callee as usize)?;
        if let Some(entry) = self.by_name.get(name) {
            return Some(*entry).filter(|it| it.ty == ty);
        }
        let number = u32::try_from(self.entries.len()).ok()?;
        let slot = self.first_slot.checked_add(number)?;
        let entry = PltEntry { slot, thunk: self.first_thunk.checked_add(number)?, ty };
        self.entries.push((name, entry));
        self.by_name.insert(name, entry);
        Some(entry)
    }

    fn add_body(&mut self, wasm: &[u8], body: &FunctionBody<'_>) -> Result<()> {
        let mut patch = ModulePatch::new(wasm, body.range());
        let mut operators = body.get_operators_reader()?;
        while !operators.eof() {
            let (operator, start) = operators.read_with_offset()?;
            let (callee, is_tail_call) = match operator {
                Operator::Call { function_index } => (function_index, false),
                Operator::ReturnCall { function_index } => (function_index, true),
                _ => continue,
            };
            let Some(entry) = self.entry_for(callee) else { continue };
            let mut code =
                InstructionSink::new(patch.replace(start..operators.original_position())?);
            code.global_get(entry.slot).if_(BlockType::FunctionType(entry.ty));
            if is_tail_call {
                code.return_call(entry.thunk).else_().return_call(callee).end().unreachable();
            } else {
                code.call(entry.thunk).else_().call(callee).end();
            }
        }
        patch.finish()?.as_slice().encode(self.code.entry());
        Ok(())
    }

    /// Returns the additions to each section, in the order of the sections.
    fn finish(mut self) -> Result<[SectionEntries; 5]> {
        let [mut imports, mut functions, mut globals, mut exports] =
            [SectionId::Import, SectionId::Function, SectionId::Global, SectionId::Export]
                .map(SectionEntries::new);
        if !self.library.has_table && !self.entries.is_empty() {
            import_table(imports.entry());
        }
        let mut total_params = 0;
        for (name, entry) in &self.entries {
            let params = self.library.param_counts.get(entry.ty as usize);
            let params = u32::try_from(*params.ok_or_else(|| format_err!("unknown type"))?)?;
            total_params += params;
            ensure!(total_params <= MAX_TOTAL_PARAMS, "the functions have too many parameters");
            entry.ty.encode(functions.entry());
            thunk(*entry, params).encode(self.code.entry());
            let slot = globals.entry();
            GlobalType { val_type: ValType::I32, mutable: true, shared: false }.encode(slot);
            ConstExpr::i32_const(0).encode(slot);
            exports.export(&format!("{SLOT_PREFIX}{name}"), ExportKind::Global, entry.slot);
        }
        let finalizers = self.library.finalizers.iter().filter(|it| **it < self.first_thunk);
        for (number, function) in finalizers.enumerate() {
            exports.export(&format!("{FINALIZER_PREFIX}{number}"), ExportKind::Func, *function);
        }
        Ok([imports, functions, globals, exports, self.code])
    }
}

fn import_table(entry: &mut Vec<u8>) {
    "env".encode(entry);
    TABLE_EXPORT.encode(entry);
    let table = TableType {
        element_type: RefType::FUNCREF,
        table64: false,
        minimum: 0,
        maximum: None,
        shared: false,
    };
    EntityType::Table(table).encode(entry);
}

fn thunk(entry: PltEntry, params: u32) -> Function {
    let mut function = Function::new([]);
    let mut code = function.instructions();
    for param in 0..params {
        code.local_get(param);
    }
    code.global_get(entry.slot).return_call_indirect(0, entry.ty).end();
    function
}

#[cfg(test)]
mod tests {
    use wasmtime::{Engine, Func, Instance, Ref, Store, Table, Val};

    use super::*;

    #[test]
    fn a_call_goes_to_the_function_in_its_slot_once_that_is_set() {
        let text = r#"(module
            (func $own (export "own") (param i32) (result i32) (local.get 0))
            (func (export "call") (result i32) (call $own (i32.const 5)))
            (func (export "tail") (result i32) (return_call $own (i32.const 5))))"#;
        let engine = Engine::default();
        let wasm = add_plt(&wat::parse_str(text).unwrap()).unwrap();
        let module = wasmtime::Module::new(&engine, wasm).unwrap();
        let mut store = Store::new(&engine, ());
        let negate = Func::wrap(&mut store, |number: i32| -number);
        let ty = wasmtime::TableType::new(wasmtime::RefType::FUNCREF, 2, None);
        let table = Table::new(&mut store, ty, Ref::Func(Some(negate))).unwrap();
        let instance = Instance::new(&mut store, &module, &[table.into()]).unwrap();
        let slot = instance.get_global(&mut store, "faasm.slot.own").unwrap();
        for (target, expected) in [(0, 5), (1, -5)] {
            slot.set(&mut store, Val::I32(target)).unwrap();
            for name in ["call", "tail"] {
                let function = instance.get_typed_func::<(), i32>(&mut store, name).unwrap();
                assert_eq!(function.call(&mut store, ()).unwrap(), expected, "{name}");
            }
        }
    }

    #[test]
    fn a_truncated_library_is_an_error() {
        let wasm = wat::parse_str(r#"(module (func $f (export "f") (call $f)))"#).unwrap();
        assert!(add_plt(&wasm[..wasm.len() - 1]).is_err());
    }
}
