//! Reads the frames of the thread that runs on this fiber.

use faasm_rewrite::exports::{PYTHON_RUNTIME, STACK_LOW, STACK_SIZE};
use faasm_wire::inspection::StackFrame;
use wasmtime::{FrameInfo, StoreContextMut, WasmBacktrace};

use super::python;
use super::symbols::{self, CodeObject};
use crate::host::guest;
use crate::state::InstanceState;

/// The most frames in a stack. A backtrace reserves memory for all of them, also at every `exit`.
pub const MAX_FRAMES: usize = 512;
/// The function in which CPython runs Python code.
const PYTHON_INTERPRETER: &str = "_PyEval_EvalFrameDefault";

#[derive(Default)]
pub struct CapturedStack {
    /// The program, followed by its libraries.
    pub objects: Vec<CodeObject>,
    /// Innermost first.
    pub compiled: Vec<CompiledFrame>,
    pub python: Vec<StackFrame>,
}

pub struct CompiledFrame {
    /// An index of [`CapturedStack::objects`].
    pub object: usize,
    pub function: u32,
    pub name: Option<String>,
    /// The offset of the instruction in the module.
    pub offset: u32,
}

impl CapturedStack {
    pub fn capture(store: StoreContextMut<'_, InstanceState>) -> Self {
        let trace = WasmBacktrace::force_capture(&store);
        Self::with_frames(store, trace.frames())
    }

    /// The stack of a trap, or that of the current host call.
    pub fn with_frames(
        mut store: StoreContextMut<'_, InstanceState>,
        frames: &[FrameInfo],
    ) -> Self {
        let objects = code_objects(&store);
        let compiled = frames.iter().map(|frame| CompiledFrame::new(frame, &objects)).collect();
        Self { objects, compiled, python: python_frames(&mut store).unwrap_or_default() }
    }

    /// The frames with their source lines, innermost first.
    pub fn frames(&self) -> Vec<StackFrame> {
        with_python(self.compiled_frames(), &self.python)
    }

    pub fn compiled_frames(&self) -> Vec<StackFrame> {
        self.compiled.iter().flat_map(|frame| self.source_frames(frame)).collect()
    }

    pub fn source_frames(&self, frame: &CompiledFrame) -> Vec<StackFrame> {
        let lines = self.objects.get(frame.object).and_then(|object| object.lines.as_deref());
        symbols::source_frames(lines, frame.function, frame.name.as_deref(), frame.offset)
    }
}

impl CompiledFrame {
    pub fn new(frame: &FrameInfo, objects: &[CodeObject]) -> Self {
        let is_same = |it: &CodeObject| wasmtime::Module::same(&it.module, frame.module());
        Self {
            object: objects.iter().position(is_same).unwrap_or(usize::MAX),
            function: frame.func_index(),
            name: frame.func_name().map(str::to_owned),
            offset: frame.module_offset().and_then(|it| u32::try_from(it).ok()).unwrap_or(0),
        }
    }
}

/// Replaces the interpreter and its callers with the frames of the Python code that it runs.
pub fn with_python(mut compiled: Vec<StackFrame>, python: &[StackFrame]) -> Vec<StackFrame> {
    if !python.is_empty() {
        let interpreter = compiled.iter().position(|it| it.function == PYTHON_INTERPRETER);
        compiled.truncate(interpreter.unwrap_or(0));
        compiled.extend_from_slice(python);
    }
    compiled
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
