//! Room for the host in a guest's memory.

use std::sync::Arc;

use wasmtime::{AsContextMut, Caller, Func, TypedFunc, Val};

use super::{calls, guest};
use crate::errno::{CallError, Errno};
use crate::instance::memory::handle::MemoryHandle;
use crate::instance::memory::regions::{InstanceRegions, RegionKind};
use crate::instance::{InstanceState, exports, threads};
use crate::memfd::PAGE;

/// Allocates guest memory with the guest's own `malloc`; 0 when it has none left.
/// `FAASM_ENOSYS` when the module does not export `malloc`. An error ends the call.
pub async fn malloc(
    caller: &mut Caller<'_, InstanceState>,
    len: u32,
) -> wasmtime::Result<Result<u32, Errno>> {
    match function::<u32, u32>(caller, exports::MALLOC) {
        Some(malloc) => call_back(caller, &malloc, len).await.map(Ok),
        None => Ok(Err(Errno::NoSys)),
    }
}

/// Maps a region of at least `bytes` bytes into the guest's memory, growing it where there is no
/// room; gives its address. An error ends the call.
///
/// The guest's libc takes all memory below `memory.size` for its heap at its first `malloc`, so
/// that has to happen before the first growth: `FAASM_ENOSYS` when the module does not export
/// `malloc`.
pub async fn map(
    caller: &mut Caller<'_, InstanceState>,
    bytes: u64,
    kind: RegionKind,
) -> wasmtime::Result<Result<u32, Errno>> {
    if let Some(address) = try_map(caller, bytes, &kind)? {
        return Ok(address);
    }
    if !caller.data().primed {
        match malloc(caller, 1).await? {
            Ok(pointer) => free(caller, pointer).await?,
            Err(error) => return Ok(Err(error)),
        }
        caller.data_mut().primed = true;
    }
    if !grow(caller, bytes)? {
        return Ok(Err(Errno::NoMem));
    }
    Ok(try_map(caller, bytes, &kind)?.unwrap_or(Err(Errno::NoMem)))
}

/// The memory as others may reach it; they hold it until the instance ends.
pub fn door(caller: &mut Caller<'_, InstanceState>) -> wasmtime::Result<Arc<MemoryHandle>> {
    let memory = guest::memory(caller)?;
    let size = memory.size;
    if let Some(door) = &caller.data().door {
        // SAFETY: `size` bytes are accessible, and it never shrinks.
        unsafe { door.grown(size) };
        return Ok(door.clone());
    }
    let base = memory.base();
    // SAFETY: the store keeps the memory until it is dropped, and closes the handle before that
    // (`WasmInstance`; with threads `ThreadGroup`); `size` bytes of it are accessible, and it never shrinks.
    let door = Arc::new(unsafe { MemoryHandle::open(base, size) });
    caller.data_mut().door = Some(door.clone());
    Ok(door)
}

/// Un-maps the region at this address; `false` when none starts there.
pub fn unmap(caller: &mut Caller<'_, InstanceState>, address: u32) -> bool {
    caller.data_mut().regions.release(u64::from(address))
}

/// A region in the room that there is; `None` when there is none.
fn try_map(
    caller: &mut Caller<'_, InstanceState>,
    bytes: u64,
    kind: &RegionKind,
) -> wasmtime::Result<Option<Result<u32, Errno>>> {
    let base = guest::memory(caller)?.base();
    let regions = &mut caller.data_mut().regions;
    // SAFETY: `base` is the memory of the instance whose store holds these regions, and `grow`
    // gave them only ranges that this memory was grown by. Host calls hold no reference into it.
    let mapped = unsafe { regions.map(base, bytes, kind.clone()) };
    Ok(match mapped {
        Ok(None) => None,
        Ok(Some(range)) => Some(u32::try_from(range.start).map_err(|_| Errno::NoMem)),
        Err(error) => {
            tracing::warn!(%error, "a region could not be mapped");
            Some(Err(Errno::NoMem))
        }
    })
}

/// Grows the memory for the host; `false` when it cannot.
fn grow(caller: &mut Caller<'_, InstanceState>, bytes: u64) -> wasmtime::Result<bool> {
    let Some(len) = InstanceRegions::pages(bytes) else { return Ok(false) };
    let own = caller.data().thread.is_none().then(|| guest::own_memory(caller)).transpose()?;
    caller.data_mut().growth.for_region(true);
    let grown = match own {
        Some(memory) => memory.grow(caller.as_context_mut(), len / PAGE).ok(),
        None => threads::imports::grow(caller.data_mut(), len / PAGE),
    };
    caller.data_mut().growth.for_region(false);
    let Some(pages) = grown else { return Ok(false) };
    let start = pages * PAGE;
    caller.data_mut().regions.grown(start..start + len);
    let size = guest::memory(caller)?.size;
    if let Some(door) = &caller.data().door {
        // SAFETY: the memory has just grown to this size, and never shrinks.
        unsafe { door.grown(size) };
    }
    Ok(true)
}

/// Gives memory of `malloc` back.
pub async fn free(caller: &mut Caller<'_, InstanceState>, pointer: u32) -> wasmtime::Result<()> {
    match function::<u32, ()>(caller, exports::FREE) {
        Some(free) => call_back(caller, &free, pointer).await,
        None => Ok(()),
    }
}

/// Most calls back into a guest at once, each within the one before: each takes a stack.
const MOST_NESTED: u32 = 8;

/// Begins to call back; who does it takes 1 from `callbacks` when the guest is back.
pub fn enter(caller: &mut Caller<'_, InstanceState>) -> wasmtime::Result<()> {
    let nested = &mut caller.data_mut().callbacks;
    if *nested >= MOST_NESTED {
        return Err(wasmtime::Error::msg(format!(
            "callbacks of the function made calls that need callbacks themselves, {MOST_NESTED} \
             deep",
        )));
    }
    *nested += 1;
    let state = caller.data_mut();
    if let Some(thread) = &state.thread
        && state.callback_stacks.len() < state.callbacks as usize
    {
        let place = thread.group.mapping(state).ok_or_else(|| {
            let why = "a callback needs a stack, and the user has all the mappings that it may have \
                       on this node; use fewer threads";
            calls::stop(CallError::new(Errno::Limit, why))
        })?;
        state.callback_stacks.push(place);
    }
    Ok(())
}

/// Calls the guest within its host call.
async fn call_back<P, R>(
    caller: &mut Caller<'_, InstanceState>,
    function: &TypedFunc<P, R>,
    params: P,
) -> wasmtime::Result<R>
where
    P: wasmtime::WasmParams + Sync,
    R: wasmtime::WasmResults + Sync,
{
    enter(caller)?;
    // It may wait for a lock of its own that another thread has, which needs the resources to go on.
    caller.data_mut().release();
    let result = function.call_async(caller.as_context_mut(), params).await;
    back(caller).await;
    result
}

/// The guest is back from a callback, whatever came of it.
async fn back(caller: &mut Caller<'_, InstanceState>) {
    caller.data_mut().callbacks -= 1;
    caller.data_mut().hold().await;
}

/// Calls a function of the guest within its host call, whatever its type. An error ends the call.
pub async fn call_back_any(
    caller: &mut Caller<'_, InstanceState>,
    function: &Func,
    params: &[Val],
    results: &mut [Val],
) -> wasmtime::Result<()> {
    enter(caller)?;
    caller.data_mut().release();
    let result = function.call_async(caller.as_context_mut(), params, results).await;
    back(caller).await;
    result
}

fn function<P, R>(caller: &mut Caller<'_, InstanceState>, name: &str) -> Option<TypedFunc<P, R>>
where
    P: wasmtime::WasmParams,
    R: wasmtime::WasmResults,
{
    let function = guest::export(caller, name)?.into_func()?;
    function.typed(&*caller).ok()
}
