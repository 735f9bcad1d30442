//! Imports of module `faasm` for input, output and chained calls.

use std::time::Duration;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::MAX_NAME_LEN;
use faasm_wire::calls::scheduling::SchedulingOptions;
use wasmtime::{Extern, Linker, Ref};

use super::waits::{self, WaitScope, suspend};
use super::wasi::{endpoint, stdout};
use super::{chain_options, guest, imports, interrupts, try_errno};
use crate::interruption::InterruptScope;
use crate::task::MAX_INPUT;
use crate::termination::abort_call;
use crate::{ChainTarget, Guest, GuestThread, InstanceState, WaitKind};

/// The maximum number of handles in one `await_any`, which is as many calls as one call may chain.
const MAX_AWAITED_CALLS: u32 = 100_000;
/// In place of a handle, this asks `error_size` and `error_read` why a call could not be chained.
const LAST_CHAIN: u32 = u32::MAX;
/// In place of a handle, this asks `output_size` for the cluster's protocol version. Version 0.3
/// returns `FAASM_EINVAL`, whereas an import that it lacks would trap.
const PROTOCOL_PROBE: u32 = 1 << 31;

type CallCode = wasmtime::Result<i32>;

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    add_scheduling(linker)?;
    add_supervision(linker)?;
    imports!(linker, "faasm", |caller| {
        sync "process_id"() -> u32 => Ok(caller.data_mut().process_id());
        async "input_size"() -> i32 => input_size(&mut caller).await;
        async "input_read"(at: u32, len: u32) -> i32 => input_read(&mut caller, at, len).await;
        async "output_write"(at: u32, len: u32) -> i32 =>
            return_code(output_write(&mut caller, at, len).await);
        effect "chain_name"(name: u32, name_len: u32, input: u32, len: u32) -> i32 => {
            let name = match name_len as usize {
                1..=MAX_NAME_LEN => guest::read(&mut caller, name, name_len)?,
                _ => return Ok(Errno::Inval.code()),
            };
            return_code(chain_name(&mut caller, &name, input, len).await)
        };
        effect "chain_mpi"(name: u32, name_len: u32, ranks: u32, input: u32, len: u32) -> i32 => {
            let name = match name_len as usize {
                1..=MAX_NAME_LEN => guest::read(&mut caller, name, name_len)?,
                _ => return Ok(Errno::Inval.code()),
            };
            let Ok(name) = std::str::from_utf8(&name) else { return Ok(Errno::Inval.code()) };
            return_code(chain(&mut caller, ChainTarget::Ranks(name, ranks), input, len).await)
        };
        effect "chain_ptr"(index: u32, input: u32, len: u32) -> i32 =>
            return_code(chain(&mut caller, ChainTarget::Table(index), input, len).await);
        effect "cancel"(call: u32) -> i32 =>
            Ok(caller.data().host.cancel(call).map_or_else(Errno::code, |()| 0));
        sync "call_release"(call: u32) -> i32 => {
            let state = caller.data_mut();
            state.child_output.take_if(|(cached, _)| *cached == call);
            state.logged_failures.remove(&call);
            Ok(state.host.release_child(call).map_or_else(Errno::code, |()| 0))
        };
        async "await"(call: u32, ms: i64) -> i32 => Ok(wait(&mut caller, call, ms).await);
        async "await_any"(ids: u32, n: u32, ms: i64) -> i32 =>
            wait_any(&mut caller, ids, n, ms).await;
        async "output_size"(call: u32) -> i64 => Ok(output_size(&mut caller, call).await);
        async "output_read"(call: u32, at: u32, len: u32) -> i32 =>
            match output(&mut caller, call).await {
                Ok(bytes) => copy_out(&mut caller, &bytes, at, len).await,
                Err(error) => Ok(error.code()),
            };
        sync "error_size"(call: u32) -> i32 =>
            Ok(error_text(caller.data(), call).map_or_else(Errno::code, |it| saturating_i32(it.len())));
        sync "error_read"(call: u32, at: u32, len: u32) -> i32 => {
            let text = error_text(caller.data(), call);
            write_text(&mut caller, text, at, len)
        };
    });
    Ok(())
}

/// Registers the imports with which a guest directs and observes the scheduling of its children.
fn add_scheduling(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        effect "chain_name_with"(
            name: u32, name_len: u32, input: u32, len: u32, options: u32,
        ) -> i32 => {
            // The host rejects a name that is too long or not ASCII, with a message.
            let name = guest::read(&mut caller, name, name_len.min(MAX_NAME_LEN as u32 + 1))?;
            let name = String::from_utf8_lossy(&name);
            chain_with(&mut caller, ChainTarget::Name(&name), (input, len), options).await
        };
        effect "chain_ptr_with"(index: u32, input: u32, len: u32, options: u32) -> i32 =>
            chain_with(&mut caller, ChainTarget::Table(index), (input, len), options).await;
        // Returns 1 if the child exceeded its run-time limit.
        sync "call_limit"(call: u32) -> i32 => Ok(match caller.data().host.child_error(call) {
            Ok(error) => i32::from(error == Some(CallError::run_time_limit())),
            Err(error) => error.code(),
        });
        sync "call_wait_reason"(call: u32, at: u32, len: u32) -> i32 => {
            let reason = caller.data().host.child_wait_reason(call);
            write_text(&mut caller, reason.map(Option::unwrap_or_default), at, len)
        };
        // Sleeps between two polls for the result of a call that is not a child.
        async "await_external"(ms: u32) -> i32 => {
            let _scope = WaitScope::begin(caller.data(), WaitKind::Child);
            let sleep = tokio::time::sleep(Duration::from_millis(ms.into()));
            match waits::interruptible(&mut caller, sleep).await {
                Ok(()) | Err(waits::Interrupted) => Ok(0),
            }
        };
        sync "cluster_cores"() -> u32 => Ok(caller.data().host.cluster_cores());
    });
    Ok(())
}

/// Registers the imports with which a guest stops its children, and learns what they have printed.
fn add_supervision(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        effect "call_interrupt"(call: u32, is_recursive: u32) -> i32 => {
            let scope = InterruptScope::new(is_recursive != 0);
            Ok(caller.data().host.interrupt(call, scope).map_or_else(Errno::code, |()| 0))
        };
        sync "call_logs_keep"() -> () => {
            caller.data().host.keep_child_logs();
            Ok(())
        };
        // Copies the end of the log, as far as it fits.
        async "call_log_read"(call: u32, at: u32, len: u32) -> i32 => {
            let host = caller.data().host.clone();
            match suspend(&mut caller, host.child_log(call)).await {
                Ok(log) => {
                    let end = &log[log.len().saturating_sub(len as usize)..];
                    copy_out(&mut caller, end, at, len).await
                }
                Err(error) => Ok(error.code()),
            }
        };
    });
    Ok(())
}

async fn output_size(caller: &mut Guest<'_>, call: u32) -> i64 {
    let size = match call {
        PROTOCOL_PROBE => caller.data().host.cluster_protocol().map(i64::from).ok_or(Errno::Inval),
        _ => output(caller, call).await.map(|it| i64::try_from(it.len()).unwrap_or(i64::MAX)),
    };
    size.unwrap_or_else(|error| error.code().into())
}

fn error_text(state: &InstanceState, call: u32) -> Result<String, Errno> {
    match &state.chain_error {
        Some(error) if call == LAST_CHAIN => Ok(error.to_string()),
        _ => state.host.error_text(call),
    }
}

/// Copies up to `len` bytes of a text to the guest, and returns the number copied.
fn write_text(caller: &mut Guest<'_>, text: Result<String, Errno>, ptr: u32, len: u32) -> CallCode {
    let text = match text {
        Ok(text) => text,
        Err(error) => return Ok(error.code()),
    };
    let count = text.len().min(len as usize);
    guest::write(caller, ptr, &text.as_bytes()[..count])?;
    Ok(saturating_i32(count))
}

pub async fn input_size(caller: &mut Guest<'_>) -> CallCode {
    Ok(saturating_i32(endpoint::whole_input(caller).await?.len()))
}

/// Copies up to `len` bytes of the input to the guest, and returns the number copied.
pub async fn input_read(caller: &mut Guest<'_>, ptr: u32, len: u32) -> CallCode {
    let input = endpoint::whole_input(caller).await?;
    copy_out(caller, &input, ptr, len).await
}

/// Replaces the call's output. The call fails if the output exceeds the function's limit. In a call
/// that serves HTTP, it appends to the response instead.
pub async fn output_write(
    caller: &mut Guest<'_>,
    ptr: u32,
    len: u32,
) -> wasmtime::Result<Result<i32, Errno>> {
    guest::check(caller, ptr, len)?;
    if caller.data().host.endpoint().is_some() {
        return Box::pin(endpoint::write_output(caller, ptr, len)).await.map(|()| Ok(0));
    }
    let state = caller.data_mut();
    if u64::from(len) > state.limits.output {
        let detail = format!(
            "output of {len} bytes exceeds the function's limit of {} bytes; raise it with \
             --output when uploading",
            state.limits.output
        );
        return Err(abort_call(CallError::new(Errno::Limit, detail)));
    }
    stdout::redirect_to_log(state).map_err(wasmtime::Error::new)?;
    let before = state.output.len() as u64;
    state.memory_account.discharge(before);
    state.output = Bytes::new();
    if !state.charge_memory(u64::from(len)).await {
        return Ok(Err(Errno::NoMem));
    }
    let bytes = guest::read_large(caller, ptr, len).await?;
    // Another thread may have written an output during a wait for memory.
    let replaced = std::mem::replace(&mut caller.data_mut().output, Bytes::from(bytes));
    caller.data_mut().memory_account.discharge(replaced.len() as u64);
    Ok(Ok(0))
}

/// Chains a call to another function of the same user.
pub async fn chain_name(
    caller: &mut Guest<'_>,
    name: &[u8],
    input: u32,
    len: u32,
) -> wasmtime::Result<Result<i32, Errno>> {
    let Ok(name) = std::str::from_utf8(name) else { return Ok(Err(Errno::Inval)) };
    chain(caller, ChainTarget::Name(name), input, len).await
}

/// Chains a call and returns its handle.
pub async fn chain(
    caller: &mut Guest<'_>,
    target: ChainTarget<'_>,
    input: u32,
    len: u32,
) -> wasmtime::Result<Result<i32, Errno>> {
    Ok(create_child(caller, target, (input, len), None).await?.map_err(|error| error.code))
}

/// Like [`chain`], with the address of the options. The reason for a failure is kept and logged.
async fn chain_with(
    caller: &mut Guest<'_>,
    target: ChainTarget<'_>,
    input: (u32, u32),
    options: u32,
) -> CallCode {
    let chained = match chain_options::read(caller, options)? {
        Ok(options) => create_child(caller, target, input, Some(Box::new(options))).await?,
        Err(error) => Err(error),
    };
    Ok(chained.unwrap_or_else(|error| {
        let state = caller.data_mut();
        // A guest may retry after backpressure, which must not fill its log.
        let is_backpressure = matches!(error.code, Errno::Full | Errno::Quota);
        if !is_backpressure && state.chain_error.as_deref() != Some(&error) {
            state.log_host_message(&format!("faasm: failed to chain a call: {error}\n"));
        }
        state.chain_error.insert(Box::new(error)).code.code()
    }))
}

async fn create_child(
    caller: &mut Guest<'_>,
    target: ChainTarget<'_>,
    (input, len): (u32, u32),
    options: Option<Box<SchedulingOptions>>,
) -> wasmtime::Result<Result<i32, CallError>> {
    let input = try_errno!(read_input(caller, input, len).await?);
    if let ChainTarget::Table(index) = target
        && !is_chainable(caller, index)
    {
        let detail = format!("function pointer {index} is not a function of type int (*)(void)");
        return Ok(Err(CallError::new(Errno::Inval, detail)));
    }
    let host = caller.data().host.clone();
    let chained = match options {
        Some(options) => host.chain_with(target, input, *options),
        None => host.chain(target, input),
    };
    Ok(suspend_for_child(caller, chained).await.and_then(child_handle))
}

/// Copies the input of a child out of the guest.
pub(super) async fn read_input(
    caller: &mut Guest<'_>,
    ptr: u32,
    len: u32,
) -> wasmtime::Result<Result<Bytes, CallError>> {
    guest::check(caller, ptr, len)?;
    if len > MAX_INPUT {
        let detail = format!("the input of {len} bytes exceeds the limit of {MAX_INPUT} bytes");
        return Ok(Err(CallError::new(Errno::TooBig, detail)));
    }
    Ok(Ok(guest::read_large(caller, ptr, len).await?.into()))
}

pub(super) fn child_handle(handle: u32) -> Result<i32, CallError> {
    let exhausted = |_| CallError::new(Errno::Full, "the call has no more handles for children");
    i32::try_from(handle).map_err(exhausted)
}

/// Awaits a future of the [`CallHost`](crate::CallHost), which itself knows that the call blocks.
pub(super) async fn suspend_for_child<T>(
    caller: &mut Guest<'_>,
    future: impl Future<Output = T>,
) -> T {
    let _scope = WaitScope::begin(caller.data(), WaitKind::Child);
    suspend(caller, future).await
}

/// Whether the caller's table has a function of the right type at `index`. An entry that was added
/// at run time passes this check, but is rejected by the new instance, which does not have it.
fn is_chainable(caller: &mut Guest<'_>, index: u32) -> bool {
    let table = guest::export(caller, "__indirect_function_table").and_then(Extern::into_table);
    let entry = table.and_then(|table| table.get(&mut *caller, u64::from(index)));
    let Some(Ref::Func(Some(function))) = entry else { return false };
    function.typed::<(), i32>(&*caller).is_ok()
}

/// Waits for a child, and returns its result or an error code. A negative `ms` waits until the call
/// tree's deadline.
pub async fn wait(caller: &mut Guest<'_>, call: u32, ms: i64) -> i32 {
    let (host, limit) = (caller.data().host.clone(), wait_timeout(caller, ms));
    let wait = host.wait(call, limit);
    // A wait with a timeout cannot deadlock, so it is not reported to the lock manager.
    let outcome = match limit {
        None => wait_for_child(caller, call, wait).await,
        Some(_) => suspend_for_child(caller, wait).await,
    };
    match outcome {
        Ok(result) => i32::from(result),
        Err(error) => log_child_failure(caller, call, error).code(),
    }
}

/// Records a child's failure in the caller's log, unless the child was cancelled.
fn log_child_failure(caller: &mut Guest<'_>, child: u32, error: Errno) -> Errno {
    if error != Errno::Cancelled {
        caller.data_mut().log_child_failure(child);
    }
    error
}

/// Waits for a child and returns its output. The last output is cached, so that the guest can query
/// its size and then read it.
pub async fn output(caller: &mut Guest<'_>, call: u32) -> Result<Bytes, Errno> {
    if let Some((cached_call, bytes)) = &caller.data().child_output
        && *cached_call == call
    {
        return Ok(bytes.clone());
    }
    let host = caller.data().host.clone();
    let output = wait_for_child(caller, call, host.output(call)).await;
    let bytes = output.map_err(|error| log_child_failure(caller, call, error))?;
    caller.data_mut().child_output = Some((call, bytes.clone()));
    Ok(bytes)
}

/// Waits for a child, and reports the wait to the node's lock manager for deadlock detection.
/// Otherwise, a child that requests a lock held by a waiting ancestor would block forever.
async fn wait_for_child<T>(
    caller: &mut Guest<'_>,
    child: u32,
    future: impl Future<Output = T>,
) -> T {
    // With other threads running there is no deadlock, because one of them may release the lock.
    let is_alone = caller.data().thread.as_ref().is_none_or(GuestThread::is_alone);
    let child_id = caller.data().host.child_id(child).filter(|_| is_alone);
    let state = caller.data_mut().views.host().ok().filter(|_| child_id.is_some()).cloned();
    if let Some(state) = &state {
        state.set_awaited_child(child_id);
    }
    let result = suspend_for_child(caller, future).await;
    if let Some(state) = &state {
        state.set_awaited_child(None);
    }
    result
}

/// Fails with `FAASM_EAGAIN` if the caller is interrupted.
async fn wait_any(caller: &mut Guest<'_>, ids: u32, n: u32, ms: i64) -> CallCode {
    if !(1..=MAX_AWAITED_CALLS).contains(&n) {
        return Ok(Errno::Inval.code());
    }
    let bytes = guest::read(caller, ids, n * 4)?;
    let ids: Vec<_> = bytes.as_chunks::<4>().0.iter().map(|id| u32::from_le_bytes(*id)).collect();
    let (host, limit) = (caller.data().host.clone(), wait_timeout(caller, ms));
    let only = (ids.len() == 1 && limit.is_none()).then(|| ids[0]);
    let mut wait = host.wait_any(ids, limit);
    if let Some(interruption) = interrupts::next_interruption(caller.data()) {
        wait = Box::pin(async move {
            tokio::select! {
                biased;
                first = wait => first,
                () = interruption => Err(Errno::Again),
            }
        });
    }
    let first = match only {
        Some(only) => wait_for_child(caller, only, wait).await,
        None => suspend_for_child(caller, wait).await,
    };
    interrupts::deliver_interruption(caller);
    Ok(first.map_or_else(Errno::code, |call| i32::try_from(call).unwrap_or(i32::MAX)))
}

pub(super) async fn copy_out(caller: &mut Guest<'_>, bytes: &[u8], ptr: u32, len: u32) -> CallCode {
    let count = bytes.len().min(len as usize);
    guest::write_large(caller, ptr, &bytes[..count]).await?;
    Ok(saturating_i32(count))
}

/// A negative `ms` means no timeout, and 0 makes the wait a poll.
fn wait_timeout(caller: &Guest<'_>, ms: i64) -> Option<Duration> {
    if ms == 0 {
        caller.data().note_poll();
    }
    u64::try_from(ms).ok().map(Duration::from_millis)
}

pub(super) fn saturating_i32(len: usize) -> i32 {
    i32::try_from(len).unwrap_or(i32::MAX)
}

pub(super) fn return_code(result: wasmtime::Result<Result<i32, Errno>>) -> CallCode {
    Ok(result?.unwrap_or_else(Errno::code))
}
