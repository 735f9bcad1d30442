//! The HTTP client.

use std::io::BufWriter;
use std::time::Duration;

use http::header::CONTENT_LENGTH;
use http::{Request, Response, Uri};

use super::body::{Body, CHUNK_SIZE};
use super::exchange::{ClientError, Exchange, HostRequest, Info, DECOMPRESS, STREAM};
use crate::{host, Error};

type Result<T> = std::result::Result<T, ClientError>;

/// Sends a GET request with the default [`Client`].
pub fn get(url: impl AsRef<str>) -> Result<Response<Body>> {
    Client::new().get(url)
}

/// Sends a request with the default [`Client`].
pub fn send(request: Request<impl Into<Body>>) -> Result<Response<Body>> {
    Client::new().send(request)
}

/// Waits until one of the requests has a response or has failed, and returns its index.
/// Errors: `TimedOut`; `InvalidArgument` if there are no requests.
pub fn wait_any(requests: &[PendingRequest], timeout: Option<Duration>) -> crate::Result<usize> {
    Exchange::poll(requests.iter().map(|request| &request.0), timeout)
}

/// Options for HTTP and HTTPS requests. The node keeps the connections, also between calls.
///
/// ```
/// let request = Request::post("https://api.example.org/events").body("{}")?;
/// let response = Client::new().timeout(Duration::from_secs(5)).send(request)?;
/// let text = response.into_body().text()?;
/// ```
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct Client {
    timeout: Option<Duration>,
    max_redirects: u32,
    decompress: bool,
}

impl Default for Client {
    fn default() -> Self {
        Self::new()
    }
}

impl Client {
    /// A client that follows 10 redirects, and has no timeout other than the call's deadline.
    pub const fn new() -> Self {
        Self { timeout: None, max_redirects: 10, decompress: false }
    }

    /// Limits the time of a whole request, including reading the response's body.
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Sets how many redirects are followed, at most 50. With 0, a redirect is returned as it is.
    pub const fn max_redirects(self, max_redirects: u32) -> Self {
        Self { max_redirects, ..self }
    }

    /// Asks for gzip, and decompresses the response.
    pub const fn decompress(self, decompress: bool) -> Self {
        Self { decompress, ..self }
    }

    /// Sends a GET request, like [`send`](Self::send).
    pub fn get(&self, url: impl AsRef<str>) -> Result<Response<Body>> {
        let url = url.as_ref();
        let invalid = |error| ClientError::new(Error::InvalidArgument, format!("{url:?}: {error}"));
        self.send(Request::get(url).body(()).map_err(invalid)?)
    }

    /// Sends a request and waits for the response's headers. The body arrives as it is read. The
    /// URL after redirects is the response's extension of type [`Uri`].
    pub fn send(&self, request: Request<impl Into<Body>>) -> Result<Response<Body>> {
        self.start(request)?.wait()
    }

    /// Starts a request without waiting for its response, so that several can be in flight. A
    /// streamed body is sent completely before this returns.
    pub fn start(&self, request: Request<impl Into<Body>>) -> Result<PendingRequest> {
        let (head, body) = request.map(Into::<Body>::into).into_parts();
        let mut headers = Vec::new();
        for (name, value) in &head.headers {
            for part in [name.as_str().as_bytes(), b"\0", value.as_bytes(), b"\0"] {
                headers.extend_from_slice(part);
            }
        }
        let declared_len = || head.headers.get(CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
        let len = body.content_length().or_else(declared_len);
        let inline = if len == Some(0) { Some(&[][..]) } else { body.in_memory() };
        let is_streamed = inline.is_none();
        let mut exchange = Exchange::start(&HostRequest {
            method: head.method.as_str().as_bytes().into(),
            url: head.uri.to_string().as_bytes().into(),
            headers: headers.as_slice().into(),
            body: inline.unwrap_or_default().into(),
            flags: if is_streamed { STREAM } else { 0 }
                | if self.decompress { DECOMPRESS } else { 0 },
            max_redirects: self.max_redirects,
            stream_len: len.and_then(|len| len.try_into().ok()).unwrap_or(-1),
            // The host takes 0 to mean no timeout.
            timeout_ms: host::millis(self.timeout.map(|time| time.max(Duration::from_millis(1)))),
        })?;
        if is_streamed {
            stream_body(&mut exchange, body)?;
        }
        Ok(PendingRequest(exchange))
    }
}

fn stream_body(exchange: &mut Exchange, body: Body) -> Result<()> {
    let written = body.write_to(&mut BufWriter::with_capacity(CHUNK_SIZE, &mut *exchange));
    match (exchange.write_error.take(), written) {
        (Some(error), _) => Err(error),
        // The response tells why, for example with status 413.
        _ if exchange.is_body_rejected => Ok(()),
        (None, Ok(())) => exchange.finish(),
        (None, Err(error)) => {
            Err(ClientError::new(Error::Io, format!("failed to produce the request body: {error}")))
        }
    }
}

/// A request in flight. Dropping it aborts the request.
#[derive(Debug)]
#[must_use = "dropping a request aborts it"]
pub struct PendingRequest(Exchange);

impl PendingRequest {
    /// Waits for the response's headers.
    pub fn wait(self) -> Result<Response<Body>> {
        let mut response = Response::builder().status(self.0.status()?);
        let headers = self.0.info(Info::Headers)?;
        let mut parts = headers.split(|byte| *byte == 0);
        while let (Some(name), Some(value)) = (parts.next(), parts.next()) {
            response = response.header(name, value);
        }
        if let Ok(url) = Uri::try_from(self.0.info(Info::Url)?) {
            response = response.extension(url);
        }
        let response = response.body(Body::from_reader(self.0, None));
        response.map_err(|error| ClientError::new(Error::Protocol, error))
    }
}
