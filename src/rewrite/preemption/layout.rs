//! The items that instrumentation adds to a module, and their indices.

use wasm_encoder::{BlockType, Function, InstructionSink};

use crate::editor::Renumbering;
use crate::index::ModuleIndex;
use crate::null_checks::NullGuard;

/// The module from which the added imports come. A guest cannot import from it.
pub const IMPORT_MODULE: &str = "faasm:preemption";
/// Returns whether the time slice is over. It is separate, because a call that cannot wait is cheap.
pub const CHECK_IMPORT: &str = "check";
/// Lets other guests run, and aborts a call that was cancelled.
pub const YIELD_IMPORT: &str = "yield";
pub const IMPORTS: [&str; 2] = [CHECK_IMPORT, YIELD_IMPORT];
/// The global that holds the remaining budget.
pub const BUDGET_EXPORT: &str = "faasm.budget";

/// The number of instructions between two checks. They take several microseconds, which is short
/// beside a time slice and long beside a check.
pub const BUDGET: u32 = 1 << 16;

/// The most integers, and floats or vectors, that a safepoint saves: about as many as registers.
pub const INTEGER_SLOTS: u32 = 12;
pub const VECTOR_SLOTS: u32 = 16;

/// The imports are appended to the module's own, and all other items to their sections.
#[derive(Clone, Copy)]
pub struct Layout {
    pub renumbering: Renumbering,
    /// The index of the budget, which the slots follow.
    pub budget: u32,
    /// The index of the poll function, which the bulk functions follow.
    pub poll: u32,
    /// Whether the guest's first memory exists and has 32-bit addresses.
    pub has_memory32: bool,
    pub null_guard: Option<NullGuard>,
}

impl Layout {
    pub fn new(module: &ModuleIndex<'_>) -> Self {
        let count = IMPORTS.len() as u32;
        Self {
            renumbering: Renumbering { index: module.imported_functions, count },
            budget: module.global_count(),
            poll: module.functions.len() as u32 + count,
            has_memory32: module.memories.first().is_some_and(|it| !it.memory64),
            null_guard: NullGuard::of(module),
        }
    }

    pub fn integer_slot(&self, slot: u32) -> u32 {
        self.budget + 1 + slot
    }

    pub fn vector_slot(&self, slot: u32) -> u32 {
        self.integer_slot(INTEGER_SLOTS) + slot
    }

    /// Replaces the budget and a charge on the operand stack by whether the rest is exhausted, and
    /// stores that rest.
    pub fn write_charge(&self, code: &mut InstructionSink<'_>) {
        code.i32_sub().global_set(self.budget).global_get(self.budget).i32_const(0).i32_le_s();
    }

    /// The function that yields if the time slice is over, and renews the budget. Safepoints do not
    /// call the imports themselves, because Cranelift would keep their addresses in registers.
    pub fn poll_function(&self) -> Function {
        let (mut function, check) = (Function::new([]), self.renumbering.index);
        let code = &mut function.instructions();
        code.call(check).if_(BlockType::Empty).call(check + 1).end();
        code.i32_const(BUDGET.cast_signed()).global_set(self.budget).end();
        function
    }
}
