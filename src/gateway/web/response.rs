//! Turns the output or the failure of an endpoint call into an HTTP response.

use std::time::Duration;

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use faasm_api::calls::CALL_HEADER;
use faasm_calls::endpoint::{EndpointFailure, ResponseHead};
use faasm_types::errno::Errno;
use faasm_wire::calls::endpoint::OnDisconnect;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use tokio::runtime::Handle;

use super::call::{ServedCall, StreamedBody};
use crate::error::ApiError;
use crate::metrics::RESPONSES_ABORTED;
use crate::state::id_header;

/// hyper discards what it has buffered when a body fails. This pause lets it send the head and the
/// last piece first, so that the client sees how far the function got.
const ABORT_DELAY: Duration = Duration::from_millis(10);
/// How long a function may continue with the body of a response to HEAD, which may be endless.
const HEAD_BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// With the value `no`, nginx passes each piece of a response on as it arrives.
const PROXY_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Builds the response without waiting for the function.
pub async fn from_call(
    served: ServedCall,
    head: ResponseHead,
    method: &Method,
    on_disconnect: OnDisconnect,
    runtime: &Handle,
) -> Response {
    let has_body = head.allows_body();
    let ResponseHead { status, mut headers, content_length } = head;
    headers.insert(HeaderName::from_static(CALL_HEADER), id_header(served.call.id()));
    // A function that omits the body for HEAD has not revealed its length.
    let is_known = |len: &u64| has_body && (*len > 0 || *method != Method::HEAD);
    if let Some(len) = content_length.filter(is_known) {
        headers.insert(CONTENT_LENGTH, HeaderValue::from(len));
    }
    let is_events = |value: &HeaderValue| value.as_bytes().starts_with(b"text/event-stream");
    if content_length.is_none() || headers.get(CONTENT_TYPE).is_some_and(is_events) {
        headers.entry(PROXY_BUFFERING).or_insert(HeaderValue::from_static("no"));
    }
    let body = if served.call.is_complete() {
        // With its length known, hyper sends the body in one write with the head.
        Body::from(served.call.next_piece().await.expect("a complete response cannot fail"))
    } else if *method == Method::HEAD && on_disconnect == OnDisconnect::Cancel {
        runtime
            .spawn(async { tokio::time::timeout(HEAD_BODY_TIMEOUT, served.discard_body()).await });
        Body::empty()
    } else {
        let finish_on = (on_disconnect == OnDisconnect::Finish).then(|| runtime.clone());
        let body = StreamedBody::new(served, finish_on);
        Body::from_stream(futures_util::stream::try_unfold(body, next_piece))
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    *response.headers_mut() = headers;
    response
}

/// An error makes hyper abort the connection or the stream.
async fn next_piece(
    mut body: StreamedBody,
) -> Result<Option<(Bytes, StreamedBody)>, ResponseAborted> {
    let Ok(piece) = body.next_piece().await else {
        metrics::counter!(RESPONSES_ABORTED).increment(1);
        tokio::time::sleep(ABORT_DELAY).await;
        return Err(ResponseAborted);
    };
    Ok((!piece.is_empty()).then_some((piece, body)))
}

/// Builds the response for an error. If the proxy has offered to retry, a request for which this
/// node could not start a call gets 421, after which any method may be retried (RFC 9110, 15.5.20).
pub fn from_error(error: ApiError, proxy_retries: bool) -> Response {
    let is_unavailable = error.error().code == Errno::Unavailable;
    let mut response = error.into_response();
    if proxy_retries && is_unavailable && !response.headers().contains_key(CALL_HEADER) {
        *response.status_mut() = StatusCode::MISDIRECTED_REQUEST;
    }
    response
}

#[derive(Debug, thiserror::Error)]
#[error("the function did not complete its response")]
struct ResponseAborted;

pub fn api_error(failure: EndpointFailure) -> ApiError {
    ApiError::from(failure.error).with_status(failure.status)
}

/// Removes what an anonymous client must not learn about the function, its owner or the cluster.
/// Errors in the client's own request keep their explanation.
pub fn redact(error: ApiError) -> ApiError {
    let detail = match error.status() {
        StatusCode::TOO_MANY_REQUESTS => "the endpoint has too many requests; retry later",
        StatusCode::SERVICE_UNAVAILABLE => "the endpoint is unavailable; retry later",
        StatusCode::GATEWAY_TIMEOUT => "the function did not respond in time",
        status if status.is_server_error() => {
            "the function failed; its owner can find the cause in the call's log"
        }
        _ => return error,
    };
    error.with_detail(detail)
}
