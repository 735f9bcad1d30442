//! Lists, describes and deletes actors: `/v1/actors`. [`messages`] sends them batches of messages.
//!
//! A key is always a query parameter, because clients normalize path segments such as `..`.

pub mod failed;
pub mod frames;
pub mod maintenance;
pub mod messages;
pub mod request;
pub mod sessions;

use faasm_actor_store::{ActorScope, StoredActor};
use faasm_api::actors::{ActorView, ActorsView, DeletedActorView, PendingWorkView};
use faasm_types::errno::Errno;
use faasm_wire::actors::requests::ActorBacklog;
use faasm_wire::actors::{ActorId, ActorMode};
use http::Uri;

use self::request::{ActorsFilter, parse_actor};
use crate::admission::access::RequestPrincipal;
use crate::error::ApiError;
use crate::input::extract::FunctionPath;
use crate::state::{self, Gateway, GatewayState, HandlerResult};

/// `GET /v1/actors`: lists the caller's actors, or all actors for an admin.
pub async fn list(gateway: Gateway, principal: RequestPrincipal, uri: Uri) -> HandlerResult {
    let ActorsFilter { user, function, after, limit } = ActorsFilter::parse(uri.query())?;
    user.as_ref().map_or(Ok(()), |user| principal.authorize(user))?;
    let scope = match (function, user.or_else(|| principal.user_filter().cloned())) {
        (Some(function), _) => ActorScope::Function(function),
        (None, Some(user)) => ActorScope::User(user),
        (None, None) => ActorScope::All,
    };
    let page = gateway.handles.actors.store().list(&scope, after.as_ref(), limit).await?;
    let actors = page.actors.iter().map(|actor| view(&gateway, actor)).collect();
    let damaged = page.damaged.iter().map(ToString::to_string).collect();
    state::json_ok(&ActorsView {
        actors,
        damaged,
        next: page.next.as_ref().map(request::format_cursor),
    })
}

/// `GET /v1/actors/{user}/{name}`: describes an actor without creating or waking it.
pub async fn show(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let id = parse_actor(key, uri.query())?;
    let actor = find(&gateway, &id).await?;
    let mut view = view(&gateway, &actor);
    match gateway.handles.actors.backlog(actor).await {
        Ok(ActorBacklog { alarm_ms, mailbox, outbox, retrying, dead_letters, dropped: _ }) => {
            view.failed_messages = dead_letters + retrying;
            view.pending = Some(PendingWorkView { alarm_ms, mailbox, outbox, retrying });
        }
        // Clients use this route to learn whether an actor exists, even a damaged one.
        Err(error) => tracing::debug!(actor = %id, %error, "failed to read an actor's journal"),
    }
    state::json_ok(&view)
}

async fn find(gateway: &GatewayState, id: &ActorId) -> Result<StoredActor, ApiError> {
    gateway.handles.actors.store().lookup(id).await?.ok_or_else(|| not_found(id))
}

/// `DELETE /v1/actors/{user}/{name}`
pub async fn delete(gateway: Gateway, FunctionPath(key): FunctionPath, uri: Uri) -> HandlerResult {
    let id = parse_actor(key, uri.query())?;
    let deleted = gateway.handles.actors.delete(&id).await?.ok_or_else(|| not_found(&id))?;
    let failed_messages = deleted.failed_messages.into();
    state::json_ok(&DeletedActorView { deleted: id.key.into(), failed_messages })
}

fn view(gateway: &GatewayState, actor: &StoredActor) -> ActorView {
    let (id, header, mode) = (actor.id(), actor.header(), actor.mode());
    let node = gateway.handles.actors.store().live_owner(actor);
    let status = match node {
        Some(_) => "active",
        None if mode == ActorMode::Volatile && header.owner.is_some() => "lost",
        None => "hibernated",
    };
    let current = gateway.handles.consensus.function(&id.function);
    ActorView {
        function: id.function.to_string(),
        key: id.key.as_str().to_owned(),
        mode,
        status: status.to_owned(),
        node: node.map(|node| node.to_string()),
        version_number: actor.version_number(),
        outdated: current.is_some_and(|current| current.meta.number > actor.version_number()),
        generation: header.generation,
        stored_bytes: actor.stored_bytes(),
        failed_messages: header.extension.failed_messages.into(),
        pending: None,
    }
}

fn not_found(id: &ActorId) -> ApiError {
    let detail =
        format!("actor {id} not found; list actors with `faasm actors ls {}`", id.function);
    ApiError::new(Errno::NoEnt, detail)
}
