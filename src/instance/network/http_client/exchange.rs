//! The course of one request: retries, redirects, and the transfer of the response body.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_util::coop::yield_now;
use futures_util::FutureExt;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::timeout;

use super::buffers::{MAX_CHUNK, ResponseHead, SharedBuffers, UploadBody, UploadBuffer};
use super::connection::HttpConnection;
use super::connector::HttpConnector;
use super::error::HttpError;
use super::gzip::GzipDecoder;
use super::request::{OutgoingRequest, RequestBody};

/// How long to wait for the body of a redirect, which is read only to keep the connection.
const DISCARD_TIMEOUT: Duration = Duration::from_millis(50);
/// An upload continues after an early successful response until it stalls for this long.
const UPLOAD_STALL_TIMEOUT: Duration = Duration::from_secs(2);

pub struct HttpExchange {
    connector: Arc<HttpConnector>,
    buffers: SharedBuffers,
    /// Replaced at each redirect.
    request: OutgoingRequest,
}

impl HttpExchange {
    pub fn new(
        connector: Arc<HttpConnector>,
        buffers: SharedBuffers,
        request: OutgoingRequest,
    ) -> Self {
        if let RequestBody::Streamed(length) = request.body {
            let upload = &mut buffers.lock().upload;
            (upload.remaining, upload.is_finished) = (length, length == Some(0));
        }
        Self { connector, buffers, request }
    }

    /// Performs the request and stores its outcome in the buffers.
    pub async fn run(mut self) {
        let (started, limit) = (Instant::now(), self.request.options.timeout);
        let result = {
            let transfer = std::pin::pin!(AssertUnwindSafe(self.transfer()).catch_unwind());
            match limit {
                Some(limit) => timeout(limit, transfer).await.map_err(|_| limit),
                None => Ok(transfer.await),
            }
        };
        let outcome = match result {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_panic)) => Err(HttpError::Internal),
            Err(limit) => Err(HttpError::Timeout { limit, phase: self.phase() }),
        };
        let metrics = self.connector.metrics();
        if matches!(outcome, Err(HttpError::Denied(_))) {
            metrics.denied.increment(1);
        }
        let failure = outcome.as_ref().err().map(|error| error.class().1);
        metrics.record_http_request(failure, started.elapsed());
        self.buffers.lock().outcome.get_or_insert(outcome);
    }

    fn phase(&self) -> &'static str {
        let buffers = self.buffers.lock();
        match &buffers.head {
            Some(_) => "while the response body was being read",
            None if !buffers.upload.is_finished && self.is_streamed() => {
                "before the function had finished the request body"
            }
            None => "without a response",
        }
    }

    fn is_streamed(&self) -> bool {
        matches!(self.request.body, RequestBody::Streamed(_))
    }

    async fn transfer(&mut self) -> Result<(), HttpError> {
        let mut redirects = 0;
        loop {
            let (mut connection, response) = self.send().await?;
            let (status, keep_alive) = (response.status(), announced_timeout(response.headers()));
            if status.as_u16() >= 300 {
                self.buffers.lock().is_upload_rejected = true;
            }
            let next = self.request.redirected(status, response.headers())?;
            match next {
                Some(_) => discard(&mut connection, response.into_body()).await,
                None => self.receive(&mut connection, response).await?,
            }
            self.connector.release(&self.request.origin, connection, keep_alive);
            let Some(next) = next else { return Ok(()) };
            if redirects == self.request.options.max_redirects {
                let reason = format!(
                    "the limit of {redirects} redirects was reached; check for a loop, or raise \
                     the limit"
                );
                return Err(HttpError::Redirect { server: self.server(), reason });
            }
            redirects += 1;
            self.request = next;
        }
    }

    /// Sends the request and waits for the head of its response.
    ///
    /// A server may close an idle connection just as it is reused. The request is then repeated on
    /// a new connection, unless the server could process it twice (RFC 9112, 9.3.1).
    async fn send(&self) -> Result<(Box<HttpConnection>, Response<Incoming>), HttpError> {
        let mut reused = self.connector.reuse(&self.request.origin);
        loop {
            let is_absent = self.request.body == RequestBody::Complete(Bytes::new());
            let body = UploadBody { buffers: self.buffers.clone(), is_absent };
            let message = self.request.to_message(body)?;
            if let RequestBody::Complete(bytes) = &self.request.body {
                let mut upload = UploadBuffer { is_finished: true, ..UploadBuffer::default() };
                upload.queue.push(bytes.clone());
                self.buffers.lock().upload = upload;
            }
            let is_reused = reused.is_some();
            let mut connection = match reused.take() {
                Some(connection) => connection,
                None => self.connector.connect(&self.request.origin).await?,
            };
            let failure = match connection.send(message).await {
                Ok(response) => return Ok((connection, response)),
                Err(failure) => failure,
            };
            let error = HttpError::from_hyper(self.server(), failure.error());
            let has_body = !self.is_streamed() || self.buffers.lock().upload.sent == 0;
            let is_safe = failure.message().is_some() || self.request.is_idempotent();
            if !(is_reused && has_body && is_safe && matches!(error, HttpError::Closed { .. })) {
                return Err(error);
            }
        }
    }

    /// Hands the final response to the guest.
    async fn receive(
        &self,
        connection: &mut HttpConnection,
        response: Response<Incoming>,
    ) -> Result<(), HttpError> {
        let (mut head, body) = response.into_parts();
        if head.status == StatusCode::SWITCHING_PROTOCOLS {
            let reason = "the server switched protocols, which was not requested".to_owned();
            return Err(HttpError::Protocol { server: self.server(), reason });
        }
        let decompress =
            self.request.options.decompress && head.status != StatusCode::PARTIAL_CONTENT;
        let decoder = decompress.then(|| GzipDecoder::for_response(&mut head.headers)).flatten();
        self.buffers.lock().head = Some(ResponseHead {
            status: head.status.as_u16(),
            headers: encode_headers(&head.headers),
            url: Bytes::copy_from_slice(self.request.url.as_str().as_bytes()),
        });
        connection.drive(self.download(body, decoder)).await?;
        self.buffers.lock().is_downloaded = true;
        if head.status.is_success() && !connection.is_idle() {
            self.complete_upload(connection).await;
        }
        Ok(())
    }

    async fn download(
        &self,
        mut body: Incoming,
        mut decoder: Option<Box<GzipDecoder>>,
    ) -> Result<(), HttpError> {
        let corrupt = |error| HttpError::Protocol {
            server: self.server(),
            reason: format!("the body is not valid gzip: {error}"),
        };
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| HttpError::from_hyper(self.server(), &error))?;
            let Ok(mut data) = frame.into_data() else { continue };
            let Some(decoder) = &mut decoder else {
                self.deliver(data).await;
                continue;
            };
            while !data.is_empty() {
                self.deliver(decoder.decode(&mut data).map_err(corrupt)?).await;
                yield_now().await;
            }
        }
        if let Some(decoder) = &mut decoder {
            self.deliver(decoder.finish().map_err(corrupt)?).await;
        }
        Ok(())
    }

    /// Queues bytes for the guest as soon as the buffer has capacity.
    async fn deliver(&self, mut data: Bytes) {
        poll_fn(|_| {
            let download = &mut self.buffers.lock().download;
            if download.is_full() {
                return Poll::Pending;
            }
            download.push(std::mem::take(&mut data));
            Poll::Ready(())
        })
        .await;
    }

    /// A server may acknowledge a request before it has read the body, which must then still be
    /// sent. The server may equally ignore the body, so stalling is not an error.
    async fn complete_upload(&self, connection: &mut HttpConnection) {
        let mut sent_before = None;
        while timeout(UPLOAD_STALL_TIMEOUT, connection.settle()).await.is_err() {
            let upload = &self.buffers.lock().upload;
            let waits_for_guest = upload.queue.is_empty() && !upload.is_finished;
            if sent_before.replace(upload.sent) == Some(upload.sent) && !waits_for_guest {
                return;
            }
        }
    }

    fn server(&self) -> String {
        self.request.origin.to_string()
    }
}

/// Reads a small body, so that the connection can be reused.
async fn discard(connection: &mut HttpConnection, mut body: Incoming) {
    let read = async {
        let mut total = 0;
        while total < MAX_CHUNK
            && let Some(Ok(frame)) = body.frame().await
        {
            total += frame.data_ref().map_or(0, Bytes::len);
        }
    };
    // A connection with an unread body is not idle, and is closed instead.
    let _ = timeout(DISCARD_TIMEOUT, connection.drive(read)).await;
}

/// Parses `Keep-Alive: timeout=SECONDS`.
fn announced_timeout(headers: &HeaderMap) -> Option<Duration> {
    let mut parameters = headers.get("keep-alive")?.to_str().ok()?.split(',');
    let seconds = parameters.find_map(|parameter| parameter.trim().strip_prefix("timeout="))?;
    seconds.parse().ok().map(Duration::from_secs)
}

fn encode_headers(headers: &HeaderMap) -> Bytes {
    let mut encoded = Vec::new();
    for (name, value) in headers {
        for field in [name.as_str().as_bytes(), value.as_bytes()] {
            encoded.extend_from_slice(field);
            encoded.push(0);
        }
    }
    encoded.into()
}
