//! The HTTP server: connection limits, timeouts and graceful shutdown.

mod body_drain;
mod connection_table;
mod http1_stream;
mod http2;
mod listening;
pub mod operator_certificate;
pub mod peer_reset;
pub mod service;
mod threads;
pub mod tls;
pub mod write_timeout;

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use faasm_types::errno::Errno;
use futures_util::future::BoxFuture;
use http::Request;
use http::header::{CONNECTION, EXPECT, HeaderValue};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use self::body_drain::UnreadBody;
pub use self::connection_table::ConnectionLimits;
use self::connection_table::{ConnectionAdmission, ConnectionPermit, ConnectionTable};
use self::http1_stream::{CloseDelimited, Http1Stream};
use self::service::{ClientConnection, HttpService};
use self::threads::HttpThreads;
use self::tls::{ClientStream, ClientTls, TlsAcceptOutcome};
use self::write_timeout::WriteDeadline;
use crate::admission::middleware::MAX_HEAD_BYTES;
use crate::admission::rate::RetryScheduler;
use crate::admission::user_limits::ConnectionUser;
use crate::error::ApiError;

#[derive(Debug, Clone, Copy)]
pub struct ConnectionTimeouts {
    /// For a complete request head, and for the next request on an idle connection.
    pub head: Duration,
    /// For a write to make progress.
    pub write: Duration,
    /// For the client to read the last response and close, after the server has half-closed.
    pub close: Duration,
}

impl Default for ConnectionTimeouts {
    fn default() -> Self {
        Self {
            head: Duration::from_secs(30),
            write: Duration::from_secs(30),
            close: Duration::from_secs(2),
        }
    }
}

const MAX_HEADER_COUNT: usize = 100;
/// Maximum connections that are being sent a rejection. Further ones are closed without a response.
const MAX_PENDING_REJECTIONS: usize = 512;
/// How long a connection stays open at shutdown if it has had no request yet, because its first one
/// is probably in transit.
const SHUTDOWN_FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an idle connection stays open at shutdown. A busy client sends its next request within
/// this time, and learns from the response that the connection is closing.
const SHUTDOWN_IDLE_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a client has to close its end at shutdown.
const SHUTDOWN_CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long handshakes in progress have to complete after new connections are blocked.
const SHUTDOWN_ACCEPT_TIMEOUT: Duration = Duration::from_millis(100);
/// A loopback handshake has no network delay, so none is in progress after this long a pause.
const SHUTDOWN_LOOPBACK_PAUSE: Duration = Duration::from_millis(10);
/// How long sending the error responses to aborted requests may take.
const SHUTDOWN_ABORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Backoff after a failed accept, which nearly always means that file descriptors are exhausted.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// The connections without a user that are evicted after each failed accept.
const EVICTIONS_PER_FAILURE: usize = 64;
/// A failed accept is logged at most this often.
const ACCEPT_WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// How often a new connection that waits for an eviction checks the limits again.
const ADMISSION_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Accepts and serves connections until it is stopped.
pub struct HttpServer {
    local: SocketAddr,
    phase: watch::Sender<ServerPhase>,
    task: JoinHandle<()>,
}

/// The stages of a graceful shutdown, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ServerPhase {
    Serving,
    /// Still serving, but each response closes its connection.
    Draining,
    /// New connections are blocked, and idle ones are closed.
    Closing,
    /// Requests still in flight are dropped and get an error response.
    Aborting,
}

impl HttpServer {
    /// Starts accepting connections on `listener`.
    pub fn start<S: HttpService>(
        listener: TcpListener,
        routes: Arc<S>,
        (limits, timeouts): (ConnectionLimits, ConnectionTimeouts),
        tls: Option<ClientTls>,
        control: Handle,
    ) -> io::Result<Self> {
        let local = listener.local_addr()?;
        let (phase, phases) = watch::channel(ServerPhase::Serving);
        let closing_permits =
            Arc::new(Semaphore::new((limits.total / CLOSING_LIMIT_DIVISOR).max(1)));
        let shared = ServerShared { routes, timeouts, closing_permits, phases };
        let table = ConnectionTable::new(limits);
        let retries = RetryScheduler::default();
        let threads = HttpThreads::start(control.clone())?;
        let acceptor = ConnectionAcceptor { shared, limits, tls, table, retries, threads };
        let task = control.spawn(acceptor.run(listener));
        Ok(Self { local, phase, task })
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Announces the shutdown: requests are still served, but each response closes its connection.
    pub fn begin_shutdown(&self) {
        self.phase.send_replace(ServerPhase::Draining);
    }

    /// Stops accepting connections and closes idle ones. Requests in flight have `grace` to
    /// complete; then they are dropped and get an error response.
    pub async fn stop(mut self, grace: Duration) {
        self.phase.send_replace(ServerPhase::Closing);
        if tokio::time::timeout(grace, &mut self.task).await.is_ok() {
            return;
        }
        self.phase.send_replace(ServerPhase::Aborting);
        if tokio::time::timeout(SHUTDOWN_ABORT_TIMEOUT, &mut self.task).await.is_err() {
            self.task.abort();
            // Wait until the task, and with it every connection, has been dropped.
            let _aborted = (&mut self.task).await;
        }
    }
}

/// At most one in this many connections may wait for its client to close. The others are closed
/// immediately, so that clients that never close cannot use up the connection limit.
const CLOSING_LIMIT_DIVISOR: usize = 16;

struct ConnectionAcceptor<S> {
    shared: ServerShared<S>,
    limits: ConnectionLimits,
    tls: Option<ClientTls>,
    table: ConnectionTable,
    retries: RetryScheduler,
    threads: HttpThreads,
}

/// The tasks that serve connections, and those that send rejections.
#[derive(Default)]
struct OpenConnections {
    serving: JoinSet<()>,
    rejecting: JoinSet<()>,
    /// When a failed accept was last logged.
    warned_at: Option<Instant>,
}

/// State shared by all connections.
struct ServerShared<S> {
    routes: Arc<S>,
    timeouts: ConnectionTimeouts,
    closing_permits: Arc<Semaphore>,
    phases: watch::Receiver<ServerPhase>,
}

impl<S> Clone for ServerShared<S> {
    fn clone(&self) -> Self {
        Self {
            routes: self.routes.clone(),
            timeouts: self.timeouts,
            closing_permits: self.closing_permits.clone(),
            phases: self.phases.clone(),
        }
    }
}

impl<S: HttpService> ConnectionAcceptor<S> {
    async fn run(self, listener: TcpListener) {
        let mut phases = self.shared.phases.clone();
        let mut open = OpenConnections::default();
        // Evicted connections hold their descriptors until their tasks have ended.
        let max_tasks = self.limits.total + self.limits.closing / 2;
        loop {
            let has_capacity = open.serving.len() < max_tasks;
            tokio::select! {
                () = wait_for_phase(&mut phases, ServerPhase::Closing) => break,
                Some(_) = open.serving.join_next() => self.shared.record_disconnect(),
                Some(_) = open.rejecting.join_next() => {}
                accepted = listener.accept(), if has_capacity => {
                    self.handle_accepted(accepted, &mut open).await;
                }
            }
        }
        // Closing the listener would reset the connections in its accept queue. So block new
        // connections first, and then empty the queue.
        if let Err(error) = listening::block_new_connections(&listener) {
            tracing::debug!(%error, "failed to block new connections; some may be reset");
        }
        let deadline = Instant::now() + SHUTDOWN_ACCEPT_TIMEOUT;
        let is_loopback = listener.local_addr().is_ok_and(|local| local.ip().is_loopback());
        let pause = if is_loopback { SHUTDOWN_LOOPBACK_PAUSE } else { SHUTDOWN_ACCEPT_TIMEOUT };
        let next_deadline = || deadline.min(Instant::now() + pause);
        while let Ok(Ok(accepted)) =
            tokio::time::timeout_at(next_deadline(), listener.accept()).await
        {
            self.handle_accepted(Ok(accepted), &mut open).await;
        }
        self.close(listener, &mut open).await;
        while open.serving.join_next().await.is_some() {
            self.shared.record_disconnect();
        }
        while open.rejecting.join_next().await.is_some() {}
    }

    /// Accepts what the reactor has not reported yet, because a stall can outlast the deadline.
    async fn close(&self, listener: TcpListener, open: &mut OpenConnections) {
        let Ok(listener) = listener.into_std() else { return };
        for (stream, peer) in (0..self.limits.total).map_while(|_| listener.accept().ok()) {
            let stream = stream.set_nonblocking(true).and_then(|()| TcpStream::from_std(stream));
            self.handle_accepted(stream.map(|stream| (stream, peer)), open).await;
        }
    }

    /// Serves an accepted connection, or rejects it if a limit is reached.
    async fn handle_accepted(
        &self,
        accepted: io::Result<(TcpStream, SocketAddr)>,
        open: &mut OpenConnections,
    ) {
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                if open.warned_at.is_none_or(|at| at.elapsed() >= ACCEPT_WARNING_INTERVAL) {
                    open.warned_at = Some(Instant::now());
                    tracing::warn!(%error, "failed to accept an HTTP connection");
                }
                self.table.evict(EVICTIONS_PER_FAILURE, Instant::now().into_std());
                return tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        };
        let client = Arc::new(ClientConnection::new(peer));
        match self.admit(&client).await {
            Ok(permit) => {
                let serve = |stream| self.connection_task(stream, client, permit);
                // Counted first, because another thread may respond before `serve` returns.
                self.shared.routes.metrics().connections.increment(1.0);
                if let Err(error) = self.threads.serve(stream, &mut open.serving, serve) {
                    self.shared.record_disconnect();
                    tracing::warn!(%error, "failed to serve an HTTP connection");
                }
            }
            Err(rejection) => {
                self.shared.routes.metrics().rejected_connections.increment(1);
                let max_rejections = MAX_PENDING_REJECTIONS.min(self.limits.closing / 2);
                // The rejection is sent in plain text, so a TLS connection is closed without one.
                if open.rejecting.len() < max_rejections && self.tls.is_none() {
                    let shared = self.shared.clone();
                    let rejection_task = async move {
                        shared.respond_and_close(ClientStream::Plain(stream), rejection).await;
                    };
                    open.rejecting.spawn_on(rejection_task, &self.threads.control);
                }
            }
        }
    }

    /// Checks the connection limits for a new connection. Meanwhile, later ones stay in the
    /// kernel's queue, so that a flood cannot overtake it.
    async fn admit(&self, client: &Arc<ClientConnection>) -> Result<ConnectionPermit, ApiError> {
        let limit = loop {
            match self.table.admit(client, Instant::now().into_std()) {
                ConnectionAdmission::Admitted(permit) => return Ok(permit),
                ConnectionAdmission::Wait => tokio::time::sleep(ADMISSION_POLL_INTERVAL).await,
                ConnectionAdmission::NodeFull => {
                    break format!("connections ({})", self.limits.total);
                }
                ConnectionAdmission::AddressFull => {
                    let address = client.peer.ip();
                    break format!("connections from {address} ({})", self.limits.per_address);
                }
            }
        };
        Err(self.connection_limit_error(&limit))
    }

    fn connection_limit_error(&self, limit: &str) -> ApiError {
        let detail =
            format!("this node has reached its limit on {limit}; retry, or use another node");
        let wait = self.retries.schedule_retry(Instant::now().into_std());
        ApiError::new(Errno::Full, detail).retry_after(wait)
    }

    fn connection_task(
        &self,
        stream: TcpStream,
        client: Arc<ClientConnection>,
        permit: ConnectionPermit,
    ) -> impl Future<Output = ()> + Send + use<S> {
        let (shared, tls) = (self.shared.clone(), self.tls.clone());
        async move {
            let _permit = permit;
            // Otherwise Nagle's algorithm delays a small response until the previous one is
            // acknowledged.
            if stream.set_nodelay(true).is_err() {
                return;
            }
            let Some(tls) = tls else {
                return shared.serve(ClientStream::Plain(stream), client).await;
            };
            let outcome = tokio::select! {
                // A client that has completed its handshake may have sent a request already.
                biased;
                outcome = tls.accept(stream) => outcome,
                () = client.user.wait_until_evicted() => return,
            };
            match outcome {
                TlsAcceptOutcome::Tls(stream) => {
                    shared.serve(ClientStream::Tls(stream), client).await
                }
                TlsAcceptOutcome::Plain(stream) => {
                    shared.respond_and_close(ClientStream::Plain(stream), https_required()).await;
                }
                TlsAcceptOutcome::Failed => {}
            }
        }
    }
}

impl<S: HttpService> ServerShared<S> {
    fn record_disconnect(&self) {
        self.routes.metrics().connections.decrement(1.0);
    }

    /// Serves a connection until it closes.
    async fn serve(mut self, stream: ClientStream, client: Arc<ClientConnection>) {
        let evictable = client.clone();
        if stream.is_http2() {
            return tokio::select! {
                () = self.serve_http2(stream, client) => {}
                () = evictable.user.wait_until_evicted() => {}
            };
        }
        let request_seen = Arc::new(AtomicBool::new(false));
        let (had_request, shared) = (request_seen.clone(), self.clone());
        let close_delimited = CloseDelimited::default();
        let stream = Http1Stream::new(stream, close_delimited.clone());
        let peer_reset = stream.peer_reset();
        let stream = WriteDeadline::new(stream, self.timeouts.write);
        let allowance = stream.allowance();
        let service = service_fn(move |request: Request<Incoming>| {
            request_seen.store(true, Ordering::Relaxed);
            let (shared, client, allowance) = (shared.clone(), client.clone(), allowance.clone());
            let (version, close_delimited) = (request.version(), close_delimited.clone());
            let peer_reset = peer_reset.clone();
            Box::pin(async move {
                let response = shared.respond(&client, request).await;
                close_delimited.observe(version, &response);
                allowance.observe(&response);
                peer_reset.observe(&response);
                Ok::<_, Infallible>(response)
            })
        });
        let io = TokioIo::new(stream);
        let mut connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.timeouts.head)
            .max_headers(MAX_HEADER_COUNT)
            .max_header_size(MAX_HEAD_BYTES)
            .serve_connection(io, service);
        let mut is_shutting_down = false;
        let result = loop {
            tokio::select! {
                // Checked first, so that a request that has arrived is read before the connection
                // counts as idle.
                biased;
                result = &mut connection => break Some(result),
                () = evictable.user.wait_until_evicted() => break None,
                () = wait_for_idle_close(&mut self.phases, &had_request), if !is_shutting_down => {
                    is_shutting_down = true;
                }
            }
            std::pin::Pin::new(&mut connection).graceful_shutdown();
        };
        let parts = connection.into_parts();
        // Releases the user's connection permit.
        drop((parts.service, evictable));
        let is_complete = matches!(result, Some(Ok(())));
        let Some(stream) = parts.io.into_inner().into_inner().finish(is_complete) else {
            return;
        };
        match result {
            // The client timed out in the middle of a request head.
            Some(Err(error)) if error.is_timeout() && !parts.read_buf.is_empty() => {
                self.respond_and_close(stream, head_timeout_error(self.timeouts.head)).await;
            }
            Some(_) => self.close(stream).await,
            // A client whose first request is in transit learns that it has not run.
            None if !had_request.load(Ordering::Relaxed) => {
                self.respond_and_close(stream, ConnectionUser::eviction_error()).await;
            }
            None => {}
        }
    }

    fn serve_http2(
        self,
        stream: ClientStream,
        client: Arc<ClientConnection>,
    ) -> BoxFuture<'static, ()> {
        let (mut phases, timeouts) = (self.phases.clone(), self.timeouts);
        let shutdown = async move { wait_for_phase(&mut phases, ServerPhase::Closing).await };
        let respond = move |request: Request<Incoming>| {
            let (shared, client) = (self.clone(), client.clone());
            async move { shared.respond(&client, request).await }
        };
        let io = WriteDeadline::new(stream, timeouts.write);
        http2::serve(io, respond, Box::pin(shutdown), timeouts.head)
    }

    /// Handles a request. The response closes the connection if the server is shutting down, or if
    /// the unread part of the body cannot be drained.
    async fn respond(mut self, client: &ClientConnection, request: Request<Incoming>) -> Response {
        let is_read = request.method().is_safe();
        let is_http2 = request.version() == http::Version::HTTP_2;
        // Do not send `100 Continue` only to discard the body.
        let expects_continue = request.headers().contains_key(EXPECT);
        let (head, body) = request.into_parts();
        let (body, unread) = UnreadBody::track(body);
        let request = Request::from_parts(head, body);
        let mut response = tokio::select! {
            biased;
            response = self.routes.clone().respond(client, request) => response,
            () = wait_for_phase(&mut self.phases, ServerPhase::Aborting) => {
                aborted_at_shutdown(is_read).into_response()
            }
        };
        if is_http2 {
            return Box::pin(unread.drain_before_end(response)).await;
        }
        let is_drained =
            if expects_continue { !unread.has_remainder() } else { unread.drain().await };
        if *self.phases.borrow() >= ServerPhase::Draining || !is_drained {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Writes an error response directly, bypassing hyper, and closes the connection.
    async fn respond_and_close(&self, mut stream: ClientStream, error: ApiError) {
        let body = error.body();
        let retry = error.retry_seconds().map(|seconds| format!("retry-after: {seconds}\r\n"));
        let retry = retry.unwrap_or_default();
        let response = format!(
            "HTTP/1.1 {}\r\ncontent-type: application/json\r\n{retry}content-length: {}\r\n\
             connection: close\r\n\r\n{body}",
            error.status(),
            body.len()
        );
        let written = stream.write_all(response.as_bytes());
        if matches!(tokio::time::timeout(self.timeouts.close, written).await, Ok(Ok(()))) {
            self.close(stream).await;
        }
    }

    /// Half-closes the connection and drains its input. Closing with unread input, such as the body
    /// of a rejected upload, would reset the connection before the client has read the response.
    async fn close(&self, mut stream: ClientStream) {
        let drain = async {
            stream.shutdown().await?;
            let Ok(_permit) = self.closing_permits.try_acquire() else { return Ok(()) };
            let mut buffer = vec![0; 16 << 10];
            while stream.read(&mut buffer).await? > 0 {}
            io::Result::Ok(())
        };
        // The connection is closed whatever the outcome.
        let mut phases = self.phases.clone();
        tokio::select! {
            _closed = tokio::time::timeout(self.timeouts.close, drain) => {}
            () = wait_after_closing(&mut phases, SHUTDOWN_CLOSE_TIMEOUT) => {}
        }
    }
}

/// Waits until the server has reached a phase or has been dropped.
async fn wait_for_phase(phases: &mut watch::Receiver<ServerPhase>, target: ServerPhase) {
    let _reached = phases.wait_for(|phase| *phase >= target).await.is_ok();
}

/// Waits until an idle connection should be closed for shutdown.
async fn wait_for_idle_close(phases: &mut watch::Receiver<ServerPhase>, had_request: &AtomicBool) {
    wait_for_phase(phases, ServerPhase::Closing).await;
    let limit = match had_request.load(Ordering::Relaxed) {
        true => SHUTDOWN_IDLE_TIMEOUT,
        false => SHUTDOWN_FIRST_REQUEST_TIMEOUT,
    };
    wait_after_closing(phases, limit).await;
}

/// Waits until `limit` after the server starts closing, or until it aborts its requests.
async fn wait_after_closing(phases: &mut watch::Receiver<ServerPhase>, limit: Duration) {
    wait_for_phase(phases, ServerPhase::Closing).await;
    let _aborting =
        tokio::time::timeout(limit, wait_for_phase(phases, ServerPhase::Aborting)).await;
}

/// The error for a request that is aborted at shutdown. The outcome of a write is indeterminate.
fn aborted_at_shutdown(is_read: bool) -> ApiError {
    if is_read {
        return ApiError::new(Errno::Unavailable, "this node is shutting down; use another node");
    }
    let detail = "this node shut down before the request completed, so it may or may not have \
         taken effect; use another node";
    ApiError::new(Errno::HostLost, detail)
}

fn https_required() -> ApiError {
    ApiError::invalid("this address requires HTTPS; use https:// instead of http://")
}

fn head_timeout_error(limit: Duration) -> ApiError {
    let detail = format!("the request headers did not arrive within {} s", limit.as_secs());
    ApiError::new(Errno::TimedOut, detail).with_status(http::StatusCode::REQUEST_TIMEOUT)
}

#[cfg(test)]
mod tests;
