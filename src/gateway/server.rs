//! The HTTP server: connection limits, timeouts and graceful shutdown.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::response::{IntoResponse, Response};
use http::Request;
use http::header::{CONNECTION, EXPECT, HeaderValue};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

use super::body_drain::UnreadBody;
use super::error::ApiError;
use super::io::WriteDeadline;
use super::listening;
use super::middleware::{AdmittedRoutes, MAX_HEAD};
use super::rate::RefusalQueue;
use super::threads::HttpThreads;
use super::tls::{ClientStream, ClientTls, ConnectionStart};
use super::user_limits::ConnectionUser;
use crate::errno::Errno;

#[derive(Debug, Clone, Copy)]
pub struct ConnectionTimeouts {
    /// For a complete request head, and for the next request on an idle connection.
    pub head: Duration,
    /// For a write to make progress.
    pub write: Duration,
    /// For the client to read the last response and close, after the server has half-closed.
    pub linger: Duration,
}

impl Default for ConnectionTimeouts {
    fn default() -> Self {
        Self {
            head: Duration::from_secs(30),
            write: Duration::from_secs(30),
            linger: Duration::from_secs(2),
        }
    }
}

const MAX_HEADER_COUNT: usize = 100;
/// Maximum connections that are being sent a rejection. Further ones are closed without a response.
const MAX_REFUSING: usize = 512;
/// How long a connection stays open at shutdown if it has had no request yet, because its first one
/// is probably in transit.
const FIRST_REQUEST: Duration = Duration::from_secs(1);
/// How long an idle connection stays open at shutdown. A busy client sends its next request within
/// this time, and learns from the response that the connection is closing.
const IDLE: Duration = Duration::from_millis(100);
/// How long a client has to close its end at shutdown.
const LAST_LINGER: Duration = Duration::from_millis(500);
/// How long handshakes in progress have to complete after new connections are blocked.
const HALF_OPEN: Duration = Duration::from_millis(100);
/// How long sending the error responses to aborted requests may take.
const LAST_ANSWERS: Duration = Duration::from_secs(1);
/// Backoff after a failed accept, which nearly always means that file descriptors are exhausted.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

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
    Leaving,
    /// New connections are blocked, and idle ones are closed.
    Closing,
    /// Requests still in flight are dropped and get an error response.
    Over,
}

impl HttpServer {
    /// Starts accepting connections on `listener`.
    pub fn start(
        listener: TcpListener,
        front: Arc<AdmittedRoutes>,
        (bounds, patience): (ConnectionLimits, ConnectionTimeouts),
        tls: Option<ClientTls>,
        control: Handle,
    ) -> io::Result<Self> {
        let local = listener.local_addr()?;
        let (phase, phases) = watch::channel(ServerPhase::Serving);
        let lingering = Arc::new(Semaphore::new((bounds.all / LINGERING).max(1)));
        let shared = ServerShared { front, patience, lingering, phases };
        let (addresses, refusals) = Default::default();
        let threads = HttpThreads::start(control.clone())?;
        let acceptor = ConnectionAcceptor { shared, bounds, tls, addresses, refusals, threads };
        let task = control.spawn(acceptor.run(listener));
        Ok(Self { local, phase, task })
    }

    pub fn local_addr(&self) -> SocketAddr {
        self.local
    }

    /// Announces the shutdown: requests are still served, but each response closes its connection.
    pub fn begin_to_stop(&self) {
        self.phase.send_replace(ServerPhase::Leaving);
    }

    /// Stops accepting connections and closes idle ones. Requests in flight have `grace` to
    /// complete; then they are dropped and get an error response.
    pub async fn stop(mut self, grace: Duration) {
        self.phase.send_replace(ServerPhase::Closing);
        if tokio::time::timeout(grace, &mut self.task).await.is_ok() {
            return;
        }
        self.phase.send_replace(ServerPhase::Over);
        if tokio::time::timeout(LAST_ANSWERS, &mut self.task).await.is_err() {
            self.task.abort();
            // Wait until the task, and with it every connection, has been dropped.
            let _aborted = (&mut self.task).await;
        }
    }
}

/// Limits on open connections.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionLimits {
    pub all: usize,
    pub address: usize,
}

/// At most one in this many connections may wait for its client to close. The others are closed
/// immediately, so that clients that never close cannot use up the connection limit.
const LINGERING: usize = 16;

struct ConnectionAcceptor {
    shared: ServerShared,
    bounds: ConnectionLimits,
    tls: Option<ClientTls>,
    addresses: AddressCounts,
    refusals: RefusalQueue,
    threads: HttpThreads,
}

/// The tasks that serve connections, and those that send rejections.
#[derive(Default)]
struct OpenConnections {
    serving: JoinSet<()>,
    refusing: JoinSet<()>,
}

/// State shared by all connections.
#[derive(Clone)]
struct ServerShared {
    front: Arc<AdmittedRoutes>,
    patience: ConnectionTimeouts,
    lingering: Arc<Semaphore>,
    phases: watch::Receiver<ServerPhase>,
}

/// The number of open connections per client address.
#[derive(Debug, Clone, Default)]
struct AddressCounts(Arc<Mutex<HashMap<IpAddr, usize>>>);

impl AddressCounts {
    /// Acquires a permit, unless `address` is at its connection limit.
    fn enter(&self, address: IpAddr, most: usize) -> Option<AddressPlace> {
        let mut open = self.0.lock();
        let count = open.entry(address).or_default();
        if *count >= most {
            return None;
        }
        *count += 1;
        Some(AddressPlace { addresses: self.clone(), address })
    }
}

/// Counts a connection against its client address until it is dropped.
struct AddressPlace {
    addresses: AddressCounts,
    address: IpAddr,
}

impl Drop for AddressPlace {
    fn drop(&mut self) {
        let mut open = self.addresses.0.lock();
        debug_assert!(open.contains_key(&self.address), "a permit's address must be counted");
        let left = open.get(&self.address).map_or(0, |count| count - 1);
        match left {
            0 => drop(open.remove(&self.address)),
            left => drop(open.insert(self.address, left)),
        }
    }
}

impl ConnectionAcceptor {
    async fn run(self, listener: TcpListener) {
        let mut phases = self.shared.phases.clone();
        let mut open = OpenConnections::default();
        loop {
            tokio::select! {
                () = reached(&mut phases, ServerPhase::Closing) => break,
                Some(_) = open.serving.join_next() => self.shared.left(),
                Some(_) = open.refusing.join_next() => {}
                accepted = listener.accept() => self.take(accepted, &mut open).await,
            }
        }
        // Closing the listener would reset the connections in its accept queue. So block new
        // connections first, and then empty the queue.
        if let Err(error) = listening::keep_out_new(&listener) {
            tracing::debug!(%error, "failed to block new connections; some may be reset");
        }
        let until = Instant::now() + HALF_OPEN;
        while let Ok(accepted) = tokio::time::timeout_at(until, listener.accept()).await {
            self.take(accepted, &mut open).await;
        }
        drop(listener);
        while open.serving.join_next().await.is_some() {
            self.shared.left();
        }
        while open.refusing.join_next().await.is_some() {}
    }

    /// Serves an accepted connection, or rejects it if a limit is reached.
    async fn take(
        &self,
        accepted: io::Result<(TcpStream, SocketAddr)>,
        open: &mut OpenConnections,
    ) {
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "failed to accept an HTTP connection");
                return tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        };
        match self.place(peer.ip(), open.serving.len()) {
            Ok(from) => {
                let serve = |stream| self.connection(stream, from);
                match self.threads.serve(stream, &mut open.serving, serve) {
                    Ok(()) => self.shared.front.metrics.connections.increment(1.0),
                    Err(error) => tracing::warn!(%error, "failed to serve an HTTP connection"),
                }
            }
            Err(full) => {
                self.shared.front.metrics.refused.increment(1);
                // The rejection is sent in plain text, so a TLS connection is closed without one.
                if open.refusing.len() < MAX_REFUSING && self.tls.is_none() {
                    let shared = self.shared.clone();
                    let answer = async move {
                        shared.answer_and_close(ClientStream::Plain(stream), full).await;
                    };
                    open.refusing.spawn_on(answer, &self.threads.control);
                }
            }
        }
    }

    /// Checks the connection limits for a new connection from `address`, with `open` already open.
    fn place(&self, address: IpAddr, open: usize) -> Result<AddressPlace, ApiError> {
        let most = self.bounds.all;
        if open >= most {
            return Err(self.too_many(&format!("connections ({most})")));
        }
        let most = self.bounds.address;
        let from = self.addresses.enter(address, most);
        from.ok_or_else(|| self.too_many(&format!("connections from {address} ({most})")))
    }

    fn too_many(&self, open: &str) -> ApiError {
        let detail =
            format!("this node has reached its limit on {open}; retry, or use another node");
        let wait = self.refusals.next(Instant::now().into_std());
        ApiError::new(Errno::Full, detail).retry_after(wait)
    }

    fn connection(
        &self,
        stream: TcpStream,
        from: AddressPlace,
    ) -> impl Future<Output = ()> + Send + use<> {
        let (shared, tls) = (self.shared.clone(), self.tls.clone());
        async move {
            let _from = from;
            // Otherwise Nagle's algorithm delays a small response until the previous one is
            // acknowledged.
            if stream.set_nodelay(true).is_err() {
                return;
            }
            match tls {
                None => shared.serve(ClientStream::Plain(stream)).await,
                Some(tls) => match tls.begin(stream).await {
                    ConnectionStart::Tls(stream) => shared.serve(ClientStream::Tls(stream)).await,
                    ConnectionStart::Plain(stream) => {
                        shared.answer_and_close(ClientStream::Plain(stream), not_tls()).await;
                    }
                    ConnectionStart::Lost => {}
                },
            }
        }
    }
}

impl ServerShared {
    fn left(&self) {
        self.front.metrics.connections.decrement(1.0);
    }

    /// Serves a connection until it closes.
    async fn serve(mut self, stream: ClientStream) {
        let known = Arc::new(ConnectionUser::default());
        let asked = Arc::new(AtomicBool::new(false));
        let (was_asked, shared) = (asked.clone(), self.clone());
        let service = service_fn(move |request: Request<Incoming>| {
            asked.store(true, Ordering::Relaxed);
            let (shared, known) = (shared.clone(), known.clone());
            Box::pin(
                async move { Ok::<Response, Infallible>(shared.answer(&known, request).await) },
            )
        });
        let io = TokioIo::new(WriteDeadline::new(stream, self.patience.write));
        let mut connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.patience.head)
            .max_headers(MAX_HEADER_COUNT)
            .max_header_size(MAX_HEAD)
            .serve_connection(io, service);
        let mut asked_to_stop = false;
        let ended = loop {
            let mut until_done =
                pin!(std::future::poll_fn(|cx| connection.poll_without_shutdown(cx)));
            tokio::select! {
                // Checked first, so that a request that has arrived is read before the connection
                // counts as idle.
                biased;
                ended = &mut until_done => break ended,
                () = time_to_close(&mut self.phases, &was_asked), if !asked_to_stop => {
                    asked_to_stop = true;
                }
            }
            std::pin::Pin::new(&mut connection).graceful_shutdown();
        };
        let parts = connection.into_parts();
        // Releases the user's connection permit.
        drop(parts.service);
        let stream = parts.io.into_inner().into_inner();
        match ended {
            // The client timed out in the middle of a request head.
            Err(error) if error.is_timeout() && !parts.read_buf.is_empty() => {
                self.answer_and_close(stream, slow_head(self.patience.head)).await;
            }
            _ => self.close(stream).await,
        }
    }

    /// Handles a request. The response closes the connection if the server is shutting down, or if
    /// the unread part of the body cannot be drained.
    async fn answer(mut self, known: &ConnectionUser, request: Request<Incoming>) -> Response {
        let is_read = request.method().is_safe();
        // Do not send `100 Continue` only to discard the body.
        let waits = request.headers().contains_key(EXPECT);
        let (head, body) = request.into_parts();
        let (body, unread) = UnreadBody::of(body);
        let request = Request::from_parts(head, body);
        let mut response = tokio::select! {
            biased;
            response = self.front.clone().handle(known, request) => response,
            () = reached(&mut self.phases, ServerPhase::Over) => given_up(is_read).into_response(),
        };
        let is_read_out = if waits { !unread.is_some() } else { unread.read_away().await };
        if *self.phases.borrow() >= ServerPhase::Leaving || !is_read_out {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Writes an error response directly, bypassing hyper, and closes the connection.
    async fn answer_and_close(&self, mut stream: ClientStream, error: ApiError) {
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
        if matches!(tokio::time::timeout(self.patience.linger, written).await, Ok(Ok(()))) {
            self.close(stream).await;
        }
    }

    /// Half-closes the connection and drains its input. Closing with unread input, such as the body
    /// of a rejected upload, would reset the connection before the client has read the response.
    async fn close(&self, mut stream: ClientStream) {
        let drain = async {
            stream.shutdown().await?;
            let Ok(_place) = self.lingering.try_acquire() else { return Ok(()) };
            let mut buffer = vec![0; 16 << 10];
            while stream.read(&mut buffer).await? > 0 {}
            io::Result::Ok(())
        };
        // The connection is closed whatever the outcome.
        let mut phases = self.phases.clone();
        tokio::select! {
            _closed = tokio::time::timeout(self.patience.linger, drain) => {}
            () = stays(&mut phases, LAST_LINGER) => {}
        }
    }
}

/// Waits until the server has reached a phase or has been dropped.
async fn reached(phases: &mut watch::Receiver<ServerPhase>, wanted: ServerPhase) {
    let _reached = phases.wait_for(|phase| *phase >= wanted).await.is_ok();
}

/// Waits until an idle connection should be closed for shutdown.
async fn time_to_close(phases: &mut watch::Receiver<ServerPhase>, was_asked: &AtomicBool) {
    reached(phases, ServerPhase::Closing).await;
    let limit = if was_asked.load(Ordering::Relaxed) { IDLE } else { FIRST_REQUEST };
    stays(phases, limit).await;
}

/// Waits until `limit` after the server starts closing, or until it aborts its requests.
async fn stays(phases: &mut watch::Receiver<ServerPhase>, limit: Duration) {
    reached(phases, ServerPhase::Closing).await;
    let _sooner = tokio::time::timeout(limit, reached(phases, ServerPhase::Over)).await;
}

/// The error for a request that is aborted at shutdown. The outcome of a write is indeterminate.
fn given_up(is_read: bool) -> ApiError {
    if is_read {
        return ApiError::new(Errno::Unavailable, "this node is shutting down; use another node");
    }
    let detail = "this node shut down before the request completed, so it may or may not have \
         taken effect; use another node";
    ApiError::new(Errno::HostLost, detail)
}

fn not_tls() -> ApiError {
    ApiError::invalid("this address requires HTTPS; use https:// instead of http://")
}

fn slow_head(limit: Duration) -> ApiError {
    let detail = format!("the request headers did not arrive within {} s", limit.as_secs());
    ApiError::new(Errno::TimedOut, detail).with_status(http::StatusCode::REQUEST_TIMEOUT)
}

#[cfg(test)]
#[path = "server_tests.rs"]
mod tests;
