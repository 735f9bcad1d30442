//! The origin's side of an endpoint call: the client's request body, and the response as it
//! arrives from the host.

use std::sync::OnceLock;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use faasm_instance::TerminationReason;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::NodeId;
use futures_util::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;

use super::attempt::MAX_WINDOW;
use super::framing::ResponseFraming;
use super::head::ResponseHead;
use crate::completion::{AttemptId, CallOutcome, CallPayload};

/// More unconsumed output than a host that respects its window can cause.
const MAX_BUFFERED: usize = 2 * MAX_WINDOW;

/// Why a request has no response, or only a part of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointFailure {
    /// The status for the client, unless it has received one.
    pub status: StatusCode,
    pub error: CallError,
}

impl From<CallError> for EndpointFailure {
    fn from(error: CallError) -> Self {
        let status = match error.code {
            Errno::TimedOut => StatusCode::GATEWAY_TIMEOUT,
            _ if error == TerminationReason::RunLimit.error() => StatusCode::GATEWAY_TIMEOUT,
            Errno::HostLost => StatusCode::BAD_GATEWAY,
            Errno::Quota => StatusCode::TOO_MANY_REQUESTS,
            Errno::NoMem | Errno::Full | Errno::Again | Errno::Unavailable => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        };
        Self { status, error }
    }
}

/// The part of a request body that follows the call's input.
pub trait RequestBody: Send {
    /// Waits for at most `max_len` more bytes. Returns none at the end of the body.
    fn read(&mut self, max_len: usize) -> BoxFuture<'_, Result<Bytes, EndpointFailure>>;
}

pub struct HttpExchange {
    /// Whether the origin was draining when the request arrived.
    pub is_relayed: bool,
    /// Absent while it is being read.
    body: Mutex<Option<Box<dyn RequestBody>>>,
    /// The attempt that has read the request body or written a part of the response.
    host: OnceLock<(NodeId, AttemptId)>,
    response: Mutex<ResponseState>,
}

#[derive(Default)]
struct ResponseState {
    framing: ResponseFraming,
    /// Present from its arrival until it is taken.
    head: Option<ResponseHead>,
    body: Vec<u8>,
    /// The bytes of output for which no credit has been returned.
    unconsumed: usize,
    /// Set once nothing more will be added to `body`.
    end: Option<Result<(), EndpointFailure>>,
    waker: Option<Waker>,
}

impl ResponseState {
    fn feed(&mut self, output: &[u8]) {
        if self.end.is_some() {
            return;
        }
        self.unconsumed += output.len();
        if self.unconsumed > MAX_BUFFERED {
            return self.fail(CallError::new(Errno::Io, "the call's node exceeded its window"));
        }
        match self.framing.feed(output) {
            Ok(framed) => {
                self.head = self.head.take().or(framed.head);
                self.body.extend_from_slice(&output[framed.body]);
                self.end = self.framing.is_complete().then_some(Ok(()));
            }
            Err(error) => self.fail(error.into()),
        }
    }

    fn fail(&mut self, error: CallError) {
        self.end.get_or_insert_with(|| Err(error.into()));
    }

    fn end_with_code(&mut self, code: u8) {
        match self.framing.check_end(code) {
            Ok(()) => _ = self.end.get_or_insert(Ok(())),
            Err(error) => self.fail(error.into()),
        }
    }

    fn pending<T>(&mut self, cx: &Context<'_>) -> Poll<T> {
        self.waker = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl HttpExchange {
    pub fn new(body: Option<Box<dyn RequestBody>>, is_relayed: bool) -> Self {
        Self {
            is_relayed,
            body: Mutex::new(body),
            host: OnceLock::new(),
            response: Mutex::default(),
        }
    }

    /// The node and the attempt that have used the request or the response. Once there is one, the
    /// call cannot be retried.
    pub fn host(&self) -> Option<(NodeId, AttemptId)> {
        self.host.get().copied()
    }

    pub(crate) fn bind(&self, host: NodeId, id: AttemptId) {
        let bound = self.host.get_or_init(|| (host, id));
        debug_assert!(*bound == (host, id), "a call was retried after it used its exchange");
    }

    pub(crate) fn on_output(&self, output: &[u8]) {
        self.update(|response| response.feed(output));
    }

    pub(crate) fn on_output_closed(&self) {
        self.update(|response| response.end_with_code(0));
    }

    /// Reads from the request body. Returns `None` if that fails, which also fails the response.
    pub(crate) async fn read_body(&self, max_len: usize) -> Option<Bytes> {
        let mut body = self.body.lock().take()?;
        match body.read(max_len).await {
            Ok(bytes) => {
                *self.body.lock() = Some(body);
                Some(bytes)
            }
            Err(failure) => {
                self.update(|response| _ = response.end.get_or_insert(Err(failure)));
                None
            }
        }
    }

    /// Ends the response with the call's outcome, whose output is the last part of it.
    pub fn finish(&self, outcome: &CallOutcome) {
        self.update(|response| {
            match &outcome.output {
                CallPayload::InMemory(output) => response.feed(output),
                CallPayload::Stored(_) => {
                    response.fail(CallError::new(Errno::Io, "the call's node withheld its output"));
                }
            }
            match &outcome.result {
                Ok(code) => response.end_with_code(*code),
                Err(error) => response.fail(error.clone()),
            }
        });
    }

    /// The status that the client gets: the function's, or else that of the failure. A call that
    /// was cancelled before its response has none, because its client has usually left.
    pub fn status(&self) -> Option<u16> {
        let response = self.response.lock();
        response.framing.status().or(match &response.end {
            Some(Err(failure)) if failure.error.code != Errno::Cancelled => {
                Some(failure.status.as_u16())
            }
            _ => None,
        })
    }

    /// Whether the function has written its whole response.
    pub fn is_complete(&self) -> bool {
        matches!(self.response.lock().end, Some(Ok(())))
    }

    /// Takes the head of the response. If the whole body has arrived too, the head has its length.
    pub fn poll_head(&self, cx: &Context<'_>) -> Poll<Result<ResponseHead, EndpointFailure>> {
        let mut guard = self.response.lock();
        let response = &mut *guard;
        match (response.head.take(), &response.end) {
            (Some(mut head), Some(Ok(()))) => {
                head.content_length = Some(response.body.len() as u64);
                Poll::Ready(Ok(head))
            }
            (Some(head), _) => Poll::Ready(Ok(head)),
            (None, Some(Err(failure))) => Poll::Ready(Err(failure.clone())),
            (None, _) => response.pending(cx),
        }
    }

    /// Takes the part of the body that has arrived, or returns no bytes at its end. Also returns
    /// the credit that the host must be sent.
    pub fn poll_body(&self, cx: &Context<'_>) -> (Poll<Result<Bytes, EndpointFailure>>, u32) {
        let mut response = self.response.lock();
        let consumed = std::mem::take(&mut response.unconsumed);
        let credit = if response.end.is_none() { consumed as u32 } else { 0 };
        let body = Bytes::from(std::mem::take(&mut response.body));
        let polled = match response.end.clone() {
            _ if !body.is_empty() => Poll::Ready(Ok(body)),
            Some(end) => Poll::Ready(end.map(|()| body)),
            None => response.pending(cx),
        };
        (polled, credit)
    }

    fn update(&self, change: impl FnOnce(&mut ResponseState)) {
        let mut response = self.response.lock();
        change(&mut response);
        let waker = response.waker.take();
        drop(response);
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
