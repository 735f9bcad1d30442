//! The open requests of one call, and the operations of a guest on them.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use bytes::Bytes;
use faasm_util::budget::{ByteBudget, ByteShare};
use tokio::task::coop::unconstrained;

use super::buffers::{BUFFER_SIZE, MAX_CHUNK, SharedBuffers};
use super::connector::HttpConnector;
use super::error::HttpError;
use super::exchange::HttpExchange;
use super::request::OutgoingRequest;
use super::task::{SharedTask, TaskWaiter};

/// The maximum number of requests that a call may have open.
const MAX_OPEN: usize = 64;
/// The memory that is charged for each request: its own buffers and hyper's, in both directions.
const BUFFER_CHARGE: u64 = 4 * BUFFER_SIZE as u64;
/// The most bytes that one write accepts.
pub const MAX_WRITE: usize = MAX_CHUNK;

/// Dropping this aborts the requests, which happens when the call completes or is cancelled.
pub struct CallRequests {
    connector: Arc<HttpConnector>,
    budget: Arc<ByteBudget>,
    open: HashMap<i32, (Arc<OpenRequest>, ByteShare)>,
    /// Handles are not reused, so that a stale one cannot refer to another request.
    pub next_handle: i32,
}

impl CallRequests {
    /// The host holds at most `max_bodies` bytes of request bodies, which are charged to `node`.
    pub fn new(connector: HttpConnector, node: &Arc<ByteBudget>, max_bodies: u64) -> Self {
        let limit = max_bodies.saturating_add(MAX_OPEN as u64 * BUFFER_CHARGE);
        let budget = ByteBudget::within(node, limit);
        Self { connector: Arc::new(connector), budget, open: HashMap::new(), next_handle: 0 }
    }

    pub fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Reserves the memory for a request with a body of this size.
    pub fn reserve(&self, body_size: u64) -> Result<ByteShare, HttpError> {
        if self.open.len() >= MAX_OPEN || self.next_handle == i32::MAX {
            return Err(HttpError::TooManyRequests);
        }
        self.budget.share(BUFFER_CHARGE + body_size).ok_or(HttpError::OutOfMemory)
    }

    /// Starts a request and returns its handle. An invalid request also gets one, through which the
    /// guest reads the message.
    pub fn start(&mut self, request: Result<OutgoingRequest, HttpError>, memory: ByteShare) -> i32 {
        let buffers = SharedBuffers::default();
        let task = match request {
            Ok(request) => {
                let exchange = HttpExchange::new(self.connector.clone(), buffers.clone(), request);
                // The task limits its own polls, whatever budget the polling task has left.
                let future = Box::pin(unconstrained(exchange.run()));
                SharedTask::new(future, self.connector.runtimes.clone())
            }
            Err(error) => {
                buffers.lock().outcome = Some(Err(error));
                SharedTask::new(Box::pin(async {}), self.connector.runtimes.clone())
            }
        };
        task.poll_now();
        let request = OpenRequest { task, buffers, is_denial_reported: AtomicBool::new(false) };
        let handle = self.next_handle;
        self.next_handle += 1;
        self.open.insert(handle, (Arc::new(request), memory));
        handle
    }

    pub fn get(&self, handle: i32) -> Option<Arc<OpenRequest>> {
        self.open.get(&handle).map(|(request, _)| request.clone())
    }

    /// Aborts a request unless it is complete. Returns `false` if there is no such handle.
    pub fn close(&mut self, handle: i32) -> bool {
        self.open.remove(&handle).map(|(request, _)| request.fail(HttpError::Aborted)).is_some()
    }
}

impl Drop for CallRequests {
    fn drop(&mut self) {
        for (request, _) in self.open.values() {
            request.fail(HttpError::Aborted);
        }
    }
}

/// The operation that a guest waits to perform.
#[derive(Debug, Clone, Copy)]
pub enum RequestEvent {
    Response,
    Read,
    Write,
}

#[derive(Debug, Clone, Copy)]
pub enum RequestInfo {
    Headers,
    FinalUrl,
    ErrorMessage,
}

/// An operation that returns `None` would have to wait for its [`RequestEvent`].
pub struct OpenRequest {
    task: Arc<SharedTask>,
    buffers: SharedBuffers,
    is_denial_reported: AtomicBool,
}

impl OpenRequest {
    /// Waits until one of the events has occurred, and returns its index.
    pub async fn first_ready(events: &[(Arc<Self>, RequestEvent)]) -> usize {
        let waiters: Vec<_> = events.iter().map(|(it, _)| TaskWaiter::new(&it.task)).collect();
        poll_fn(|context| {
            let ready = events.iter().zip(&waiters).position(|((request, event), waiter)| {
                waiter.poll(context);
                request.is_ready(*event)
            });
            ready.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    pub fn is_ready(&self, event: RequestEvent) -> bool {
        let buffers = self.buffers.lock();
        let upload = &buffers.upload;
        buffers.outcome.is_some()
            || match event {
                RequestEvent::Response => buffers.head.is_some(),
                // After an early response, the end of the body is held back while a finished upload
                // is being sent, because the guest would then close the request and truncate it.
                RequestEvent::Read => {
                    !buffers.download.is_empty() || (buffers.is_downloaded && !upload.is_finished)
                }
                RequestEvent::Write => {
                    buffers.is_upload_rejected || upload.is_finished || !upload.queue.is_full()
                }
            }
    }

    pub fn status(&self) -> Option<Result<u16, HttpError>> {
        let buffers = self.buffers.lock();
        match &buffers.head {
            Some(head) => Some(Ok(head.status)),
            None => buffers.outcome.clone()?.err().map(Err),
        }
    }

    /// Takes up to `max_len` bytes of the response body, or none at its end. Bytes that arrived
    /// before a failure are returned first.
    pub fn read(&self, max_len: usize) -> Option<Result<Bytes, HttpError>> {
        let mut buffers = self.buffers.lock();
        if buffers.download.is_empty() {
            return match &buffers.outcome {
                Some(outcome) => Some(outcome.clone().map(|()| Bytes::new())),
                None => {
                    (buffers.is_downloaded && !buffers.upload.is_finished).then(|| Ok(Bytes::new()))
                }
            };
        }
        let was_full = buffers.download.is_full();
        let bytes = buffers.download.pop(max_len);
        let has_resumed = was_full && !buffers.download.is_full();
        drop(buffers);
        if has_resumed {
            self.task.poll_now();
        }
        Some(Ok(bytes))
    }

    /// Appends to a streamed body. Returns `false` if the server has responded and takes no more.
    pub fn write(&self, bytes: &Bytes) -> Option<Result<bool, HttpError>> {
        let mut buffers = self.buffers.lock();
        match &buffers.outcome {
            Some(Err(error)) if buffers.head.is_none() => return Some(Err(error.clone())),
            Some(_) => return Some(Ok(false)),
            None if buffers.is_upload_rejected => return Some(Ok(false)),
            None => {}
        }
        let (upload, len) = (&mut buffers.upload, bytes.len() as u64);
        if upload.is_finished || upload.remaining.is_some_and(|remaining| len > remaining) {
            drop(buffers);
            let reason = "the body is not streamed, or was written beyond its end or its length";
            return Some(Err(self.fail(HttpError::invalid(reason))));
        }
        if upload.queue.is_full() {
            return None;
        }
        upload.queue.push(bytes.clone());
        upload.remaining = upload.remaining.map(|remaining| remaining - len);
        upload.is_finished = upload.remaining == Some(0);
        drop(buffers);
        self.task.poll_now();
        Some(Ok(true))
    }

    /// Ends a streamed body.
    pub fn finish(&self) -> Result<(), HttpError> {
        let mut buffers = self.buffers.lock();
        match &buffers.outcome {
            Some(Err(error)) if buffers.head.is_none() => return Err(error.clone()),
            // Ending a body of which a part was dropped would make it look complete.
            None if !buffers.is_upload_rejected => {}
            _ => return Ok(()),
        }
        if let Some(missing @ 1..) = buffers.upload.remaining {
            drop(buffers);
            let reason = format!("the body ended {missing} bytes before its declared length");
            return Err(self.fail(HttpError::Invalid(reason)));
        }
        buffers.upload.is_finished = true;
        drop(buffers);
        self.task.poll_now();
        Ok(())
    }

    /// The result is empty while it is unknown.
    pub fn info(&self, what: RequestInfo) -> Bytes {
        let buffers = self.buffers.lock();
        match (what, &buffers.head, &buffers.outcome) {
            (RequestInfo::Headers, Some(head), _) => head.headers.clone(),
            (RequestInfo::FinalUrl, Some(head), _) => head.url.clone(),
            (RequestInfo::ErrorMessage, _, Some(Err(error))) => error.to_string().into(),
            _ => Bytes::new(),
        }
    }

    /// Returns `true` only the first time, so that a denial is logged once.
    pub fn mark_denial_reported(&self) -> bool {
        !self.is_denial_reported.swap(true, Ordering::Relaxed)
    }

    /// Aborts the request, and returns `error`.
    fn fail(&self, error: HttpError) -> HttpError {
        self.buffers.lock().outcome.get_or_insert_with(|| Err(error.clone()));
        self.task.abort();
        error
    }
}
