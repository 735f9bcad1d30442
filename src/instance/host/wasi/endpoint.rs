//! The input and output of a call that serves an HTTP request.

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};

use super::errors::{WasiFailure, WasiResult};
use crate::Guest;
use crate::host::{guest, waits};
use crate::task::{EndpointStreams, MAX_INPUT};
use crate::termination::abort_call;

/// The head of the response of a function that sets an output without printing a head.
const DEFAULT_HEAD: &[u8] = b"Content-Type: application/octet-stream\n\n";
/// The bytes of an output that are copied at a time.
const OUTPUT_CHUNK: u32 = 64 << 10;

/// Writes to the response, and blocks while the client is not reading. Returns the number of bytes
/// written, which is less than all only if the wait was interrupted.
pub async fn write(caller: &mut Guest<'_>, bytes: &[u8]) -> WasiResult<usize> {
    let host = caller.data().host.clone();
    let endpoint = host.endpoint().expect("only an endpoint call has a response");
    let mut done = 0;
    while done < bytes.len() {
        let count = endpoint.try_write(&bytes[done..]);
        match count.map_err(|error| WasiFailure::Trap(abort_call(error)))? {
            0 => match waits::interruptible(caller, endpoint.writable()).await {
                Err(_) if done > 0 => break,
                waited => waited?,
            },
            count => done += count,
        }
    }
    Ok(done)
}

/// Appends an output to the response.
pub async fn write_output(caller: &mut Guest<'_>, ptr: u32, len: u32) -> wasmtime::Result<()> {
    let host = caller.data().host.clone();
    let endpoint = host.endpoint().expect("only an endpoint call has a response");
    if !endpoint.has_written() {
        write_all(caller, endpoint, DEFAULT_HEAD).await?;
    }
    for offset in (0..len).step_by(OUTPUT_CHUNK as usize) {
        if offset > 0 {
            faasm_util::coop::yield_now().await;
        }
        let bytes = guest::read(caller, ptr + offset, OUTPUT_CHUNK.min(len - offset))?;
        write_all(caller, endpoint, &bytes).await?;
    }
    Ok(())
}

async fn write_all(
    caller: &mut Guest<'_>,
    endpoint: &dyn EndpointStreams,
    mut bytes: &[u8],
) -> wasmtime::Result<()> {
    while !bytes.is_empty() {
        match endpoint.try_write(bytes).map_err(abort_call)? {
            0 => waits::block(caller, endpoint.writable()).await,
            count => bytes = &bytes[count..],
        }
    }
    Ok(())
}

/// Returns the call's whole input. For an HTTP request, that is the whole body, and for an
/// actor, the message of its turn.
pub async fn whole_input(caller: &mut Guest<'_>) -> wasmtime::Result<Bytes> {
    let state = caller.data();
    if let Some(actor) = &state.activation {
        return Ok(actor.input.clone());
    }
    if !state.host.endpoint().is_some_and(|endpoint| endpoint.request().has_more_body) {
        return Ok(state.call.input.clone());
    }
    if let Some(body) = &state.wasi.whole_body {
        return Ok(Bytes::clone(body));
    }
    Box::pin(receive_body(caller)).await
}

/// Receives the rest of the request body into memory. stdin keeps its position.
async fn receive_body(caller: &mut Guest<'_>) -> wasmtime::Result<Bytes> {
    let fail = |code: Errno, detail: &str| abort_call(CallError::new(code, detail));
    let state = caller.data_mut();
    if state.stdin_received.take() != Some(0) {
        let detail = "cannot read a large request body as the input after reading it from stdin";
        return Err(fail(Errno::Inval, detail));
    }
    state.wasi.stdin_prefetch = None;
    let (host, mut body) = (state.host.clone(), state.call.input.to_vec());
    let (start, position) = (body.len(), body.len() - state.stdin.len());
    loop {
        let more = waits::block(caller, host.read_stdin((body.len() - start) as u64)).await;
        if more.is_empty() {
            break;
        }
        if body.len() + more.len() > MAX_INPUT as usize {
            let detail =
                "the request body is too large to be read as the input; read it from stdin";
            return Err(fail(Errno::TooBig, detail));
        }
        if !caller.data_mut().memory_account.charge(more.len() as u64) {
            let detail = "failed to buffer the request body: the guest memory budget is exhausted";
            return Err(fail(Errno::NoMem, detail));
        }
        body.extend_from_slice(&more);
    }
    let (state, body) = (caller.data_mut(), Bytes::from(body));
    state.stdin = body.slice(position..);
    state.wasi.whole_body = Some(Box::new(body.clone()));
    Ok(body)
}
