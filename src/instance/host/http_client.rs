//! Imports of module `faasm` for outgoing HTTP requests. `docs/guides/calling-http-services.md`
//! specifies them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_types::errno::Errno;
use wasmtime::Linker;

use super::sockets::init_network;
use super::{guest, imports, waits};
use crate::network::http_client::{
    CallRequests, HttpError, MAX_HEAD_SIZE, MAX_WRITE, OpenRequest, OutgoingRequest, RequestBody,
    RequestEvent, RequestInfo, RequestOptions, TaskRuntimes,
};
use crate::{Guest, InstanceState};

/// The flags of a request.
const STREAM: u32 = 1;
const DECOMPRESS: u32 = 2;
/// The maximum number of entries in one `http_poll`, which is enough for every event of every
/// request.
const MAX_POLL_ENTRIES: u32 = 256;

type HttpCode = wasmtime::Result<i32>;

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        effect "http_start"(request: u32) -> i32 => start(&mut caller, request).await;
        effect "http_write"(handle: i32, ptr: u32, len: u32) -> i32 =>
            write(&mut caller, handle, ptr, len).await;
        sync "http_finish"(handle: i32) -> i32 => {
            let Some(request) = find(&mut caller, handle) else { return Ok(Errno::Inval.code()) };
            Ok(request.finish().map_or_else(|error| report(&mut caller, &request, &error), |()| 0))
        };
        async "http_response"(handle: i32) -> i32 => {
            let status = perform(&mut caller, handle, RequestEvent::Response, OpenRequest::status);
            Ok(status.await.map_or_else(|code| code, i32::from))
        };
        sync "http_info"(handle: i32, what: u32, ptr: u32, capacity: u32) -> i32 =>
            info(&mut caller, handle, what, ptr, capacity);
        async "http_read"(handle: i32, ptr: u32, capacity: u32) -> i32 =>
            read(&mut caller, handle, ptr, capacity).await;
        async "http_poll"(entries: u32, count: u32, ms: i64) -> i32 =>
            poll(&mut caller, entries, count, ms).await;
        sync "http_close"(handle: i32) -> i32 => {
            let requests = caller.data_mut().network.http_requests();
            let is_closed = requests.is_some_and(|requests| requests.close(handle));
            Ok(if is_closed { 0 } else { Errno::Inval.code() })
        };
    });
    Ok(())
}

/// A request as it is laid out in guest memory. Each pair is an address and a length.
struct RawRequest {
    method: (u32, u32),
    url: (u32, u32),
    headers: (u32, u32),
    body: (u32, u32),
    flags: u32,
    max_redirects: u32,
    stream_len: i64,
    timeout_ms: i64,
}

impl RawRequest {
    const SIZE: usize = 56;

    fn read(caller: &mut Guest<'_>, ptr: u32) -> wasmtime::Result<Self> {
        let mut bytes = [0; Self::SIZE];
        guest::read_into(caller, ptr, &mut bytes)?;
        let word = |index: usize| u32::from_le_bytes(bytes.as_chunks().0[index]);
        let long = |index: usize| i64::from_le_bytes(bytes.as_chunks().0[index]);
        Ok(Self {
            method: (word(0), word(1)),
            url: (word(2), word(3)),
            headers: (word(4), word(5)),
            body: (word(6), word(7)),
            flags: word(8),
            max_redirects: word(9),
            stream_len: long(5),
            timeout_ms: long(6),
        })
    }

    /// Copies the request out of the guest and validates it.
    async fn load(
        &self,
        caller: &mut Guest<'_>,
    ) -> wasmtime::Result<Result<OutgoingRequest, HttpError>> {
        if [self.method, self.url, self.headers].iter().any(|it| it.1 as usize > MAX_HEAD_SIZE) {
            let reason = format!("the URL and the headers may each have {MAX_HEAD_SIZE} bytes");
            return Ok(Err(HttpError::Invalid(reason)));
        }
        if self.flags & !(STREAM | DECOMPRESS) != 0 {
            return Ok(Err(HttpError::invalid("unknown flags")));
        }
        let body = match (self.flags & STREAM, self.body) {
            (0, (ptr, len)) => {
                RequestBody::Complete(guest::read_large(caller, ptr, len).await?.into())
            }
            (_, (_, 0)) => RequestBody::Streamed(u64::try_from(self.stream_len).ok()),
            _ => return Ok(Err(HttpError::invalid("a streamed request cannot also have a body"))),
        };
        let timeout_ms = u64::try_from(self.timeout_ms).ok().filter(|ms| *ms > 0);
        let options = RequestOptions {
            max_redirects: self.max_redirects,
            timeout: timeout_ms.map(Duration::from_millis),
            decompress: self.flags & DECOMPRESS != 0,
        };
        let method = guest::read(caller, self.method.0, self.method.1)?;
        let url = guest::read(caller, self.url.0, self.url.1)?;
        let headers = guest::read(caller, self.headers.0, self.headers.1)?;
        Ok(OutgoingRequest::parse(&method, &url, &headers, body, options))
    }
}

/// Returns the call's requests, which are created on first use.
fn requests<'a>(caller: &'a mut Guest<'_>) -> &'a mut CallRequests {
    init_network(caller);
    let state = caller.data_mut();
    if state.network.http_requests().is_none() {
        let (workers, control) = (state.workers.clone(), state.control_runtime.clone());
        let budget = state.memory_account.budget().clone();
        state.network.initialize_http(TaskRuntimes { workers, control }, &budget);
    }
    state.network.http_requests().expect("the HTTP client was initialized")
}

fn find(caller: &mut Guest<'_>, handle: i32) -> Option<Arc<OpenRequest>> {
    caller.data_mut().network.http_requests()?.get(handle)
}

async fn start(caller: &mut Guest<'_>, ptr: u32) -> HttpCode {
    let raw = RawRequest::read(caller, ptr)?;
    let memory = match requests(caller).reserve(raw.body.1.into()) {
        Ok(memory) => memory,
        Err(error) => return Ok(error.code()),
    };
    let mut request = raw.load(caller).await?;
    if let (Ok(request), Some((trace, span))) = (&mut request, caller.data().host.trace_context()) {
        request.set_trace_context(trace, span);
    }
    Ok(requests(caller).start(request, memory))
}

/// Performs an operation, and waits for `event` whenever the operation returns `None`. The error is
/// the guest's code.
async fn perform<T>(
    caller: &mut Guest<'_>,
    handle: i32,
    event: RequestEvent,
    operation: impl Fn(&OpenRequest) -> Option<Result<T, HttpError>>,
) -> Result<T, i32> {
    let request = find(caller, handle).ok_or(Errno::Inval.code())?;
    loop {
        if let Some(result) = operation(&request) {
            return result.map_err(|error| report(caller, &request, &error));
        }
        waits::block(caller, OpenRequest::first_ready(&[(request.clone(), event)])).await;
    }
}

/// Returns an error's code. Like that of a socket, a denial is also explained in the call's log.
fn report(caller: &mut Guest<'_>, request: &OpenRequest, error: &HttpError) -> i32 {
    if matches!(error, HttpError::Denied(_))
        && request.mark_denial_reported()
        && caller.data_mut().network.should_log_denial()
    {
        caller.data_mut().log_host_message(&format!("faasm: {error}\n"));
    }
    error.code()
}

async fn write(caller: &mut Guest<'_>, handle: i32, ptr: u32, len: u32) -> HttpCode {
    if len == 0 {
        return Ok(find(caller, handle).map_or(Errno::Inval.code(), |_| 0));
    }
    let bytes = Bytes::from(guest::read(caller, ptr, len.min(MAX_WRITE as u32))?);
    Ok(match perform(caller, handle, RequestEvent::Write, |it| it.write(&bytes)).await {
        Ok(true) => count_of(&bytes),
        Ok(false) => 0,
        Err(code) => code,
    })
}

async fn read(caller: &mut Guest<'_>, handle: i32, ptr: u32, capacity: u32) -> HttpCode {
    guest::check(caller, ptr, capacity)?;
    if capacity == 0 {
        return Ok(find(caller, handle).map_or(Errno::Inval.code(), |_| 0));
    }
    match perform(caller, handle, RequestEvent::Read, |it| it.read(capacity as usize)).await {
        Ok(bytes) => guest::write(caller, ptr, &bytes).map(|()| count_of(&bytes)),
        Err(code) => Ok(code),
    }
}

fn info(caller: &mut Guest<'_>, handle: i32, what: u32, ptr: u32, capacity: u32) -> HttpCode {
    let what = match what {
        0 => RequestInfo::Headers,
        1 => RequestInfo::FinalUrl,
        2 => RequestInfo::ErrorMessage,
        _ => return Ok(Errno::Inval.code()),
    };
    let Some(request) = find(caller, handle) else { return Ok(Errno::Inval.code()) };
    let bytes = request.info(what);
    guest::write(caller, ptr, &bytes[..bytes.len().min(capacity as usize)])?;
    Ok(count_of(&bytes))
}

async fn poll(caller: &mut Guest<'_>, ptr: u32, count: u32, ms: i64) -> HttpCode {
    if !(1..=MAX_POLL_ENTRIES).contains(&count) {
        return Ok(Errno::Inval.code());
    }
    let entries = guest::read(caller, ptr, count * 8)?;
    let mut events = Vec::new();
    for &[a, b, c, d, e, f, g, h] in entries.as_chunks().0 {
        let event = match u32::from_le_bytes([e, f, g, h]) {
            0 => RequestEvent::Response,
            1 => RequestEvent::Read,
            2 => RequestEvent::Write,
            _ => return Ok(Errno::Inval.code()),
        };
        match find(caller, i32::from_le_bytes([a, b, c, d])) {
            Some(request) => events.push((request, event)),
            None => return Ok(Errno::Inval.code()),
        }
    }
    if ms == 0 {
        caller.data().note_poll();
    }
    let mut ready = events.iter().position(|(request, event)| request.is_ready(*event));
    if ready.is_none() && ms != 0 {
        let limit = u64::try_from(ms).map_or(Duration::MAX, Duration::from_millis);
        let wait = tokio::time::timeout(limit, OpenRequest::first_ready(&events));
        ready = waits::block(caller, wait).await.ok();
    }
    Ok(ready.map_or(Errno::TimedOut.code(), |index| index as i32))
}

fn count_of(bytes: &[u8]) -> i32 {
    i32::try_from(bytes.len()).expect("heads and chunks are small")
}
