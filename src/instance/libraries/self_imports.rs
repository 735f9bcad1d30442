//! The linker makes a library import those of its own functions that other modules may also define,
//! such as C++ inline functions and template members. An instance cannot import its own
//! exports, so this module rewrites such calls to use the library's own definitions. Another
//! definition can still interpose through the [PLT](super::plt).

use std::collections::HashMap;
use std::ops::Range;

use wasm_encoder::{CodeSection, Encode, Module, RawSection};
use wasmparser::{ElementItems, ExternalKind, Operator, Parser, Payload, TypeRef};

/// Returns the rewritten library, or `None` if it has no such imports. The imports remain, unused.
pub fn bind_self_imports(wasm: &[u8]) -> Option<Vec<u8>> {
    let definitions = find_self_imports(wasm).ok()?;
    if definitions.is_empty() {
        return None;
    }
    let (mut module, mut code, mut remaining) = (Module::new(), CodeSection::new(), 0);
    for payload in Parser::new(0).parse_all(wasm) {
        match payload.ok()? {
            Payload::CodeSectionStart { count, .. } => remaining = count,
            Payload::CodeSectionEntry(body) => {
                let mut patches = Vec::new();
                for operator in body.get_operators_reader().ok()?.into_iter_with_offsets() {
                    let (operator, offset) = operator.ok()?;
                    if let Operator::Call { function_index }
                    | Operator::ReturnCall { function_index }
                    | Operator::RefFunc { function_index } = operator
                    {
                        // The function index follows the one-byte opcode.
                        let definition = definitions.get(&function_index);
                        patches.extend(definition.map(|index| (offset + 1, *index)));
                    }
                }
                code.raw(&patch_indices(wasm, body.range(), &patches)?);
                remaining -= 1;
                if remaining == 0 {
                    module.section(&code);
                }
            }
            Payload::ElementSection(elements) => {
                let (range, mut patches) = (elements.range(), Vec::new());
                for element in elements {
                    let ElementItems::Functions(functions) = element.ok()?.items else { continue };
                    for function in functions.into_iter_with_offsets() {
                        let (offset, function) = function.ok()?;
                        patches.extend(definitions.get(&function).map(|index| (offset, *index)));
                    }
                }
                let data = patch_indices(wasm, range, &patches)?;
                module.section(&RawSection { id: ELEMENT_SECTION, data: &data });
            }
            other => {
                if let Some((id, range)) = other.as_section() {
                    module.section(&RawSection { id, data: wasm.get(range)? });
                }
            }
        }
    }
    Some(module.finish())
}

const ELEMENT_SECTION: u8 = 9;

/// Maps the index of each function that the library both imports and defines to that of its
/// definition.
fn find_self_imports(wasm: &[u8]) -> wasmparser::Result<HashMap<u32, u32>> {
    let (mut imported, mut exports) = (Vec::new(), HashMap::new());
    for payload in Parser::new(0).parse_all(wasm) {
        match payload? {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    let import = import?;
                    if let TypeRef::Func(_) = import.ty {
                        imported.push((import.module, import.name));
                    }
                }
            }
            Payload::ExportSection(section) => {
                for export in section {
                    let export = export?;
                    if export.kind == ExternalKind::Func {
                        exports.insert(export.name, export.index);
                    }
                }
            }
            Payload::CodeSectionStart { .. } => break,
            _ => {}
        }
    }
    let own = |(import, (module, name)): (u32, &(&str, &str))| {
        let own = exports.get(name).filter(|own| **own as usize >= imported.len())?;
        (*module == "env").then_some((import, *own))
    };
    Ok((0..).zip(&imported).filter_map(own).collect())
}

/// Copies a range of the module, replacing the function index at each of the given offsets.
fn patch_indices(wasm: &[u8], range: Range<usize>, patches: &[(usize, u32)]) -> Option<Vec<u8>> {
    let (mut bytes, mut done) = (Vec::with_capacity(range.len()), range.start);
    for (offset, index) in patches {
        bytes.extend_from_slice(wasm.get(done..*offset)?);
        index.encode(&mut bytes);
        // Skip the old LEB128 index, in which every byte but the last has its high bit set.
        done = offset + 1 + wasm.get(*offset..range.end)?.iter().position(|byte| *byte < 0x80)?;
    }
    bytes.extend_from_slice(wasm.get(done..range.end)?);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let bound = bind_self_imports(&wat::parse_str(text).unwrap()).unwrap();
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
        assert!(super::bind_self_imports(&wat::parse_str("(module)").unwrap()).is_none());
        assert!(super::bind_self_imports(b"nothing").is_none());
    }
}
