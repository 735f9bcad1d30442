//! The linker makes a library import those of its own functions that other modules may also define,
//! such as C++ inline functions and template members. An instance cannot import its own
//! exports, so this module rewrites such calls to use the library's own definitions. Another
//! definition can still interpose through the [PLT](super::plt).

use std::collections::HashMap;

use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::index::ModuleIndex;
use crate::patch::Immediate;

/// Returns the rewritten library, or `None` if it has no such imports. The imports remain, unused.
pub fn bind_self_imports(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    let exported = module.exported_functions();
    let definitions: HashMap<u32, u32> = module
        .function_imports()
        .filter(|(_, import)| import.module == "env")
        .filter_map(|(index, import)| Some((index, *exported.get(import.name)?)))
        .filter(|(_, definition)| *definition >= module.imported_functions)
        .collect();
    // A library with GC types has no PLT.
    if definitions.is_empty() || module.has_gc_types {
        return Ok(None);
    }
    let bound = |function| definitions.get(&function).copied().unwrap_or(function);
    let mut editor = ModuleEditor::new(module);
    for entry in &module.table_functions {
        editor.set(entry.offset, Immediate::Index(bound(entry.function)));
    }
    editor.patch_code(|instruction, at, patch| patch.renumber(instruction, at.start, bound))?;
    editor.finish().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bind_self_imports(wasm: &[u8]) -> Result<Option<Vec<u8>>> {
        super::bind_self_imports(&ModuleIndex::parse(wasm)?)
    }

    #[test]
    fn self_imports_call_the_definition_in_the_library() {
        let text = r#"(module
            (import "env" "inline" (func $inline (result i32)))
            (import "env" "other" (func $other (result i32)))
            (table 2 funcref)
            (elem (i32.const 0) $other $inline)
            (func (export "before") (result i32) (i32.const 1))
            (func $own (export "inline") (result i32) (i32.const 20))
            (func (export "both") (result i32)
                (i32.add (call $inline) (call_indirect (result i32) (i32.const 0))))
            (func (export "pointer") (result i32) (call_indirect (result i32) (i32.const 1))))"#;
        let bound = bind_self_imports(&wat::parse_str(text).unwrap()).unwrap().unwrap();
        let engine = wasmtime::Engine::default();
        let module = wasmtime::Module::new(&engine, &bound).unwrap();
        let mut store = wasmtime::Store::new(&engine, ());
        let [unused, other] =
            [1, 300].map(|result| wasmtime::Func::wrap(&mut store, move || result));
        let imports = [unused.into(), other.into()];
        let instance = wasmtime::Instance::new(&mut store, &module, &imports).unwrap();
        for (name, result) in [("both", 320), ("pointer", 20)] {
            let function = instance.get_typed_func::<(), i32>(&mut store, name).unwrap();
            assert_eq!(function.call(&mut store, ()).unwrap(), result, "{name}");
        }
        assert!(bind_self_imports(&wat::parse_str("(module)").unwrap()).unwrap().is_none());
        assert!(bind_self_imports(b"nothing").is_err());
    }
}
