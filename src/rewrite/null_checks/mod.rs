//! Makes accesses through null pointers trap.
//!
//! Address 0 is valid in WebAssembly, and protecting its page would make the host fault too. This
//! pass instead subtracts the size of a *guard* from the address of each access, and adds it to the
//! static offset. The sum is unchanged for an address above the guard. A smaller one wraps around,
//! so that the sum is 4 GiB too large, and the engine's own bounds check traps. No branch is needed.
//!
//! A module opts in with the custom section [`NULL_CHECKS_SECTION`], because other toolchains put data at low
//! addresses. Ours puts the far end of the main stack there.

#[cfg(test)]
mod tests;

use wasm_encoder::{Encode, InstructionSink, MemArg};
use wasmparser::{FunctionBody, Operator};

use crate::accesses::{MemoryAccess, TEMPORARIES, first_temporary_of};
use crate::editor::ModuleEditor;
use crate::error::Result;
use crate::exports::NULL_CHECKS_SECTION;
use crate::index::ModuleIndex;
use crate::offsets::RewrittenBody;
use crate::patch::ModulePatch;
use crate::validation::{MAX_BODY_BYTES, MAX_LOCALS};

/// An address and an offset below the guard add up to twice its size. That must fit into the part of
/// the stack beyond 8 MiB, and into the guard region of a memory, so that no explicit check is needed.
const PROGRAM_GUARD: u32 = 32 << 10;
/// A library does not know the size of its program's stack.
const LIBRARY_GUARD: u32 = 4 << 10;
/// A program with a small stack gives up at most this fraction of it.
const STACK_FRACTION: u32 = 8;
/// The largest `memory.copy` that the engine compiles to loads and stores, if its length is constant.
pub const MAX_INLINE_COPY: u32 = 128;

/// The addresses that count as null: those below this size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NullGuard(u32);

impl NullGuard {
    /// Returns `None` unless the module has opted in.
    pub fn of(module: &ModuleIndex<'_>) -> Option<Self> {
        module.custom_section(NULL_CHECKS_SECTION)?;
        if !matches!(module.memories[..], [memory] if !memory.memory64) {
            return None;
        }
        let Some(stack) = module.initial_stack_pointer() else { return Some(Self(LIBRARY_GUARD)) };
        // A power of two keeps atomic accesses aligned.
        let size = PROGRAM_GUARD.min(1 << (stack / STACK_FRACTION / 2).checked_ilog2()?);
        (size >= 16).then_some(Self(size))
    }

    /// The lowest address at which every access succeeds.
    pub fn lowest_usable_address(self) -> u32 {
        2 * self.0
    }

    /// Subtracts the guard from the address on the operand stack.
    pub fn write_subtraction(self, code: &mut InstructionSink<'_>) {
        code.i32_const(-self.0.cast_signed()).i32_add();
    }

    pub fn size(self) -> u32 {
        self.0
    }

    /// Traps if the address in a local is null.
    pub fn write_probe(self, code: &mut InstructionSink<'_>, local: u32) {
        self.write_subtraction(code.local_get(local));
        code.i32_load8_u(MemArg { offset: self.0.into(), align: 0, memory_index: 0 }).drop();
    }
}

/// Returns the module with checks, or `None` if it has not opted in. The safepoint pass checks the
/// copies and fills that it replaces.
pub(crate) fn add_null_checks(module: &ModuleIndex<'_>) -> Result<Option<Vec<u8>>> {
    let Some(guard) = NullGuard::of(module) else { return Ok(None) };
    let mut editor = ModuleEditor::new(module);
    editor.strip_debug_information();
    for (function, body) in module.defined_functions() {
        let locals = module.local_count(function, body)?;
        if locals + TEMPORARIES.len() > MAX_LOCALS {
            continue;
        }
        let checked = check_function(module.wasm, body, guard, u32::try_from(locals)?)?;
        if checked.bytes.len() <= MAX_BODY_BYTES {
            editor.replace_body(function, checked);
        }
    }
    editor.finish().map(Some)
}

/// `first_temporary` is the number of the function's own locals.
fn check_function(
    wasm: &[u8],
    body: &FunctionBody<'_>,
    guard: NullGuard,
    first_temporary: u32,
) -> Result<RewrittenBody> {
    let mut patch = ModulePatch::new(wasm, body.range());
    patch.add_locals(body, &TEMPORARIES)?;
    let mut reader = body.get_operators_reader()?;
    // The offset of the previous instruction, if it is the length of an inlined copy.
    let mut small_length = None;
    while !reader.eof() {
        let (instruction, at) = reader.read_with_offset()?;
        if let (Operator::MemoryCopy { .. }, Some(length)) = (&instruction, small_length) {
            let code = &mut InstructionSink::new(patch.replace(length..length)?);
            let target = first_temporary;
            let source = first_temporary + 1;
            code.local_set(source).local_tee(target).local_get(source);
            guard.write_probe(code, target);
            guard.write_probe(code, source);
        } else if let Some(access) = MemoryAccess::read(wasm, at)?
            && access.offset < u64::from(guard.0)
        {
            let code = &mut InstructionSink::new(patch.replace(at..at)?);
            let first = first_temporary + first_temporary_of(access.operand_type);
            let operands = first..first + access.operands;
            for local in operands.clone().rev() {
                code.local_set(local);
            }
            guard.write_subtraction(code);
            for local in operands {
                code.local_get(local);
            }
            (access.offset + u64::from(guard.0)).encode(patch.replace(access.offset_bytes)?);
        }
        let is_small = matches!(instruction, Operator::I32Const { value }
            if (1..=MAX_INLINE_COPY).contains(&value.cast_unsigned()));
        small_length = is_small.then_some(at);
    }
    patch.finish_body()
}
