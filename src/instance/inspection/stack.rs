//! The frames that were read from a thread.

use faasm_wire::inspection::StackFrame;
use wasmtime::FrameInfo;

use super::names;
use super::symbols::{self, CodeObject};

/// The most frames in a stack. A backtrace reserves memory for all of them, also at every `exit`.
pub const MAX_FRAMES: usize = 512;
/// The most text in a stack. Each frame of a module can stand for 64 inlined ones with long names.
const MAX_TEXT_BYTES: usize = 48 << 10;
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
    /// The frames with their source lines, innermost first.
    pub fn frames(&self) -> Vec<StackFrame> {
        with_python(self.compiled_frames(), &self.python)
    }

    pub fn compiled_frames(&self) -> Vec<StackFrame> {
        within_limits(self.compiled.iter().flat_map(|frame| self.source_frames(frame)))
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
            name: frame.func_name().map(names::printable),
            offset: frame.module_offset().and_then(|it| u32::try_from(it).ok()).unwrap_or(0),
        }
    }
}

/// Replaces the interpreter and its callers with the frames of the Python code that it runs.
pub fn with_python(mut compiled: Vec<StackFrame>, python: &[StackFrame]) -> Vec<StackFrame> {
    if !python.is_empty() {
        let interpreter = compiled.iter().position(|it| it.function == PYTHON_INTERPRETER);
        compiled.truncate(interpreter.unwrap_or(0));
        return within_limits(compiled.into_iter().chain(python.iter().cloned()));
    }
    compiled
}

/// Takes the innermost frames that a stack may have, and evaluates no others.
pub fn within_limits(frames: impl Iterator<Item = StackFrame>) -> Vec<StackFrame> {
    let mut kept = Vec::new();
    let mut bytes = 0;
    for frame in frames.take(MAX_FRAMES) {
        bytes += text_bytes(&frame);
        kept.push(frame);
        if bytes >= MAX_TEXT_BYTES {
            break;
        }
    }
    kept
}

/// Whether a stack has as much text as it may.
pub fn is_at_text_limit(frames: &[StackFrame]) -> bool {
    frames.iter().map(text_bytes).sum::<usize>() >= MAX_TEXT_BYTES
}

pub fn memory_bytes(frames: &[StackFrame]) -> usize {
    size_of_val(frames) + frames.iter().map(text_bytes).sum::<usize>()
}

fn text_bytes(frame: &StackFrame) -> usize {
    frame.function.len() + frame.file.len()
}
