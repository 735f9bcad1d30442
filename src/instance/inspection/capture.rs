//! Reads the frames of the thread that runs on this fiber.

use faasm_rewrite::exports::{PYTHON_RUNTIME, STACK_LOW, STACK_SIZE};
use faasm_wire::inspection::StackFrame;
use wasmtime::{FrameInfo, StoreContextMut, WasmBacktrace};

use super::python;
use super::stack::{CapturedStack, CompiledFrame, within_limits};
use super::symbols::CodeObject;
use crate::InstanceState;
use crate::host::guest;

pub fn current_stack(store: StoreContextMut<'_, InstanceState>) -> CapturedStack {
    let trace = WasmBacktrace::force_capture(&store);
    stack_with_frames(store, trace.frames())
}

/// The stack of a trap, or that of the current host call.
pub fn stack_with_frames(
    mut store: StoreContextMut<'_, InstanceState>,
    frames: &[FrameInfo],
) -> CapturedStack {
    let objects = code_objects(&store);
    let compiled = frames.iter().map(|frame| CompiledFrame::new(frame, &objects)).collect();
    let python = within_limits(python_frames(&mut store).into_iter().flatten());
    CapturedStack { objects, compiled, python }
}

/// Returns nothing while the program is being instantiated.
pub fn code_objects(store: &StoreContextMut<'_, InstanceState>) -> Vec<CodeObject> {
    let libraries = &store.data().libraries;
    let Some(program) = libraries.program else { return Vec::new() };
    let lines = libraries.program_lines.clone();
    let program = CodeObject { module: program.module(store).clone(), lines };
    let loaded = libraries
        .modules()
        .map(|it| CodeObject { module: it.module.clone(), lines: it.lines.clone() });
    std::iter::once(program).chain(loaded).collect()
}

fn python_frames(store: &mut StoreContextMut<'_, InstanceState>) -> Option<Vec<StackFrame>> {
    let program = store.data().libraries.program?;
    let mut global = |name| {
        let value = program.get_global(&mut *store, name)?.get(&mut *store);
        value.i32().map(i32::cast_unsigned)
    };
    let runtime = global(PYTHON_RUNTIME)?;
    let stack_low = global(STACK_LOW)?;
    let c_stack = stack_low..stack_low.saturating_add(global(STACK_SIZE)?);
    let memory = guest::memory_of(&*store).ok()?;
    python::frames(&|address, len| memory.read(address, len), runtime, &c_stack)
}
