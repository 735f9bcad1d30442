//! Upgrades an actor, and exports and imports its state.
//!
//! An export is a POST, so that it is audited, and is denied to read-only tokens.

use axum::body::Body;
use faasm_api::actors::{ActorImportView, ActorUpgradeView};
use http::Uri;

use super::request::MaintenanceRequest;
use crate::input::body;
use crate::input::extract::FunctionPath;
use crate::state::{self, Gateway, HandlerResult};

/// `POST /v1/actors/{user}/{name}/upgrade`
pub async fn upgrade(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let request = MaintenanceRequest::parse(key, uri.query(), "actor, timeout, force")?;
    let upgraded = gateway.handles.actors.upgrade(&request.actor, request.options).await?;
    state::json_ok(&ActorUpgradeView { upgraded })
}

/// `POST /v1/actors/{user}/{name}/export`
pub async fn export(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let request = MaintenanceRequest::parse(key, uri.query(), "actor, timeout")?;
    Ok(state::bytes(gateway.handles.actors.export(&request.actor, request.options.timeout).await?))
}

/// `POST /v1/actors/{user}/{name}/import`
pub async fn import(
    gateway: Gateway,
    FunctionPath(key): FunctionPath,
    uri: Uri,
    body: Body,
) -> HandlerResult {
    let MaintenanceRequest { actor, options } =
        MaintenanceRequest::parse(key, uri.query(), "actor, timeout")?;
    // A save hook can write as much as the function has memory.
    let function = gateway.handles.consensus.function(&actor.function);
    let limit = function.map_or(0, |entry| entry.limits.memory as usize);
    let budget = gateway.budget.for_user(&actor.function.user).for_large_body();
    // This releases the body's reservation, because the message has its own.
    let saved = body::read(body, limit.max(gateway.options.body_bytes), &budget).await?.bytes;
    let imported_bytes = saved.len() as u64;
    gateway.handles.actors.import(&actor, saved, options.timeout).await?;
    state::json_ok(&ActorImportView { imported_bytes })
}
