//! The linker makes a library import those of its own functions that other modules may also define,
//! such as C++ inline functions and template members. All definitions are equivalent, so this
//! module rewrites such calls to use the library's own, like `-Bsymbolic-functions`.

use std::collections::HashMap;
use std::ops::Range;

use wasm_encoder::{CodeSection, Encode, Module, RawSection};
use wasmparser::{ElementItems, ExternalKind, Operator, Parser, Payload, TypeRef};

/// Returns the rewritten library, or `None` if it has no such imports. The imports remain, unused.
pub fn bound(wasm: &[u8]) -> Option<Vec<u8>> {
    let own = own_functions(wasm).ok()?;
    if own.is_empty() {
        return None;
    }
    let (mut module, mut code, mut left) = (Module::new(), CodeSection::new(), 0);
    for payload in Parser::new(0).parse_all(wasm) {
        match payload.ok()? {
            Payload::CodeSectionStart { count, .. } => left = count,
            Payload::CodeSectionEntry(body) => {
                let mut uses = Vec::new();
                for operator in body.get_operators_reader().ok()?.into_iter_with_offsets() {
                    let (operator, at) = operator.ok()?;
                    if let Operator::Call { function_index }
                    | Operator::ReturnCall { function_index }
                    | Operator::RefFunc { function_index } = operator
                    {
                        // The function index follows the one-byte opcode.
                        uses.extend(own.get(&function_index).map(|index| (at + 1, *index)));
                    }
                }
                code.raw(&changed(wasm, body.range(), &uses)?);
                left -= 1;
                if left == 0 {
                    module.section(&code);
                }
            }
            Payload::ElementSection(elements) => {
                let (range, mut uses) = (elements.range(), Vec::new());
                for element in elements {
                    let ElementItems::Functions(functions) = element.ok()?.items else { continue };
                    for function in functions.into_iter_with_offsets() {
                        let (at, function) = function.ok()?;
                        uses.extend(own.get(&function).map(|index| (at, *index)));
                    }
                }
                let data = changed(wasm, range, &uses)?;
                module.section(&RawSection { id: ELEMENTS, data: &data });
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

const ELEMENTS: u8 = 9;

/// Maps the index of each function that the library both imports and defines to that of its
/// definition.
fn own_functions(wasm: &[u8]) -> wasmparser::Result<HashMap<u32, u32>> {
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
fn changed(wasm: &[u8], part: Range<usize>, uses: &[(usize, u32)]) -> Option<Vec<u8>> {
    let (mut bytes, mut done) = (Vec::with_capacity(part.len()), part.start);
    for (at, number) in uses {
        bytes.extend_from_slice(wasm.get(done..*at)?);
        number.encode(&mut bytes);
        // Skip the old LEB128 index, in which every byte but the last has its high bit set.
        done = at + 1 + wasm.get(*at..part.end)?.iter().position(|byte| *byte < 0x80)?;
    }
    bytes.extend_from_slice(wasm.get(done..part.end)?);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_of_functions_that_a_library_has_itself_stay_within_it() {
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
        let bound = bound(&wat::parse_str(text).unwrap()).unwrap();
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
        assert!(super::bound(&wat::parse_str("(module)").unwrap()).is_none());
        assert!(super::bound(b"nothing").is_none());
    }
}
