//! The probes of the web listener, for load balancers. Their paths have only one segment, so they
//! cannot name a function.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CACHE_CONTROL, HOST};
use http::request::Parts;
use http::uri::Authority;

use crate::calls::invoke::check_not_draining;
use crate::state::GatewayState;

/// Responds if the request is a probe. All paths of a function's domain belong to that function.
pub async fn probe(gateway: &GatewayState, head: &Parts) -> Option<Response> {
    let status_if_unready = match head.uri.path() {
        "/healthz" => StatusCode::OK,
        "/readyz" => StatusCode::SERVICE_UNAVAILABLE,
        _ => return None,
    };
    let handles = &gateway.handles;
    let host = head.uri.authority().map(Authority::as_str);
    let host = host.or_else(|| head.headers.get(HOST)?.to_str().ok());
    if !head.method.is_safe()
        || host.is_some_and(|host| handles.consensus.function_for_host(host).is_some())
    {
        return None;
    }
    let (status, text) = if !handles.scheduler.is_accepting() || handles.records.is_relay_closed() {
        (StatusCode::SERVICE_UNAVAILABLE, "unavailable\n")
    } else if check_not_draining(gateway).is_err() {
        (status_if_unready, "draining\n")
    } else if is_restoring(gateway).await {
        (status_if_unready, "a restore is incomplete\n")
    } else {
        (StatusCode::OK, "ok\n")
    };
    Some((status, [(CACHE_CONTROL, "no-store")], text).into_response())
}

async fn is_restoring(gateway: &GatewayState) -> bool {
    // Boxed, so that the future of every other request stays small.
    Box::pin(gateway.restore.refresh(&gateway.handles)).await;
    gateway.restore.is_incomplete()
}
