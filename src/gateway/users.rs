//! Administration of users and tokens: `/v1/users`. A change returns once every node with a live
//! session has applied it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{FromRef, RawQuery, State};
use http::StatusCode;

use super::access::{AdminCaller, RequestPrincipal};
use super::error::ApiError;
use super::extract::{TokenPath, UserPath};
use super::request;
use super::state::{self, GatewayState, HandlerResult};
use super::user_query::{self, UserChange};
use super::values::{self, ValueRoutes};
use crate::api::calls::DeletedView;
use crate::api::users::{NewTokenView, TokenView, UserView, UsersView, WhoamiView};
use crate::clock::{now_ms, now_us};
use crate::errno::Errno;
use crate::id::Name;
use crate::wire::consensus::{CommandResponse, ConsensusCommand};
use crate::wire::members::TokenHash;
use crate::wire::token;
use crate::wire::users::{UserCommand, UserRole, UserSettings, UserSettingsPut, UserToken};

/// Much longer than a leader election.
const PROPOSE: Duration = Duration::from_secs(5);
/// Timeout for every live node to apply a change. Exceeds the session timeout, after which an
/// unresponsive node is no longer waited for.
const SPREAD: Duration = Duration::from_secs(15);
/// Timeout for deleting a removed user's schedules and delayed calls.
const DELETE: Duration = Duration::from_secs(20);
/// The label of the token that a new user gets.
const FIRST_LABEL: &str = "first";

/// `GET /v1/whoami`
pub async fn whoami(principal: RequestPrincipal, RawQuery(query): RawQuery) -> HandlerResult {
    request::nothing(query.as_deref())?;
    let view = WhoamiView {
        user: principal.name.to_string(),
        role: principal.role.to_string(),
        quotas: principal.quotas,
        token: principal.token.map(|token| token.name()),
    };
    state::json(StatusCode::OK, &view)
}

/// `GET /v1/users`
pub async fn list(
    State(gateway): State<Arc<GatewayState>>,
    _: AdminCaller,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::nothing(query.as_deref())?;
    let users = gateway.handles.consensus.users();
    let users = users.all().iter().map(|(name, user)| UserView::new(name, user)).collect();
    state::json(StatusCode::OK, &UsersView { users })
}

/// `PUT /v1/users/{user}`: creates a user and returns its first token. Only the hash is stored.
pub async fn add(
    State(gateway): State<Arc<GatewayState>>,
    _: AdminCaller,
    UserPath(name): UserPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let asked = user_query::changed(query.as_deref())?;
    let quotas = asked.quotas(Default::default());
    let role = asked.role.unwrap_or(UserRole::User);
    let put =
        UserCommand::Put { name: name.to_string(), role, quotas, now_ms: now_ms(), new: true };
    change(&gateway, &name, put).await?;
    if let Some(network) = asked.network {
        put_settings(&gateway, &name, &UserSettings { network }).await?;
    }
    tracing::info!(user = %name, %role, "user created");
    new_token(&gateway, &name, FIRST_LABEL.to_owned(), 0).await
}

/// `PATCH /v1/users/{user}`: updates the fields given in the query.
pub async fn set(
    State(gateway): State<Arc<GatewayState>>,
    _: AdminCaller,
    UserPath(name): UserPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let asked: UserChange = user_query::changed(query.as_deref())?;
    let consensus = &gateway.handles.consensus;
    let old = consensus.users().get(name.as_str()).cloned().ok_or_else(|| missing(&name))?;
    let (role, quotas) = (asked.role.unwrap_or(old.role), asked.quotas(old.quotas));
    let put =
        UserCommand::Put { name: name.to_string(), role, quotas, now_ms: now_ms(), new: false };
    change(&gateway, &name, put).await?;
    if let Some(network) = asked.network {
        put_settings(&gateway, &name, &UserSettings { network }).await?;
    }
    tracing::info!(user = %name, %role, "user updated");
    let users = consensus.users();
    let user = users.get(name.as_str()).ok_or_else(|| missing(&name))?;
    state::json(StatusCode::OK, &UserView::new(&name, user))
}

/// `DELETE /v1/users/{user}`: removes a user with its tokens, functions, running calls and values.
pub async fn remove(
    State(gateway): State<Arc<GatewayState>>,
    _: AdminCaller,
    UserPath(name): UserPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::nothing(query.as_deref())?;
    change(&gateway, &name, UserCommand::Remove { name: name.to_string() }).await?;
    tracing::info!(user = %name, "user removed");
    let pending =
        tokio::time::timeout(DELETE, gateway.handles.records.delete_pending(&name, now_us()));
    let values = ValueRoutes::from_ref(&gateway);
    let (pending, values) = tokio::join!(pending, values::remove_all(&values, &name));
    values?;
    let pending = pending.map_err(|_| "timed out".to_owned());
    pending.and_then(|deleted| deleted.map_err(|error| error.detail)).map_err(|why| {
        let detail = format!(
            "user {name} was removed, but some of its schedules or delayed calls may remain ({why})"
        );
        ApiError::new(Errno::Unavailable, detail)
    })?;
    state::json(StatusCode::OK, &DeletedView { deleted: name.to_string() })
}

/// `POST /v1/users/{user}/tokens`: creates and returns a token. Only the hash is stored.
pub async fn give_token(
    State(gateway): State<Arc<GatewayState>>,
    _: AdminCaller,
    UserPath(name): UserPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    let asked = user_query::token(query.as_deref())?;
    let expires = asked.expires.map_or(0, |after| {
        now_ms().saturating_add(u64::try_from(after.as_millis()).unwrap_or(u64::MAX))
    });
    new_token(&gateway, &name, asked.label, expires).await
}

/// `DELETE /v1/users/{user}/tokens/{token}`
pub async fn revoke(
    State(gateway): State<Arc<GatewayState>>,
    _: AdminCaller,
    UserPath(name): UserPath,
    TokenPath(token): TokenPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::nothing(query.as_deref())?;
    if token.is_empty() {
        return Err(ApiError::invalid("the path does not specify a token"));
    }
    remove_token(&gateway, &name, token).await
}

/// `DELETE /v1/users/{user}/tokens`: revokes all of a user's tokens.
pub async fn revoke_all(
    State(gateway): State<Arc<GatewayState>>,
    _: AdminCaller,
    UserPath(name): UserPath,
    RawQuery(query): RawQuery,
) -> HandlerResult {
    request::nothing(query.as_deref())?;
    remove_token(&gateway, &name, String::new()).await
}

async fn put_settings(
    gateway: &GatewayState,
    name: &Name,
    settings: &UserSettings,
) -> Result<(), ApiError> {
    let put = UserSettingsPut { name: name.to_string(), settings: settings.to_json() };
    change(gateway, name, UserCommand::PutSettings(Box::new(put))).await
}

async fn remove_token(gateway: &GatewayState, name: &Name, token: String) -> HandlerResult {
    let deleted = if token.is_empty() { "all tokens".to_owned() } else { token.clone() };
    change(gateway, name, UserCommand::RemoveToken { name: name.to_string(), token }).await?;
    tracing::info!(user = %name, token = %deleted, "token revoked");
    state::json(StatusCode::OK, &DeletedView { deleted })
}

async fn new_token(
    gateway: &GatewayState,
    name: &Name,
    label: String,
    expires_ms: u64,
) -> HandlerResult {
    let text = token::draw();
    let hash = TokenHash::of(&text);
    let token = UserToken { hash, label, created_ms: now_ms(), expires_ms };
    let view = TokenView::from(&token);
    change(gateway, name, UserCommand::PutToken { name: name.to_string(), token }).await?;
    tracing::info!(user = %name, token = %hash.name(), "token created");
    let view = NewTokenView { user: name.to_string(), token: text, about: view };
    state::json(StatusCode::OK, &view)
}

/// Commits a change of the user table and waits until every live node has applied it.
async fn change(gateway: &GatewayState, name: &Name, command: UserCommand) -> Result<(), ApiError> {
    let consensus = &gateway.handles.consensus;
    let applied =
        consensus.propose(ConsensusCommand::User(command), Instant::now() + PROPOSE).await?;
    match applied.response {
        CommandResponse::Done | CommandResponse::Joined(_) | CommandResponse::Lock(_) => {}
        CommandResponse::NotFound => return Err(missing(name)),
        CommandResponse::Refused(why) | CommandResponse::OverQuota(why) => {
            return Err(ApiError::new(Errno::Exist, why));
        }
    }
    let everywhere = consensus.wait_applied_everywhere(applied.index, Instant::now() + SPREAD);
    everywhere.await.map_err(|error| {
        let detail = format!(
            "the change to user {name} was committed, but not every node has applied it yet: \
             {error}"
        );
        ApiError::new(Errno::Unavailable, detail)
    })
}

fn missing(name: &Name) -> ApiError {
    let detail =
        format!("user {name} or the given token was not found; list users with `faasm user ls`");
    ApiError::new(Errno::NoEnt, detail)
}
