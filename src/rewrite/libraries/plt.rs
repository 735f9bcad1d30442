//! Adds a procedure linkage table (PLT) to a library, so that its calls can be bound after it has
//! been instantiated.
//!
//! A wasm call names its callee for good, whereas ELF lets an earlier definition interpose on a
//! library's own, and lets a function be defined by a library that is loaded later. Each imported
//! or exported function that the library calls therefore gets a *slot*: an exported global. While
//! the slot is 0, the original call is made. Otherwise the slot holds the callee's table index.
//! Everything is appended, so existing indices do not change.

use std::collections::{HashMap, HashSet};

use wasm_encoder::{
    BlockType, EntityType, ExportKind, Function, InstructionSink, RefType, TableType,
};
use wasmparser::{ExternalKind, Operator};

use crate::editor::ModuleEditor;
use crate::error::{Result, RewriteError};
use crate::exports::FUNCTION_TABLE;
use crate::index::ModuleIndex;
use crate::patch::patch_body;

/// A slot is exported under this prefix and the name of its symbol.
pub const SLOT_PREFIX: &str = "faasm.slot.";

/// The functions that run a library's `destructor` functions are exported under this prefix and a
/// number from 0. The compiler registers them with `__cxa_atexit`, but ELF runs them later than
/// exit handlers, so the guest has to recognize them.
const FINALIZER_PREFIX: &str = "faasm.finalizer.";
/// The compiler's name for these functions.
const FINALIZER_NAME: &str = ".Lcall_dtors";
/// Bounds the size of the thunks. Validation has the same limit for imports and exports.
const MAX_TOTAL_PARAMS: u32 = 1_000_000;
const IMPORTED_TABLE: TableType = TableType {
    element_type: RefType::FUNCREF,
    table64: false,
    minimum: 0,
    maximum: None,
    shared: false,
};

/// Adds a PLT to a valid library. Returns `None` if it has GC types.
pub fn add_plt(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    if module.has_gc_types {
        return Ok(None);
    }
    let (editor, symbols) = (ModuleEditor::new(module), symbols(module));
    let mut plt = PltBuilder { module, editor, symbols, entries: HashMap::new(), total_params: 0 };
    for (function, body) in module.defined_functions() {
        let body = patch_body(module.wasm, body, |instruction, at, patch| {
            let (callee, is_tail_call) = match *instruction {
                Operator::Call { function_index } => (function_index, false),
                Operator::ReturnCall { function_index } => (function_index, true),
                _ => return Ok(()),
            };
            let Some(entry) = plt.entry_for(callee)? else { return Ok(()) };
            let mut code = InstructionSink::new(patch.replace(at)?);
            code.global_get(entry.slot).if_(BlockType::FunctionType(entry.ty));
            if is_tail_call {
                code.return_call(entry.thunk).else_().return_call(callee).end().unreachable();
            } else {
                code.call(entry.thunk).else_().call(callee).end();
            }
            Ok(())
        })?;
        plt.editor.replace_body(function, body);
    }
    if !module.imports_table && !plt.entries.is_empty() {
        plt.editor.add_import("env", FUNCTION_TABLE, EntityType::Table(IMPORTED_TABLE));
    }
    let names = module.names.range(..u32::try_from(module.functions.len())?);
    let finalizers = names.filter(|(_, name)| name.starts_with(FINALIZER_NAME));
    for (number, (function, _)) in finalizers.enumerate() {
        plt.editor.add_export(&format!("{FINALIZER_PREFIX}{number}"), ExportKind::Func, *function);
    }
    plt.editor.finish().map(Some)
}

/// The symbol that a call of each function refers to.
fn symbols<'a>(module: &ModuleIndex<'a>) -> HashMap<u32, &'a str> {
    let imports = module.function_imports().filter(|(_, import)| import.module == "env");
    let mut symbols: HashMap<_, _> = imports.map(|(index, import)| (index, import.name)).collect();
    // A weak function is called through its import. A direct call of its definition refers to an
    // alias.
    let imported: HashSet<&str> = symbols.values().copied().collect();
    for export in &module.exports {
        if export.kind == ExternalKind::Func && !imported.contains(export.name) {
            symbols.entry(export.index).or_insert(export.name);
        }
    }
    symbols
}

#[derive(Clone, Copy)]
struct PltEntry {
    slot: u32,
    /// The function that calls the slot's target. It keeps the call sites small.
    thunk: u32,
    ty: u32,
}

struct PltBuilder<'a> {
    module: &'a ModuleIndex<'a>,
    editor: ModuleEditor<'a>,
    symbols: HashMap<u32, &'a str>,
    entries: HashMap<&'a str, PltEntry>,
    total_params: u32,
}

impl PltBuilder<'_> {
    /// Returns the entry for a callee, or `None` if calls of it cannot be interposed.
    fn entry_for(&mut self, callee: u32) -> Result<Option<PltEntry>> {
        let Some(&name) = self.symbols.get(&callee) else { return Ok(None) };
        let params = u32::try_from(self.module.parameters_of(callee)?.len())?;
        let ty = self.module.functions[callee as usize];
        if let Some(entry) = self.entries.get(name) {
            return Ok(Some(*entry).filter(|it| it.ty == ty));
        }
        self.total_params += params;
        if self.total_params > MAX_TOTAL_PARAMS {
            return Err(RewriteError::TooManyParameters);
        }
        let slot = self.editor.add_exported_global(&format!("{SLOT_PREFIX}{name}"), 0);
        let mut thunk = Function::new([]);
        let mut code = thunk.instructions();
        for param in 0..params {
            code.local_get(param);
        }
        code.global_get(slot).return_call_indirect(0, ty).end();
        let entry = PltEntry { slot, thunk: self.editor.add_function(ty, &thunk), ty };
        self.entries.insert(name, entry);
        Ok(Some(entry))
    }
}

#[cfg(test)]
mod tests {
    use wasmtime::{Engine, Func, Instance, Ref, Store, Table, Val};

    use super::*;

    fn add_plt(wasm: &[u8]) -> Result<Option<Vec<u8>>> {
        super::add_plt(&ModuleIndex::parse(wasm)?)
    }

    #[test]
    fn a_call_goes_to_the_function_in_its_slot_once_that_is_set() {
        let text = r#"(module
            (func $own (export "own") (param i32) (result i32) (local.get 0))
            (func (export "call") (result i32) (call $own (i32.const 5)))
            (func (export "tail") (result i32) (return_call $own (i32.const 5))))"#;
        let engine = Engine::default();
        let wasm = add_plt(&wat::parse_str(text).unwrap()).unwrap().unwrap();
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
