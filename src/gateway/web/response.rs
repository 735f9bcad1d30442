//! Turns the output or the failure of an endpoint call into an HTTP response.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use http::{Method, StatusCode};
use tokio::runtime::Handle;

use super::admission::EndpointPermits;
use crate::api::calls::CALL_HEADER;
use crate::calls::endpoint::{EndpointFailure, ResponseHead};
use crate::errno::{CallError, Errno};
use crate::gateway::access::{RequestPrincipal, UserDirectory};
use crate::gateway::error::ApiError;
use crate::gateway::metrics::RESPONSES_ABORTED;
use crate::gateway::state::id_header;
use crate::records::EndpointCall;

/// hyper discards what it has buffered when a body fails. This pause lets it send the head and the
/// last piece first, so that the client sees how far the function got.
const ABORT_DELAY: Duration = Duration::from_millis(10);
/// How long a function may continue with the body of a response to HEAD, which may be endless.
const HEAD_BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// A call whose head has arrived, and what its request holds until the end of the body.
pub struct EndpointResponse {
    pub call: EndpointCall,
    /// The caller, if the endpoint is not public.
    pub token: Option<(Arc<UserDirectory>, RequestPrincipal)>,
    pub _permits: EndpointPermits,
}

impl EndpointResponse {
    /// Builds the response without waiting for the function.
    pub async fn into_http(
        self,
        head: ResponseHead,
        method: &Method,
        runtime: &Handle,
    ) -> Response {
        let has_body = head.allows_body();
        let ResponseHead { status, mut headers, content_length } = head;
        headers.insert(HeaderName::from_static(CALL_HEADER), id_header(self.call.id()));
        // A function that omits the body for HEAD has not revealed its length.
        let is_known = |len: &u64| has_body && (*len > 0 || *method != Method::HEAD);
        if let Some(len) = content_length.filter(is_known) {
            headers.insert(CONTENT_LENGTH, HeaderValue::from(len));
        }
        let body = if self.call.is_complete() {
            // With its length known, hyper sends the body in one write with the head.
            Body::from(self.call.next_piece().await.expect("a complete response cannot fail"))
        } else if *method == Method::HEAD {
            runtime.spawn(self.discard());
            Body::empty()
        } else {
            Body::from_stream(futures_util::stream::try_unfold(self, Self::next))
        };
        let mut response = Response::new(body);
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        response
    }

    /// Returns the next piece of the body. An error makes hyper abort the connection or the stream.
    async fn next(self) -> Result<Option<(Bytes, Self)>, ResponseAborted> {
        let piece = match &self.token {
            None => self.call.next_piece().await,
            Some((directory, caller)) => tokio::select! {
                biased;
                () = directory.wait_for_revocation(caller) => {
                    Err(CallError::new(Errno::Perm, "the token was revoked or expired").into())
                }
                piece = self.call.next_piece() => piece,
            },
        };
        match piece {
            Ok(piece) if piece.is_empty() => Ok(None),
            Ok(piece) => Ok(Some((piece, self))),
            Err(EndpointFailure { error, .. }) => {
                tracing::debug!(call = %self.call.id(), %error, "aborting a response");
                metrics::counter!(RESPONSES_ABORTED).increment(1);
                drop(self);
                tokio::time::sleep(ABORT_DELAY).await;
                Err(ResponseAborted)
            }
        }
    }

    async fn discard(self) {
        let read_all =
            async { while self.call.next_piece().await.is_ok_and(|piece| !piece.is_empty()) {} };
        // Dropping the call afterwards cancels it if it is still writing.
        let _finished = tokio::time::timeout(HEAD_BODY_TIMEOUT, read_all).await;
    }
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
