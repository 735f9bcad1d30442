//! Keeps the removal of this node from interrupting a write, whose outcome would then be unknown.

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::Next;

use crate::admission::scope::INVOCATIONS;
use crate::state::{Gateway, HandlerResult};

/// Whether a route needs [`guard_write`]. Calls guard themselves, which is cheaper than a layer.
/// The removal must neither wait for its own request nor keep running calls from ending.
pub fn is_guarded(method: &str, path: &str) -> bool {
    let is_call = INVOCATIONS.contains(&path);
    let may_end_call = path.starts_with("/v1/calls/") && !path.ends_with("/retry");
    method != "GET" && !is_call && !may_end_call && !path.starts_with("/v1/nodes/{id}")
}

/// Rejects the request if the removal has begun, and otherwise makes the removal wait for it.
pub async fn guard_write(gateway: Gateway, request: Request, next: Next) -> HandlerResult {
    let pending = gateway.handles.records.begin_write()?;
    let mut response = next.run(request).await;
    // The response still waits for its audit event, which a removed node could not commit.
    response.extensions_mut().insert(Arc::new(pending));
    Ok(response)
}
