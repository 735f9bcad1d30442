//! The number of replicas: `/v1/nodes/replicas`.

use axum::extract::Request;
use faasm_api::redundancy::ReplicaCountView;

use super::join::read_json;
use crate::audit::AuditNote;
use crate::input::extract::EmptyQuery;
use crate::state::{self, Gateway, HandlerResult};

/// `GET /v1/nodes/replicas`
pub async fn get(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let replicas = gateway.handles.consensus.placement().replicas();
    let replicas = u8::try_from(replicas).expect("the number of replicas is set as a byte");
    state::json_ok(&ReplicaCountView { replicas })
}

/// `PUT /v1/nodes/replicas`
pub async fn set(gateway: Gateway, _: EmptyQuery, request: Request) -> HandlerResult {
    let view: ReplicaCountView = read_json(&gateway, request).await?;
    faasm_membership::set_replicas(&gateway.handles, view.replicas).await?;
    Ok(AuditNote(format!("replicas={}", view.replicas)).attach(state::json_ok(&view)?))
}
