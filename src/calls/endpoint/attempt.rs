//! The host's side of an endpoint call: the stdin and stdout of the running function.

use std::sync::Arc;

use bytes::Bytes;
use faasm_instance::TaskOutcome;
use faasm_instance::task::EndpointStreams;
use faasm_types::errno::{CallError, Errno};
use faasm_wire::calls::INLINE_MAX;
use faasm_wire::calls::endpoint::{EndpointMessage, EndpointRequest};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::framing::ResponseFraming;

/// The maximum number of bytes in flight in each direction. It sustains several Gbit/s on a LAN.
pub(crate) const MAX_WINDOW: usize = 256 << 10;
const MIN_WINDOW: usize = 4 << 10;
/// The bytes that the windows of all calls from other nodes share, so that together they stay well
/// below the default of `net.queue_bytes`.
const SHARED_WINDOW: usize = 16 << 20;
/// The maximum size of held-back output, which must fit into the report of the call's outcome.
const MAX_UNSENT: usize = INLINE_MAX;

/// Sends a message to the origin. If that fails, it aborts the call and returns `false`.
type SendToOrigin = Box<dyn Fn(EndpointMessage, Bytes) -> bool + Send + Sync>;

pub struct EndpointAttempt {
    request: Arc<EndpointRequest>,
    send: SendToOrigin,
    /// Set if the origin is another node. Its reference count is the number of such calls.
    remote_streams: Option<Arc<()>>,
    output: Mutex<OutputState>,
    body: Mutex<BodyState>,
    /// Notified when credit or a piece of the request body arrives.
    progress: Notify,
}

#[derive(Default)]
struct OutputState {
    framing: ResponseFraming,
    has_written: bool,
    unsent: Vec<u8>,
    /// Bytes that were sent and that the origin has not consumed.
    in_flight: usize,
    /// Whether output is sent without waiting for the function to block or exit. As in Nagle's
    /// algorithm, it is still batched while earlier output is in flight.
    is_eager: bool,
    is_closed: bool,
    is_disconnected: bool,
    /// Whether a message was lost, after which nothing more may be sent.
    is_broken: bool,
    /// Bytes written after the end of the response.
    discarded: u64,
}

/// The latest piece of the request body. It is retained until a later one is requested, because
/// several threads of the function may ask for it.
#[derive(Default)]
struct BodyState {
    offset: u64,
    piece: Option<Bytes>,
    is_requested: bool,
}

impl EndpointAttempt {
    /// `remote_streams` is the node's counter of calls whose origin is another node, if this is
    /// one.
    pub(crate) fn new(
        request: Arc<EndpointRequest>,
        send: SendToOrigin,
        remote_streams: Option<Arc<()>>,
    ) -> Self {
        let (output, body, progress) = Default::default();
        Self { request, send, remote_streams, output, body, progress }
    }

    /// The status of the response, once the function has written its head.
    pub fn status(&self) -> Option<u16> {
        self.output.lock().framing.status()
    }

    /// Sends the held-back output, because the function is about to wait.
    pub fn on_blocked(&self) {
        self.flush(&mut self.output.lock());
    }

    /// Stops holding back output, because the function may compute for a long time.
    pub fn on_long_running(&self) {
        let mut output = self.output.lock();
        output.is_eager = true;
        self.flush(&mut output);
    }

    pub(crate) fn on_consumed(&self, len: usize) {
        let mut output = self.output.lock();
        output.in_flight = output.in_flight.saturating_sub(len);
        self.flush(&mut output);
        drop(output);
        self.progress.notify_waiters();
    }

    pub(crate) fn on_disconnected(&self) {
        self.output.lock().is_disconnected = true;
    }

    pub(crate) fn on_body(&self, piece: Bytes) {
        let mut body = self.body.lock();
        if std::mem::take(&mut body.is_requested) {
            body.piece = Some(piece);
        }
        drop(body);
        self.progress.notify_waiters();
    }

    /// Waits for the request body from `offset` on, which counts from the end of the call's input.
    /// Returns no bytes at its end. Cancellation-safe.
    pub async fn read_body(&self, offset: u64) -> Bytes {
        loop {
            let progress = self.progress.notified();
            let must_request = {
                let mut body = self.body.lock();
                if let Some(piece) = body.piece.clone() {
                    // A reader with an older offset has been overtaken, and ignores the result.
                    if offset <= body.offset {
                        return piece;
                    }
                    body.offset += piece.len() as u64;
                    body.piece = None;
                }
                !std::mem::replace(&mut body.is_requested, true)
            };
            if must_request {
                (self.send)(EndpointMessage::ReadBody(self.window() as u32), Bytes::new());
            }
            progress.await;
        }
    }

    /// Makes the unsent part of the response the call's output, fails a call that left its response
    /// incomplete, and explains in the log what the client is not told.
    pub fn finish(&self, task: &mut TaskOutcome) {
        let mut output = self.output.lock();
        task.output = std::mem::take(&mut output.unsent).into();
        if output.is_broken {
            task.output.clear();
            let detail = "failed to send the response to the node with the HTTP client";
            task.result = Err(CallError::new(Errno::Io, detail));
        }
        // The response to HEAD needs no body, whatever its Content-Length, nor does one without a client.
        let is_read = !self.request.is_head() && !output.is_disconnected;
        let needs_body = is_read || output.framing.status().is_none();
        let error = match task.result.clone() {
            Ok(code) if needs_body => {
                let code = if output.is_closed { 0 } else { code };
                output.framing.check_end(code).err().map(CallError::from)
            }
            Ok(_) => None,
            Err(error) => Some(error),
        };
        if let Some(error) = error.filter(|error| error.code != Errno::Cancelled) {
            append_to_log(task, &error.detail);
            if task.result == Ok(0) {
                task.result = Err(error);
            }
        }
        if output.discarded > 0 {
            let len = output.discarded;
            append_to_log(task, &format!("discarded {len} bytes after the end of the response"));
        }
    }

    fn window(&self) -> usize {
        let streams = self.remote_streams.as_ref().map_or(1, Arc::strong_count);
        (SHARED_WINDOW / streams).clamp(MIN_WINDOW, MAX_WINDOW)
    }

    /// The number of bytes that may be written now.
    fn capacity(&self, output: &OutputState) -> usize {
        let credit = match output.framing.status() {
            Some(_) => self.window().saturating_sub(output.in_flight).min(MAX_UNSENT),
            // An incomplete head cannot be sent, and has a smaller limit of its own.
            None => MAX_UNSENT,
        };
        credit.saturating_sub(output.unsent.len())
    }

    /// Sends under the lock, which keeps the pieces in order.
    fn flush(&self, output: &mut OutputState) {
        if output.unsent.is_empty() || output.framing.status().is_none() {
            return;
        }
        let bytes = Bytes::from(std::mem::take(&mut output.unsent));
        output.in_flight += bytes.len();
        output.is_eager = true;
        output.is_broken = output.is_broken || !(self.send)(EndpointMessage::Output, bytes);
    }
}

impl EndpointStreams for EndpointAttempt {
    fn request(&self) -> &EndpointRequest {
        &self.request
    }

    fn has_written(&self) -> bool {
        self.output.lock().has_written
    }

    fn is_disconnected(&self) -> bool {
        self.output.lock().is_disconnected
    }

    fn try_write(&self, bytes: &[u8]) -> Result<usize, CallError> {
        let mut output = self.output.lock();
        output.has_written = true;
        if output.is_closed || output.framing.is_complete() {
            output.discarded += bytes.len() as u64;
            return Ok(bytes.len());
        }
        let accepted = &bytes[..bytes.len().min(self.capacity(&output))];
        let end = output.framing.feed(accepted)?.body.end;
        output.unsent.extend_from_slice(&accepted[..end]);
        output.discarded += (accepted.len() - end) as u64;
        let is_due = output.in_flight == 0 || output.framing.is_complete();
        if accepted.len() < bytes.len() || (output.is_eager && is_due) {
            self.flush(&mut output);
        }
        Ok(accepted.len())
    }

    fn writable(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                let progress = self.progress.notified();
                let is_ready = {
                    let mut output = self.output.lock();
                    // Credit returns only for output that was sent.
                    self.flush(&mut output);
                    output.is_closed || output.framing.is_complete() || self.capacity(&output) > 0
                };
                if is_ready {
                    return;
                }
                progress.await;
            }
        })
    }

    fn close(&self) {
        let mut output = self.output.lock();
        // Without a head there is no response to complete. The call's outcome reports that.
        if output.framing.status().is_some() && !std::mem::replace(&mut output.is_closed, true) {
            self.flush(&mut output);
            output.is_broken =
                output.is_broken || !(self.send)(EndpointMessage::OutputClosed, Bytes::new());
        }
    }
}

fn append_to_log(task: &mut TaskOutcome, message: &str) {
    let separator = if task.log.is_empty() || task.log.ends_with(b"\n") { "" } else { "\n" };
    let line = format!("{separator}faasm: {message}\n");
    task.log = [&task.log[..], line.as_bytes()].concat().into();
}
