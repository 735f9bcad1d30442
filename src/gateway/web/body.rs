//! Reads the body of a request to an endpoint, within a size limit and a minimum transfer rate.

use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use faasm_calls::endpoint::{EndpointFailure, RequestBody};
use faasm_config::WebOptions;
use faasm_config::units::format_size;
use faasm_types::errno::{CallError, Errno};
use faasm_wire::calls::INLINE_MAX;
use futures_util::future::BoxFuture;
use http::StatusCode;
use http_body_util::BodyExt;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout, timeout_at};

use super::response::api_error;
use crate::error::ApiError;
use crate::input::body::BodyBudget;

/// CGI programs expect to be told the length of the body. A body without one is therefore buffered
/// up to this size before the function starts.
const MAX_SPOOLED_BYTES: usize = 8 << 20;
/// How long the start of a function is delayed for its body. The client may be waiting for a part
/// of the response before it sends more.
const SPOOL_TIMEOUT: Duration = Duration::from_secs(1);
/// In bytes per second of waiting for the client. Slow mobile connections exceed it.
const MIN_TRANSFER_RATE: u64 = 1 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyLength {
    Exact(u64),
    /// The length is unknown, and this is the limit.
    AtMost(u64),
}

/// A body whose start is in memory.
pub struct SpooledBody {
    pub start: Bytes,
    pub rest: Option<Box<dyn RequestBody>>,
    pub length: BodyLength,
}

pub struct BodyReader {
    /// `None` after its end or a failure.
    body: Option<Body>,
    /// Received and not yet returned.
    buffered: Bytes,
    received: u64,
    /// The time spent waiting for the client, which excludes the time that the function takes.
    waited: Duration,
    max_len: u64,
    client_timeout: Duration,
    runtime: Handle,
}

impl BodyReader {
    /// Rejects a body that declares too large a length, without reading it.
    pub fn new(body: Body, options: &WebOptions, runtime: Handle) -> Result<Self, ApiError> {
        let max_len = options.body_bytes as u64;
        if body.size_hint().lower() > max_len {
            return Err(api_error(too_large(max_len)));
        }
        Ok(Self {
            body: Some(body).filter(|body| !body.is_end_stream()),
            buffered: Bytes::new(),
            received: 0,
            waited: Duration::ZERO,
            max_len,
            client_timeout: options.client_timeout,
            runtime,
        })
    }

    /// Reads the part of the body that travels with the call. This sends `100 Continue` to a client
    /// that waits for it.
    pub async fn spool(mut self, budget: &BodyBudget) -> Result<SpooledBody, ApiError> {
        let declared = self.body.as_ref().map_or(Some(0), |body| body.size_hint().exact());
        let limit = if declared.is_some() { INLINE_MAX } else { MAX_SPOOLED_BYTES };
        let (mut start, mut reservation) = (Vec::new(), budget.reserve(0)?);
        let deadline = Instant::now() + SPOOL_TIMEOUT;
        while !self.is_exhausted() && start.len() < limit {
            let Ok(piece) = timeout_at(deadline, self.next_piece(limit - start.len())).await else {
                break;
            };
            let piece = piece.map_err(api_error)?;
            reservation.resize(start.len() + piece.len())?;
            start.extend_from_slice(&piece);
        }
        let has_more = !self.is_exhausted();
        let length = if has_more { declared } else { Some(self.received) };
        let length = length.map_or(BodyLength::AtMost(self.max_len), BodyLength::Exact);
        let rest = has_more.then(|| Box::new(self) as Box<dyn RequestBody>);
        Ok(SpooledBody { start: start.into(), rest, length })
    }

    fn is_exhausted(&self) -> bool {
        self.body.is_none() && self.buffered.is_empty()
    }

    /// Returns no bytes at the end of the body. Cancellation-safe.
    async fn next_piece(&mut self, max_len: usize) -> Result<Bytes, EndpointFailure> {
        while self.buffered.is_empty() && self.body.is_some() {
            if let Err(failure) = self.receive_frame().await {
                self.body = None;
                return Err(failure);
            }
        }
        Ok(self.buffered.split_to(max_len.min(self.buffered.len())))
    }

    async fn receive_frame(&mut self) -> Result<(), EndpointFailure> {
        let Some(body) = &mut self.body else { return Ok(()) };
        let earned = Duration::from_millis(self.received.saturating_mul(1000) / MIN_TRANSFER_RATE);
        let allowance = self.client_timeout.saturating_add(earned).saturating_sub(self.waited);
        let started = Instant::now();
        let frame = timeout(allowance.min(self.client_timeout), body.frame()).await;
        self.waited += started.elapsed();
        let frame = frame.map_err(|_| too_slow())?.transpose().map_err(|error| {
            let detail = format!("failed to read the request body: {error}");
            failure(StatusCode::BAD_REQUEST, Errno::Inval, detail)
        })?;
        if frame.is_none() || body.is_end_stream() {
            self.body = None;
        }
        // Trailers are skipped.
        if let Some(data) = frame.and_then(|frame| frame.into_data().ok()) {
            self.received += data.len() as u64;
            if self.received > self.max_len {
                return Err(too_large(self.max_len));
            }
            self.buffered = data;
        }
        Ok(())
    }
}

impl RequestBody for BodyReader {
    fn read(&mut self, max_len: usize) -> BoxFuture<'_, Result<Bytes, EndpointFailure>> {
        Box::pin(self.next_piece(max_len))
    }
}

impl Drop for BodyReader {
    /// Discards what the function has not read. Many clients read the response only after they have
    /// sent the whole request, and would lose it if the connection were closed before.
    fn drop(&mut self) {
        let Some(mut body) = self.body.take() else { return };
        let (mut remaining, limit) = (self.max_len - self.received, self.client_timeout);
        let discard = async move {
            while let Some(Ok(frame)) = body.frame().await {
                let len = frame.data_ref().map_or(0, |data| data.len() as u64);
                let Some(left) = remaining.checked_sub(len) else { return };
                remaining = left;
            }
        };
        // Dropping an unfinished body closes the connection or the stream.
        self.runtime.spawn(async move { timeout(limit, discard).await });
    }
}

fn failure(status: StatusCode, code: Errno, detail: String) -> EndpointFailure {
    EndpointFailure { status, error: CallError::new(code, detail) }
}

fn too_large(limit: u64) -> EndpointFailure {
    let detail = format!("the request body is larger than the limit of {}", format_size(limit));
    failure(StatusCode::PAYLOAD_TOO_LARGE, Errno::TooBig, detail)
}

fn too_slow() -> EndpointFailure {
    let detail = "the request body arrived too slowly".to_owned();
    failure(StatusCode::REQUEST_TIMEOUT, Errno::TimedOut, detail)
}
