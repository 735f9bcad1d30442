//! Inserts overflow checks for the C stack before compilation.
//!
//! The C stack is in linear memory, which has no guard pages. Instead, each instruction that may
//! lower the stack pointer is followed by a check that traps if the pointer has left the stack. A
//! function writes the pointer before it uses its frame, so the trap precedes any damage, however
//! large the frame is.
//!
//! A program opts in by exporting the globals [`STACK_LOW`] and [`STACK_SIZE`]. They are
//! initialized here for the main thread, and every other thread sets its own when it starts.

use wasm_encoder::{BlockType, InstructionSink};
use wasmparser::{ExternalKind, Operator, TypeRef, ValType};

use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::exports::{STACK_LOW, STACK_POINTER, STACK_SIZE};
use crate::index::{ModuleIndex, i32_constant};
use crate::null_checks::NullGuard;
use crate::patch::Immediate;

/// The bytes below the stack pointer that LLVM lets a leaf function use without moving it.
pub const RED_ZONE: i32 = 128;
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
pub fn add_stack_checks(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    let mut editor = ModuleEditor::new(module);
    let checks =
        StackChecks::for_library(module).or_else(|| StackChecks::for_program(module, &mut editor));
    let Some(checks) = checks else { return Ok(None) };
    // An epilogue adds a positive constant to the pointer, and needs no check.
    let (mut after_constant, mut after_increase) = (false, false);
    editor.patch_code(|instruction, at, patch| {
        if let Operator::GlobalSet { global_index } = *instruction
            && global_index == checks.pointer
            && !after_increase
        {
            checks.write_check(InstructionSink::new(patch.replace(at.end..at.end)?));
        }
        after_increase = after_constant && matches!(instruction, Operator::I32Add);
        after_constant = matches!(instruction, Operator::I32Const { value: 0.. });
        Ok(())
    })?;
    editor.strip_debug_information();
    editor.finish().map(Some)
}

struct StackChecks {
    /// The index of the stack pointer.
    pointer: u32,
    bounds: StackBounds,
}

impl StackChecks {
    fn for_library(module: &ModuleIndex<'_>) -> Option<Self> {
        let globals = module.imports.iter().filter_map(|import| match import.ty {
            TypeRef::Global(global) => Some((import.name, global.content_type)),
            _ => None,
        });
        let (pointer, _) = (0..).zip(globals).find(|it| it.1 == (STACK_POINTER, ValType::I32))?;
        Some(Self { pointer, bounds: StackBounds::Library })
    }

    /// Also initializes the bounds.
    fn for_program(module: &ModuleIndex<'_>, editor: &mut ModuleEditor<'_>) -> Option<Self> {
        // The index of a global, and the offset and value of the operand of its `i32.const`.
        let find = |name| {
            let index = module.export(name, ExternalKind::Global)?;
            let (_, global) =
                module.globals.get(index.checked_sub(module.imported_globals)? as usize)?;
            let operand = global.init_expr.get_binary_reader().original_position() + 1;
            Some((index, operand, i32_constant(&global.init_expr)?))
        };
        let (pointer, _, top) = find(STACK_POINTER)?;
        let ((low, low_operand, _), (size, size_operand, _)) =
            (find(STACK_LOW)?, find(STACK_SIZE)?);
        // The linker puts the main thread's stack at address 0.
        let unusable = NullGuard::of(module).map_or(0, NullGuard::lowest_usable_address);
        let lowest = unusable.cast_signed() + RED_ZONE;
        editor.set(low_operand, Immediate::I32(lowest));
        editor.set(size_operand, Immediate::I32(top.wrapping_sub(lowest)));
        Some(Self { pointer, bounds: StackBounds::Program { low, size } })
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

#[cfg(test)]
mod tests {
    use wasmtime::{Engine, Global, GlobalType, Instance, Mutability, Store, Val};

    use super::*;

    const ALLOCATE: &str = r#"(func (export "allocate") (param i32)
        (global.set $pointer (i32.sub (global.get $pointer) (local.get 0))))"#;

    fn checked(parts: &str) -> Option<Vec<u8>> {
        let wasm = wat::parse_str(format!("(module {parts} {ALLOCATE})")).unwrap();
        add_stack_checks(&ModuleIndex::parse(&wasm).unwrap()).unwrap()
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
