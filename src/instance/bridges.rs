//! Repairs calls to functions whose declaration differs from their definition, as in C without
//! headers. The linker turns such calls into traps. This module replaces each trap with an adapter
//! (a *bridge*) that converts integer arguments, which matches the behavior of native code.

use std::collections::HashMap;

use wasm_encoder::{CodeSection, Function, Instruction, Module, RawSection};
use wasmparser::{
    ExternalKind, FuncType, KnownCustom, Name, NameSectionReader, Parser, Payload, TypeRef, ValType,
};

/// The name of the function that a trapping stub stands in for. The linker generates stubs for
/// mismatches between files, and the compiler for mismatches within a file.
fn stub_target(name: &str) -> Option<&str> {
    let within_file = || Some(name.strip_prefix(".L")?.rsplit_once("_bitcast_invalid")?.0);
    name.strip_prefix("signature_mismatch:").or_else(within_file)
}

/// Replaces the stubs with bridges. Returns `None` if there are none or the module cannot be
/// parsed.
pub fn add_bridges(wasm: &[u8]) -> Option<Vec<u8>> {
    let info = ModuleFunctions::parse(wasm).ok()?;
    let bridges: HashMap<u32, Function> = info
        .stubs
        .iter()
        .filter_map(|(stub, name)| Some((*stub, info.bridge(*stub, *info.exports.get(name)?)?)))
        .collect();
    if bridges.is_empty() {
        return None;
    }
    let (mut module, mut code) = (Module::new(), CodeSection::new());
    let mut function = info.imported;
    for payload in Parser::new(0).parse_all(wasm) {
        match payload.ok()? {
            Payload::CodeSectionStart { .. } => {}
            Payload::CodeSectionEntry(body) => {
                match bridges.get(&function) {
                    Some(bridge) => code.function(bridge),
                    None => code.raw(wasm.get(body.range())?),
                };
                function += 1;
                if function as usize == info.functions.len() {
                    module.section(&code);
                }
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

#[derive(Default)]
struct ModuleFunctions<'a> {
    types: Vec<FuncType>,
    /// The type index of each function, imports first.
    functions: Vec<u32>,
    imported: u32,
    exports: HashMap<&'a str, u32>,
    /// Each stub's index and the name of its intended target.
    stubs: Vec<(u32, &'a str)>,
}

impl<'a> ModuleFunctions<'a> {
    fn parse(wasm: &'a [u8]) -> wasmparser::Result<Self> {
        let mut info = Self::default();
        for payload in Parser::new(0).parse_all(wasm) {
            match payload? {
                Payload::TypeSection(types) => {
                    info.types =
                        types.into_iter_err_on_gc_types().collect::<wasmparser::Result<_>>()?;
                }
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        if let TypeRef::Func(ty) = import?.ty {
                            info.functions.push(ty);
                            info.imported += 1;
                        }
                    }
                }
                Payload::FunctionSection(functions) => {
                    for ty in functions {
                        info.functions.push(ty?);
                    }
                }
                Payload::ExportSection(exports) => {
                    for export in exports {
                        let export = export?;
                        if export.kind == ExternalKind::Func {
                            info.exports.insert(export.name, export.index);
                        }
                    }
                }
                Payload::CustomSection(custom) => {
                    if let KnownCustom::Name(names) = custom.as_known() {
                        info.read_names(names)?;
                    }
                }
                _ => {}
            }
        }
        Ok(info)
    }

    fn read_names(&mut self, names: NameSectionReader<'a>) -> wasmparser::Result<()> {
        for part in names {
            let Name::Function(functions) = part? else { continue };
            for naming in functions {
                let naming = naming?;
                if let Some(target) = stub_target(naming.name) {
                    self.stubs.push((naming.index, target));
                }
            }
        }
        Ok(())
    }

    fn type_of(&self, function: u32) -> Option<&FuncType> {
        self.types.get(*self.functions.get(function as usize)? as usize)
    }

    /// Builds a function with the type of `from` that calls `to`. Returns `None` if native code
    /// would not work either, as with an integer in place of a float.
    fn bridge(&self, from: u32, to: u32) -> Option<Function> {
        let (caller, callee) = (self.type_of(from)?, self.type_of(to)?);
        let mut body = Function::new([]);
        for (index, to_type) in (0u32..).zip(callee.params()) {
            match caller.params().get(index as usize) {
                Some(from_type) => {
                    body.instruction(&Instruction::LocalGet(index));
                    convert(&mut body, *from_type, *to_type)?;
                }
                None => zero(&mut body, *to_type)?,
            }
        }
        body.instruction(&Instruction::Call(to));
        match (callee.results(), caller.results()) {
            ([], []) => {}
            ([], [to_type]) => zero(&mut body, *to_type)?,
            ([_], []) => {
                body.instruction(&Instruction::Drop);
            }
            ([from_type], [to_type]) => convert(&mut body, *from_type, *to_type)?,
            _ => return None,
        }
        body.instruction(&Instruction::End);
        Some(body)
    }
}

fn convert(body: &mut Function, from: ValType, to: ValType) -> Option<()> {
    match (from, to) {
        (ValType::I32, ValType::I64) => body.instruction(&Instruction::I64ExtendI32S),
        (ValType::I64, ValType::I32) => body.instruction(&Instruction::I32WrapI64),
        _ if from == to => body,
        _ => return None,
    };
    Some(())
}

/// Supplies zero for a missing argument or result.
fn zero(body: &mut Function, ty: ValType) -> Option<()> {
    match ty {
        ValType::I32 => body.instruction(&Instruction::I32Const(0)),
        ValType::I64 => body.instruction(&Instruction::I64Const(0)),
        _ => return None,
    };
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_converted_and_other_mismatches_still_trap() {
        let text = r#"(module
            (func $stub (@name "signature_mismatch:time") (param i32 i32) (result i32) unreachable)
            (func $other (@name "signature_mismatch:real") (result i32) unreachable)
            (func $within (@name ".Ltime_bitcast_invalid.2") (param i32) (result i32) unreachable)
            (func (export "time") (param i64) (result i64)
                (i64.add (local.get 0) (i64.const 0x700000001)))
            (func (export "real") (result f64) (f64.const 1))
            (func (export "calls") (result i32) (call $stub (i32.const -3) (i32.const 9)))
            (func (export "within") (result i32) (call $within (i32.const 4)))
            (func (export "fails") (result i32) (call $other)))"#;
        let plain = wat::parse_str(text).unwrap();
        let engine = wasmtime::Engine::default();
        let call = |wasm: &[u8], name| {
            let mut store = wasmtime::Store::new(&engine, ());
            let module = wasmtime::Module::from_binary(&engine, wasm).unwrap();
            let instance = wasmtime::Instance::new(&mut store, &module, &[]).unwrap();
            let function = instance.get_typed_func::<(), i32>(&mut store, name).unwrap();
            function.call(&mut store, ()).ok()
        };
        assert_eq!(call(&plain, "calls"), None);
        let bridged = add_bridges(&plain).unwrap();
        assert_eq!((call(&bridged, "calls"), call(&bridged, "fails")), (Some(-2), None));
        assert_eq!((call(&plain, "within"), call(&bridged, "within")), (None, Some(5)));
        assert!(super::add_bridges(&bridged).is_some_and(|again| again == bridged));
        assert!(super::add_bridges(&wat::parse_str("(module)").unwrap()).is_none());
        assert!(super::add_bridges(b"nothing").is_none());
    }
}
