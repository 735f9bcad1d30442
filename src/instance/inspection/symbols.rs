//! Finds the functions, files and lines of a compiled frame. Pure.

use std::sync::Arc;

use faasm_rewrite::exports::GENERATED_PREFIX;
use faasm_rewrite::{LineTable, preemption};
use faasm_wire::inspection::{StackFrame, StackFrameKind};
use wasmtime::Module;

use super::names;

/// The encoded [`LineTable`] of a module that has debug information.
pub type ModuleLines = Option<Arc<[u8]>>;

/// A program or a library.
#[derive(Clone)]
pub struct CodeObject {
    pub module: Module,
    pub lines: ModuleLines,
}

/// The frames of the instruction at `offset` in a function: first those that were inlined into it.
/// The functions that the host has generated have none.
pub fn source_frames(
    lines: Option<&[u8]>,
    function: u32,
    name: Option<&str>,
    offset: u32,
) -> Vec<StackFrame> {
    let name = match name {
        Some(name) if name.starts_with(GENERATED_PREFIX) => return Vec::new(),
        Some(name) => names::readable_name(name),
        None => format!("function {}", function.saturating_sub(preemption::IMPORTS.len() as u32)),
    };
    let mut own =
        StackFrame { function: name, file: String::new(), line: 0, kind: StackFrameKind::Compiled };
    let mut frames = Vec::new();
    for place in lines.and_then(LineTable::parse).unwrap_or_default().find(offset) {
        let file = names::printable(place.file);
        let Some(inlined) = place.inlined else {
            own.file = file;
            own.line = place.line;
            break;
        };
        let function = names::readable_name(inlined);
        frames.push(StackFrame { function, file, line: place.line, kind: StackFrameKind::Inlined });
    }
    frames.push(own);
    frames
}
