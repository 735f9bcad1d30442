//! The indices of the items that instrumentation adds to a module.

use wasm_encoder::{BlockType, Function, InstructionSink, MemArg};
use wasmparser::types::TypesRef;

use crate::instance::renumbering::{Insertion, Renumbering};

/// The module from which the two added imports come. A guest cannot import from it.
pub const IMPORT_MODULE: &str = "faasm:preemption";
/// A shared memory whose first word is the current tick.
pub const TICKS_IMPORT: &str = "ticks";
/// A function that lets the host preempt the guest, and then returns the current tick.
pub const YIELD_IMPORT: &str = "yield";

/// The most integers, and floats or vectors, that a safepoint saves: about as many as registers.
pub const INTEGER_SLOTS: u32 = 12;
pub const VECTOR_SLOTS: u32 = 16;

/// The imports are appended to the module's own, and all other items to their sections.
#[derive(Clone, Copy)]
pub struct Layout {
    pub renumbering: Renumbering,
    /// The types of the yield import, the poll function and the bulk functions start here.
    pub first_type: u32,
    /// The global that holds the tick at the last yield. The slots follow it.
    pub last_tick: u32,
    /// The index of the poll function, which the bulk functions follow.
    pub poll: u32,
    /// Whether the guest's first memory exists and has 32-bit addresses.
    pub has_memory32: bool,
}

impl Layout {
    pub fn new(types: TypesRef<'_>, imported_functions: u32, imported_memories: u32) -> Self {
        Self {
            renumbering: Renumbering {
                functions: Insertion { index: imported_functions, count: 1 },
                memories: Insertion { index: imported_memories, count: 1 },
            },
            first_type: types.core_type_count_in_module(),
            last_tick: types.global_count(),
            poll: types.function_count() + 1,
            has_memory32: types.memory_count() > 0 && !types.memory_at(0).memory64,
        }
    }

    pub fn guest_memory(&self) -> u32 {
        self.renumbering.memories.apply(0)
    }

    pub fn integer_slot(&self, slot: u32) -> u32 {
        self.last_tick + 1 + slot
    }

    pub fn vector_slot(&self, slot: u32) -> u32 {
        self.integer_slot(INTEGER_SLOTS) + slot
    }

    /// Pushes the current tick. The load is atomic, so that the compiler cannot remove it or move
    /// it out of a loop.
    pub fn load_tick<'a, 'b>(
        &self,
        code: &'a mut InstructionSink<'b>,
    ) -> &'a mut InstructionSink<'b> {
        let memory_index = self.renumbering.memories.index;
        code.i32_const(0).i32_atomic_load(MemArg { offset: 0, align: 2, memory_index })
    }

    /// The function that yields if there has been a tick since the last yield. Safepoints do not
    /// call the import themselves, because Cranelift would keep its address in their registers.
    pub fn poll_function(&self) -> Function {
        let mut function = Function::new([]);
        let code = &mut function.instructions();
        self.load_tick(code).global_get(self.last_tick).i32_ne().if_(BlockType::Empty);
        code.call(self.renumbering.functions.index).global_set(self.last_tick).end().end();
        function
    }
}
