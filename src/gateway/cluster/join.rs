//! Joining, draining and removing nodes: `/v1/nodes/join`, `/v1/nodes/tokens`, `/v1/nodes/{id}`.

use std::time::{Duration, Instant};

use axum::extract::{Path, Request};
use faasm_api::nodes::{
    ChangedView, JoinRequest, RevokedView, SelfView, TokenRequest, TokenView, TokensView,
};
use faasm_membership::token_hash;
use faasm_types::id::NodeId;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::members::JoinToken;
use http::Uri;
use serde::de::DeserializeOwned;

use crate::audit::AuditNote;
use crate::calls::request;
use crate::error::ApiError;
use crate::input::body;
use crate::input::extract::{EmptyQuery, NodePath};
use crate::state::{self, Gateway, GatewayState, HandlerResult};

const MAX_BODY_BYTES: usize = 64 << 10;
/// Timeout for other nodes to report which blobs they hold.
const BLOB_COUNT_TIMEOUT: Duration = Duration::from_secs(5);

/// `POST /v1/nodes/join`: admits a node. The join token in the body is the only credential.
pub async fn join(gateway: Gateway, request: Request) -> HandlerResult {
    let params: JoinRequest = read_json(&gateway, request).await?;
    let joined = faasm_membership::join(&gateway.handles, &params).await?;
    let note = format!("node={} token={}", joined.node, token_hash(&params.token).short_id());
    Ok(AuditNote(note).attach(state::json_ok(&joined)?))
}

/// `POST /v1/nodes/tokens`: creates a join token.
pub async fn create_token(gateway: Gateway, request: Request) -> HandlerResult {
    let params: TokenRequest = read_json(&gateway, request).await?;
    let view = faasm_membership::create_join_token(&gateway.handles, &params).await?;
    Ok(AuditNote(format!("token={}", view.name)).attach(state::json_ok(&view)?))
}

/// `GET /v1/nodes/tokens`
pub async fn list_tokens(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let now = now_ms();
    let membership = gateway.handles.consensus.membership();
    let unexpired = membership.join_tokens().iter().filter(|token| token.expires_ms > now);
    let view = |token: &JoinToken| TokenView {
        name: token.hash.short_id(),
        expires_ms: token.expires_ms,
        uses: token.uses,
    };
    state::json_ok(&TokensView { tokens: unexpired.map(view).collect() })
}

/// `DELETE /v1/nodes/tokens/{name}`: revokes a join token.
pub async fn revoke_token(gateway: Gateway, Path(name): Path<String>) -> HandlerResult {
    faasm_membership::revoke_join_token(&gateway.handles, &name).await?;
    state::json_ok(&RevokedView { revoked: name })
}

/// `PUT /v1/nodes/{id}/drain`: the node stops accepting calls, and hands over its vote and blobs.
pub async fn drain(gateway: Gateway, NodePath(node): NodePath) -> HandlerResult {
    set_draining(&gateway, node, true).await
}

/// `DELETE /v1/nodes/{id}/drain`: the node accepts calls again.
pub async fn undrain(gateway: Gateway, NodePath(node): NodePath) -> HandlerResult {
    set_draining(&gateway, node, false).await
}

async fn set_draining(gateway: &GatewayState, node: NodeId, draining: bool) -> HandlerResult {
    let state = faasm_membership::set_draining(&gateway.handles, node, draining).await?;
    state::json_ok(&ChangedView { node: node.to_string(), state: state.to_owned() })
}

/// `DELETE /v1/nodes/{id}`: removes a node permanently, with `?force` even if it is in use.
pub async fn remove(gateway: Gateway, NodePath(node): NodePath, uri: Uri) -> HandlerResult {
    let force = request::parse_flag(uri.query(), "force")?;
    faasm_membership::remove_node(&gateway.handles, node, force).await?;
    state::json_ok(&ChangedView { node: node.to_string(), state: "removed".to_owned() })
}

/// `GET /v1/nodes/self`
pub async fn show_self(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let handles = &gateway.handles;
    let members = handles.consensus.members();
    let me = members.iter().find(|member| member.node == handles.node);
    let draining = me.is_none_or(|member| member.draining);
    let under_replicated = match draining {
        true => handles.blobs.under_replicated(Instant::now() + BLOB_COUNT_TIMEOUT).await?.blobs,
        false => 0,
    };
    state::json_ok(&SelfView {
        node: handles.node.to_string(),
        draining,
        voter: me.is_some_and(|member| member.voter),
        calls: handles.records.undrained_call_count(),
        blobs: under_replicated,
        results: 0,
        shards: if draining { handles.consensus.shards().in_sync_count(handles.node) } else { 0 },
    })
}

pub(super) async fn read_json<T: DeserializeOwned>(
    gateway: &GatewayState,
    request: Request,
) -> Result<T, ApiError> {
    let buffered = body::read(request.into_body(), MAX_BODY_BYTES, &gateway.budget).await?;
    let bytes = if buffered.bytes.is_empty() { b"{}" } else { &buffered.bytes[..] };
    serde_json::from_slice(bytes)
        .map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))
}
