//! Inserts overflow checks for the C stack before compilation. Pure.
//!
//! The C stack is in linear memory, which has no guard pages. Instead, each instruction that may
//! lower the stack pointer is followed by a check that traps if the pointer has left the stack. A
//! function writes the pointer before it uses its frame, so the trap precedes any damage, however
//! large the frame is.
//!
//! A program opts in by exporting the globals [`STACK_LOW`] and [`STACK_SIZE`]. They are
//! initialized here for the main thread, and every other thread sets its own when it starts.

use std::ops::Range;

use wasm_encoder::{BlockType, CodeSection, InstructionSink, Module, RawSection};
use wasmparser::{ExternalKind, FunctionBody, Global, Operator, Parser, Payload, TypeRef, ValType};
use wasmtime::Result;

use crate::exports::{STACK_LOW, STACK_POINTER, STACK_SIZE};
use crate::patch::ModulePatch;

/// The bytes below the stack pointer that LLVM lets a leaf function use without moving it.
const RED_ZONE: i32 = 128;
/// A library does not know the size of its program's stack, only that the stack starts at address
/// 0 and that an overflow wraps around. It therefore traps if the pointer is above this address.
const MAX_LIBRARY_STACK: u32 = 3 << 30;

/// The valid stack pointers: those that exceed a lower bound by at most a size.
#[derive(Clone, Copy)]
enum StackBounds {
    /// The indices of the globals that hold the two values.
    Program {
        low: u32,
        size: u32,
    },
    Library,
}

/// Returns the module with checks, or `None` if it is neither a program that has opted in nor a
/// library that uses the stack.
pub fn add_stack_checks(wasm: &[u8]) -> Result<Option<Vec<u8>>> {
    let Some(checks) = StackChecks::for_module(wasm)? else { return Ok(None) };
    let mut module = Module::new();
    for payload in Parser::new(0).parse_all(wasm) {
        let payload = payload?;
        let Some((id, range)) = payload.as_section() else { continue };
        let mut patch = ModulePatch::new(wasm, range.clone());
        match payload {
            Payload::GlobalSection(_) => {
                for (initializer, value) in &checks.initial_values {
                    let expression = patch.replace(initializer.clone())?;
                    InstructionSink::new(expression).i32_const(*value).end();
                }
            }
            Payload::CodeSectionStart { .. } => {
                let mut code = CodeSection::new();
                let section = patch.finish()?;
                let reader = wasmparser::BinaryReader::new(&section, range.start);
                for body in wasmparser::CodeSectionReader::new(reader)? {
                    code.raw(&checks.instrument(wasm, &body?)?);
                }
                module.section(&code);
                continue;
            }
            // Debug information contains code offsets, which have changed.
            Payload::CustomSection(custom) if custom.name().starts_with(".debug_") => continue,
            _ => {}
        }
        module.section(&RawSection { id, data: &patch.finish()? });
    }
    Ok(Some(module.finish()))
}

struct StackChecks {
    /// The index of the stack pointer.
    pointer: u32,
    bounds: StackBounds,
    /// The initializers of globals to replace, in ascending order of offset.
    initial_values: Vec<(Range<usize>, i32)>,
}

impl StackChecks {
    fn for_module(wasm: &[u8]) -> Result<Option<Self>> {
        // `None` for a global that is imported, or is not initialized with an `i32.const`.
        let mut globals = Vec::new();
        let mut exports = Vec::new();
        for payload in Parser::new(0).parse_all(wasm) {
            match payload? {
                Payload::ImportSection(imports) => {
                    for import in imports.into_imports() {
                        let import = import?;
                        let TypeRef::Global(global) = import.ty else { continue };
                        if import.name == STACK_POINTER && global.content_type == ValType::I32 {
                            let pointer = u32::try_from(globals.len())?;
                            let (bounds, initial_values) = (StackBounds::Library, Vec::new());
                            return Ok(Some(Self { pointer, bounds, initial_values }));
                        }
                        globals.push(None);
                    }
                }
                Payload::GlobalSection(section) => {
                    for global in section {
                        globals.push(initializer(&global?)?);
                    }
                }
                Payload::ExportSection(section) => {
                    exports = section.into_iter().collect::<wasmparser::Result<Vec<_>>>()?;
                    break;
                }
                _ => {}
            }
        }
        let found = [STACK_POINTER, STACK_LOW, STACK_SIZE].map(|name| {
            let export =
                exports.iter().find(|it| it.name == name && it.kind == ExternalKind::Global)?;
            let (range, value) = globals.get(export.index as usize)?.clone()?;
            Some((export.index, range, value))
        });
        let [Some((pointer, _, top)), Some((low, low_range, _)), Some((size, size_range, _))] =
            found
        else {
            return Ok(None);
        };
        // The linker puts the main thread's stack at address 0.
        let mut initial_values =
            vec![(low_range, RED_ZONE), (size_range, top.wrapping_sub(RED_ZONE))];
        initial_values.sort_by_key(|(range, _)| range.start);
        Ok(Some(Self { pointer, bounds: StackBounds::Program { low, size }, initial_values }))
    }

    fn instrument(&self, wasm: &[u8], body: &FunctionBody<'_>) -> Result<Vec<u8>> {
        let mut patch = ModulePatch::new(wasm, body.range());
        let mut reader = body.get_operators_reader()?;
        // An epilogue adds a positive constant to the pointer, and needs no check.
        let (mut after_constant, mut after_increase) = (false, false);
        while !reader.eof() {
            let instruction = reader.read()?;
            if let Operator::GlobalSet { global_index } = instruction
                && global_index == self.pointer
                && !after_increase
            {
                let end = reader.original_position();
                self.write_check(InstructionSink::new(patch.replace(end..end)?));
            }
            after_increase = after_constant && matches!(instruction, Operator::I32Add);
            after_constant = matches!(instruction, Operator::I32Const { value: 0.. });
        }
        patch.finish()
    }

    /// One unsigned comparison tests both bounds.
    fn write_check(&self, mut code: InstructionSink<'_>) {
        code.global_get(self.pointer);
        match self.bounds {
            StackBounds::Program { low, size } => code.global_get(low).i32_sub().global_get(size),
            StackBounds::Library => {
                code.i32_const(RED_ZONE).i32_sub().i32_const(MAX_LIBRARY_STACK.cast_signed())
            }
        };
        code.i32_gt_u().if_(BlockType::Empty).unreachable().end();
    }
}

/// The position and value of a global's initializer, if that is a single `i32.const`.
fn initializer(global: &Global<'_>) -> Result<Option<(Range<usize>, i32)>> {
    let mut reader = global.init_expr.get_operators_reader();
    let start = reader.original_position();
    let Operator::I32Const { value } = reader.read()? else { return Ok(None) };
    let is_complete = matches!(reader.read()?, Operator::End);
    Ok(is_complete.then(|| (start..reader.original_position(), value)))
}

#[cfg(test)]
mod tests {
    use wasmtime::{Engine, Global, GlobalType, Instance, Mutability, Store, Val};

    use super::*;

    const ALLOCATE: &str = r#"(func (export "allocate") (param i32)
        (global.set $pointer (i32.sub (global.get $pointer) (local.get 0))))"#;

    fn checked(parts: &str) -> Option<Vec<u8>> {
        add_stack_checks(&wat::parse_str(format!("(module {parts} {ALLOCATE})")).unwrap()).unwrap()
    }

    /// Whether a frame of this size fits into a stack of 4,096 bytes.
    fn fits(wasm: &[u8], frame: u32) -> bool {
        let mut store = Store::new(&Engine::default(), ());
        let module = wasmtime::Module::new(store.engine(), wasm).unwrap();
        let mutable = GlobalType::new(wasmtime::ValType::I32, Mutability::Var);
        let pointer: [wasmtime::Extern; 1] =
            [Global::new(&mut store, mutable, Val::I32(4096)).unwrap().into()];
        let instance = Instance::new(&mut store, &module, &pointer[..module.imports().len()]);
        let allocate = instance.unwrap().get_typed_func::<u32, ()>(&mut store, "allocate");
        allocate.unwrap().call(&mut store, frame).is_ok()
    }

    #[test]
    fn a_program_traps_when_a_frame_leaves_no_red_zone_or_wraps_around() {
        let wasm = checked(
            r#"(global $pointer (export "__stack_pointer") (mut i32) (i32.const 4096))
            (global (export "_faasm_stack_size") (mut i32) (i32.const 0))
            (global (export "_faasm_stack_low") (mut i32) (i32.const 0))"#,
        );
        let results = [0, 3968, 3969, 4112, u32::MAX].map(|it| fits(wasm.as_ref().unwrap(), it));
        assert_eq!(results, [true, true, false, false, false]);
    }

    #[test]
    fn a_library_traps_when_the_pointer_wraps_around() {
        let wasm = checked(r#"(import "env" "__stack_pointer" (global $pointer (mut i32)))"#);
        let results = [3968, 3969, 4112, 1 << 29].map(|it| fits(wasm.as_ref().unwrap(), it));
        assert_eq!(results, [true, false, false, false]);
    }

    #[test]
    fn a_program_without_bounds_is_unchanged() {
        let pointer = r#"(global $pointer (export "__stack_pointer") (mut i32) (i32.const 4096))"#;
        assert_eq!(checked(pointer), None);
    }
}
