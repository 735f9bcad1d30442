//! Serves an HTTP/2 connection. Its streams run in the connection's task, so that they stay on its
//! thread and end with it.
//!
//! hyper has no timeouts for HTTP/2, and a client can stall a response by flow control while the
//! socket stays writable. A connection that is idle or has a stalled response is therefore closed
//! here.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use http::Request;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::admission::middleware::MAX_HEAD_BYTES;

/// The minimum that RFC 9113 recommends.
const MAX_STREAMS: u32 = 100;
/// The receive windows. A body that its function does not read holds a stream's window, so the
/// connection's is large enough for other uploads to continue.
const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 4 << 20;
/// How often the timeout is checked while it elapses.
const CHECKS_PER_TIMEOUT: u32 = 4;

/// Since when a response has waited for the client to accept a piece of it.
type StalledSince = Mutex<Option<Instant>>;

/// The state that a connection shares with its streams.
#[derive(Clone, Default)]
struct StreamSet {
    /// The streams that hyper has just opened.
    new: Arc<Mutex<Vec<BoxFuture<'static, ()>>>>,
    responses: Arc<Mutex<Vec<Weak<StalledSince>>>>,
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamSet {
    fn execute(&self, stream: F) {
        self.new.lock().push(Box::pin(stream));
    }
}

impl StreamSet {
    fn watch(&self, body: Body) -> WatchedBody {
        let stalled_since = Arc::new(StalledSince::new(Some(Instant::now())));
        let mut responses = self.responses.lock();
        responses.retain(|response| response.strong_count() > 0);
        responses.push(Arc::downgrade(&stalled_since));
        WatchedBody { body, stalled_since }
    }

    fn has_stalled_response(&self, timeout: Duration) -> bool {
        let responses = self.responses.lock();
        let mut open = responses.iter().filter_map(Weak::upgrade);
        open.any(|response| response.lock().is_some_and(|since| since.elapsed() >= timeout))
    }
}

/// Serves requests until the connection closes. When `shutdown` completes, the client is told to
/// send no further requests.
pub fn serve<I, R, F>(
    io: I,
    respond: R,
    mut shutdown: BoxFuture<'static, ()>,
    timeout: Duration,
) -> BoxFuture<'static, ()>
where
    I: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    R: Fn(Request<Incoming>) -> F + Send + 'static,
    F: Future<Output = Response> + Send + 'static,
{
    let streams = StreamSet::default();
    let watcher = streams.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let (response, watcher) = (respond(request), watcher.clone());
        let watched: BoxFuture<'static, Result<http::Response<WatchedBody>, Infallible>> =
            Box::pin(async move { Ok(response.await.map(|body| watcher.watch(body))) });
        watched
    });
    let mut builder = http2::Builder::new(streams.clone());
    builder
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(MAX_HEAD_BYTES as u32)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    let mut connection = Box::pin(builder.serve_connection(TokioIo::new(io), service));
    let mut running: FuturesUnordered<BoxFuture<'static, ()>> = FuturesUnordered::new();
    let mut checks = tokio::time::interval(timeout / CHECKS_PER_TIMEOUT);
    let (mut last_active, mut is_closing) = (Instant::now(), false);
    Box::pin(poll_fn(move |cx| {
        let mut should_close = !is_closing && shutdown.as_mut().poll(cx).is_ready();
        while checks.poll_tick(cx).is_ready() {
            let idle = if running.is_empty() { last_active.elapsed() } else { Duration::ZERO };
            // An idle client has another timeout to acknowledge the shutdown.
            if idle >= timeout.saturating_mul(2) || streams.has_stalled_response(timeout) {
                return Poll::Ready(());
            }
            should_close |= !is_closing && idle >= timeout;
        }
        if should_close {
            is_closing = true;
            connection.as_mut().graceful_shutdown();
        }
        let polled = connection.as_mut().poll(cx);
        running.extend(std::mem::take(&mut *streams.new.lock()));
        if let Poll::Ready(result) = polled {
            if let Err(error) = result {
                tracing::debug!(%error, "an HTTP/2 connection failed");
            }
            return Poll::Ready(());
        }
        while running.poll_next_unpin(cx) == Poll::Ready(Some(())) {
            last_active = Instant::now();
        }
        Poll::Pending
    }))
}

/// A response body that notes how long hyper takes to ask for its next piece.
struct WatchedBody {
    body: Body,
    stalled_since: Arc<StalledSince>,
}

impl HttpBody for WatchedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        *self.stalled_since.lock() = polled.is_ready().then(Instant::now);
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
