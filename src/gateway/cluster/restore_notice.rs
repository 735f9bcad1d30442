//! Tells a client that asks whether the cluster has only a part of a backup.

use std::time::Duration;

use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use faasm_api::backup::{RESTORE_HEADER, RESTORE_INCOMPLETE};
use faasm_backup::is_restoring;
use http::HeaderValue;

use crate::admission::access::RequestCaller;
use crate::state::Gateway;

/// The longest that a response is delayed if the marker's shard is unavailable.
const MARKER_TIMEOUT: Duration = Duration::from_millis(500);

/// Answers [`RESTORE_HEADER`] in an authenticated request. The marker is read while the request is
/// handled, and not from a cache, so the answer is right from the moment that a restore ends.
pub async fn add_header(gateway: Gateway, request: Request, next: Next) -> Response {
    let is_asked = request.headers().contains_key(RESTORE_HEADER)
        && request.extensions().get::<RequestCaller>().is_some_and(|caller| caller.0.is_ok());
    if !is_asked {
        return next.run(request).await;
    }
    let load = Box::pin(tokio::time::timeout(MARKER_TIMEOUT, is_restoring(&gateway.handles)));
    let (mut response, restoring) = tokio::join!(next.run(request), load);
    let answer = match restoring {
        Ok(Ok(true)) => RESTORE_INCOMPLETE,
        Ok(Ok(false)) => "none",
        Ok(Err(_)) | Err(_) => "unknown",
    };
    response.headers_mut().insert(RESTORE_HEADER, HeaderValue::from_static(answer));
    response
}
