//! Accepts faasmctl's connections, checks the secret, and routes the requests.

use std::convert::Infallible;
use std::io::{self, Write};
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use faasm_types::id::FunctionKey;
use faasm_wire::function::package::MAX_PACKAGE;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tempfile::NamedTempFile;
use tokio::runtime::{Builder, Handle};
use tokio::sync::Semaphore;

use super::planner::Planner;
use super::uploads::Uploads;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::out;
use crate::out::table::size;

/// Further connections wait in the listener's queue.
const MAX_CONNECTIONS: usize = 256;
/// The longest wait for the headers of a request, and for the next bytes of its body.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The pause after a failure to accept a connection, such as for lack of descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// The largest input of a call fits into this in Base64.
const MAX_PLANNER_BYTES: u64 = 400 << 20;
/// No file of a cluster is larger.
const MAX_FILE_BYTES: u64 = 1 << 40;
const MISSING_SECRET: &str =
    "the request lacks the proxy's secret; set FAASM_INI_FILE as `faasm faasmctl-proxy` prints it";

enum Route {
    Planner,
    Module(FunctionKey),
    /// With the path at which functions see it.
    File(String),
}

impl Route {
    fn of(request: &Parts) -> CliResult<Self> {
        let (method, path) = (request.method.as_str(), request.uri.path());
        match (method, &path.split('/').skip(1).collect::<Vec<_>>()[..]) {
            ("POST", [""]) => Ok(Self::Planner),
            ("PUT", ["f", user, name]) => {
                FunctionKey::new(user, name).map(Self::Module).map_err(CliError::usage)
            }
            ("PUT", ["file"]) => {
                let header = request.headers.get("filepath");
                let header = header.ok_or_else(|| CliError::usage("FilePath is missing"))?;
                // Python encodes the values of headers in Latin-1.
                Ok(Self::File(header.as_bytes().iter().copied().map(char::from).collect()))
            }
            _ => Err(CliError::usage(format!(
                "the proxy does not support {method} {path}; use `faasm upload` for Python \
                 functions, `faasm state` for values, and `faasm files` for downloads"
            ))),
        }
    }

    fn max_body_bytes(&self) -> u64 {
        match self {
            Self::Planner => MAX_PLANNER_BYTES,
            Self::Module(_) => MAX_PACKAGE as u64,
            Self::File(_) => MAX_FILE_BYTES,
        }
    }
}

pub struct ProxyServer {
    /// The hash of the expected header. Hashes are compared in constant time.
    authorization: blake3::Hash,
    planner: Planner,
    uploads: Uploads,
}

impl ProxyServer {
    /// `credentials` has the form `user:password`.
    pub fn new(credentials: &str, planner: Planner, uploads: Uploads) -> Self {
        let header = format!("Basic {}", STANDARD.encode(credentials));
        Self { authorization: blake3::hash(header.as_bytes()), planner, uploads }
    }

    /// Serves on a thread of its own until the process exits.
    pub fn start(self, listener: TcpListener) -> io::Result<()> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        listener.set_nonblocking(true)?;
        let listener = {
            let _inside = runtime.enter();
            tokio::net::TcpListener::from_std(listener)?
        };
        let serving = Arc::new(self).accept(listener, runtime.handle().clone());
        std::thread::Builder::new().spawn(move || runtime.block_on(serving)).map(drop)
    }

    async fn accept(self: Arc<Self>, listener: tokio::net::TcpListener, runtime: Handle) {
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        while let Ok(permit) = connections.clone().acquire_owned().await {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    out::note(format_args!("faasm: warning: failed to accept a client: {error}"));
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            let (server, blocking) = (self.clone(), runtime.clone());
            let service = service_fn(move |it| server.clone().respond(it, blocking.clone()));
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new()).header_read_timeout(READ_TIMEOUT).keep_alive(false);
            let connection = http.serve_connection(TokioIo::new(stream), service);
            runtime.spawn(async move {
                // The client reports a connection that has failed.
                let _completed = connection.await.is_ok();
                drop(permit);
            });
        }
    }

    async fn respond(
        self: Arc<Self>,
        request: Request<Incoming>,
        runtime: Handle,
    ) -> Result<Response<String>, Infallible> {
        let header = request.headers().get(AUTHORIZATION);
        if header.is_none_or(|header| blake3::hash(header.as_bytes()) != self.authorization) {
            return Ok(text(StatusCode::UNAUTHORIZED, MISSING_SECRET.to_owned()));
        }
        Ok(match self.serve(request, &runtime).await {
            Ok(reply) => text(StatusCode::OK, reply),
            Err(error) => {
                // For some requests, faasmctl does not show the reply.
                out::note(format_args!("faasm: error: {error}"));
                let status = match error.exit {
                    ExitCodes::Usage | ExitCodes::Rejected => StatusCode::BAD_REQUEST,
                    _ => StatusCode::BAD_GATEWAY,
                };
                text(status, error.message)
            }
        })
    }

    async fn serve(
        self: Arc<Self>,
        request: Request<Incoming>,
        runtime: &Handle,
    ) -> CliResult<String> {
        let (head, body) = request.into_parts();
        let route = Route::of(&head);
        // The client reads no reply until it has sent the body, so an invalid request's is read too.
        let body = receive(body, route.as_ref().map_or(MAX_PLANNER_BYTES, Route::max_body_bytes));
        let (body, route) = (body.await?, route?);
        let work = move || match route {
            Route::Planner => self.planner.handle(body.path()),
            Route::Module(function) => self.uploads.module(&function, body.path()),
            Route::File(path) => self.uploads.file(&path, body.path()),
        };
        runtime.spawn_blocking(work).await.map_err(CliError::local)?
    }
}

/// Stores a body in a temporary file, from which it can be sent to more than one node or user.
async fn receive(mut body: Incoming, max_bytes: u64) -> CliResult<NamedTempFile> {
    let failed = |error| CliError::local(format!("failed to store a request in TMPDIR: {error}"));
    let (mut file, mut received) = (NamedTempFile::new().map_err(failed)?, 0);
    let stalled = |_| CliError::usage("the client has stopped sending its request");
    while let Some(frame) =
        tokio::time::timeout(READ_TIMEOUT, body.frame()).await.map_err(stalled)?
    {
        let frame = frame.map_err(|it| CliError::usage(format!("incomplete request: {it}")))?;
        let Ok(bytes) = frame.into_data() else { continue };
        received += bytes.len() as u64;
        if received > max_bytes {
            return Err(CliError::usage(format!("the request exceeds {}", size(max_bytes))));
        }
        file.write_all(&bytes).map_err(failed)?;
    }
    Ok(file)
}

fn text(status: StatusCode, body: String) -> Response<String> {
    let response = Response::builder().status(status);
    let response = response.header(CONTENT_TYPE, "text/plain; charset=utf-8").body(body);
    response.expect("the status and the header are valid")
}
