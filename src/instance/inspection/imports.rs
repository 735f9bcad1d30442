//! The imports with which a guest reads its own stack. The sanitizers use them for their reports.

use wasmtime::{AsContextMut, Linker, Result, WasmBacktrace};

use super::capture;
use super::stack::CompiledFrame;
use super::symbols;
use crate::host::{guest, imports};
use crate::state::{Guest, InstanceState};

/// The id of a frame holds its object, its function and its offset, so the host stores nothing. A
/// module has at most a million functions.
const FUNCTION_BITS: u32 = 22;
const OFFSET_BITS: u32 = 32;

pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, "faasm", |caller| {
        sync "stack_capture"(frames: u32, max: u32) -> i32 => stack_capture(&mut caller, frames, max);
        sync "frame_describe"(frame: u64, text: u32, capacity: u32) -> i32 =>
            frame_describe(&mut caller, frame, text, capacity);
    });
    Ok(())
}

fn stack_capture(caller: &mut Guest<'_>, frames: u32, max: u32) -> Result<i32> {
    let trace = WasmBacktrace::force_capture(&*caller);
    let objects = capture::code_objects(&caller.as_context_mut());
    // With threads, a generated function wraps each import.
    let wrappers = usize::from(caller.data().thread.is_some());
    let ids = trace.frames().iter().skip(wrappers).take(max as usize).map(|frame| {
        let CompiledFrame { object, function, offset, .. } = CompiledFrame::new(frame, &objects);
        ((object as u64) << FUNCTION_BITS | u64::from(function)) << OFFSET_BITS | u64::from(offset)
    });
    let bytes: Vec<u8> = ids.flat_map(u64::to_le_bytes).collect();
    guest::write(caller, frames, &bytes)?;
    Ok(i32::try_from(bytes.len() / size_of::<u64>())?)
}

fn frame_describe(caller: &mut Guest<'_>, frame: u64, text: u32, capacity: u32) -> Result<i32> {
    let objects = capture::code_objects(&caller.as_context_mut());
    let Some(object) = objects.get((frame >> (FUNCTION_BITS + OFFSET_BITS)) as usize) else {
        return Ok(0);
    };
    let function = (frame >> OFFSET_BITS) as u32 & ((1 << FUNCTION_BITS) - 1);
    let name =
        object.module.functions().find(|it| it.index.as_u32() == function).and_then(|it| it.name);
    let mut lines = String::new();
    for source in
        symbols::source_frames(object.lines.as_deref(), function, name.as_deref(), frame as u32)
    {
        let location = source.location().map(|it| format!(" {it}")).unwrap_or_default();
        lines.push_str(&format!("{}{location}\n", source.function));
    }
    let written = &lines.as_bytes()[..lines.len().min(capacity as usize)];
    guest::write(caller, text, written)?;
    Ok(i32::try_from(written.len())?)
}
