//! Administration of users and tokens: `/v1/users`. A change returns once every node with a live
//! session has applied it.

mod user_query;

use faasm_api::calls::DeletedView;
use faasm_api::users::{NewTokenView, ScopeView, TokenView, UserView, UsersView, WhoamiView};
use faasm_membership::MembershipError;
use faasm_types::id::Name;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::members::TokenHash;
use faasm_wire::users::token;
use faasm_wire::users::{UserCommand, UserQuotas, UserRole, UserSettingsPut, UserToken};
use http::Uri;

use self::user_query::{TokenQuery, UserChange};
use crate::admission::access::{AdminCaller, RequestPrincipal};
use crate::audit::AuditNote;
use crate::error::ApiError;
use crate::input::extract::{EmptyQuery, TokenPath, UserPath};
use crate::state::{self, Gateway, GatewayState, HandlerResult};

/// The label of the token that a new user gets.
const FIRST_TOKEN_LABEL: &str = "first";

/// `GET /v1/whoami`
pub async fn whoami(principal: RequestPrincipal, _: EmptyQuery) -> HandlerResult {
    state::json_ok(&WhoamiView {
        user: principal.name.to_string(),
        role: principal.role.to_string(),
        quotas: principal.quotas,
        token: principal.bearer_token_hash.map(|token| token.short_id()),
        scope: principal.scope.as_deref().map(ScopeView::from),
    })
}

/// `GET /v1/users`
pub async fn list(gateway: Gateway, _: AdminCaller, _: EmptyQuery) -> HandlerResult {
    let users = gateway.handles.consensus.users();
    let users = users.all().iter().map(|(name, user)| UserView::new(name, user, &users)).collect();
    state::json_ok(&UsersView { users })
}

/// `PUT /v1/users/{user}`: creates a user and returns its first token. Only the hash is stored.
pub async fn add(
    gateway: Gateway,
    _: AdminCaller,
    UserPath(name): UserPath,
    uri: Uri,
) -> HandlerResult {
    let params = user_query::parse_change(uri.query())?;
    let quotas = params.quotas(Default::default());
    let role = params.role.unwrap_or(UserRole::User);
    faasm_membership::check_name_reusable(&gateway.handles, &name).await?;
    put_user(&gateway, &name, (role, quotas), params, true).await?;
    tracing::info!(user = %name, %role, "user created");
    let first = TokenQuery { label: FIRST_TOKEN_LABEL.to_owned(), ..TokenQuery::default() };
    issue_token(&gateway, &name, first).await
}

/// `PATCH /v1/users/{user}`: updates the fields given in the query.
pub async fn set(
    gateway: Gateway,
    _: AdminCaller,
    UserPath(name): UserPath,
    uri: Uri,
) -> HandlerResult {
    let params = user_query::parse_change(uri.query())?;
    let consensus = &gateway.handles.consensus;
    let not_found = || MembershipError::UserNotFound(name.clone());
    let old = consensus.users().get(name.as_str()).cloned().ok_or_else(not_found)?;
    let (role, quotas) = (params.role.unwrap_or(old.role), params.quotas(old.quotas));
    put_user(&gateway, &name, (role, quotas), params, false).await?;
    tracing::info!(user = %name, %role, "user updated");
    let users = consensus.users();
    let user = users.get(name.as_str()).ok_or_else(not_found)?;
    state::json_ok(&UserView::new(&name, user, &users))
}

/// `DELETE /v1/users/{user}`: removes a user with its tokens, functions, running calls and values.
pub async fn remove(
    gateway: Gateway,
    _: AdminCaller,
    UserPath(name): UserPath,
    _: EmptyQuery,
) -> HandlerResult {
    let has_open_mode = gateway.directory.has_open_mode();
    faasm_membership::remove_user(&gateway.handles, &name, has_open_mode).await?;
    state::json_ok(&DeletedView { deleted: name.to_string() })
}

/// `POST /v1/users/{user}/tokens`: creates and returns a token. Only the hash is stored.
pub async fn create_token(
    gateway: Gateway,
    _: AdminCaller,
    UserPath(name): UserPath,
    uri: Uri,
) -> HandlerResult {
    let users = gateway.handles.consensus.users();
    let is_admin = users.get(name.as_str()).is_none_or(|user| user.role == UserRole::Admin);
    let options = user_query::parse_token_options(uri.query(), &name, is_admin)?;
    issue_token(&gateway, &name, options).await
}

/// `DELETE /v1/users/{user}/tokens/{token}`
pub async fn revoke(
    gateway: Gateway,
    _: AdminCaller,
    UserPath(name): UserPath,
    TokenPath(token): TokenPath,
    _: EmptyQuery,
) -> HandlerResult {
    if token.is_empty() {
        return Err(ApiError::invalid("the path does not specify a token"));
    }
    remove_token(&gateway, &name, token).await
}

/// `DELETE /v1/users/{user}/tokens`: revokes all of a user's tokens.
pub async fn revoke_all(
    gateway: Gateway,
    _: AdminCaller,
    UserPath(name): UserPath,
    _: EmptyQuery,
) -> HandlerResult {
    remove_token(&gateway, &name, String::new()).await
}

/// Creates or updates a user, and then its settings if `change` has any.
async fn put_user(
    gateway: &GatewayState,
    user: &Name,
    (role, quotas): (UserRole, UserQuotas),
    change: UserChange,
    must_be_new: bool,
) -> Result<(), ApiError> {
    let name = user.to_string();
    let users = gateway.handles.consensus.users();
    let old = users.get(&name).map(|user| user.settings.clone()).unwrap_or_default();
    let settings = change.settings(&old)?;
    let put = UserCommand::Put { name: name.clone(), role, quotas, now_ms: now_ms(), must_be_new };
    commit_change(gateway, user, put).await?;
    let Some(settings) = settings else { return Ok(()) };
    let put = UserSettingsPut { name, settings: settings.to_json() };
    commit_change(gateway, user, UserCommand::PutSettings(Box::new(put))).await
}

async fn remove_token(gateway: &GatewayState, name: &Name, token: String) -> HandlerResult {
    let deleted = if token.is_empty() { "all tokens".to_owned() } else { token.clone() };
    commit_change(gateway, name, UserCommand::RemoveToken { name: name.to_string(), token })
        .await?;
    tracing::info!(user = %name, token = %deleted, "token revoked");
    state::json_ok(&DeletedView { deleted })
}

async fn issue_token(
    gateway: &GatewayState,
    name: &Name,
    TokenQuery { label, expires, scope }: TokenQuery,
) -> HandlerResult {
    let expires_ms = expires.map_or(0, |lifetime| {
        now_ms().saturating_add(u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX))
    });
    let text = token::generate();
    let hash = TokenHash::of(&text);
    let token = UserToken { hash, label, created_ms: now_ms(), expires_ms };
    let view = TokenView::new(&token, scope.as_ref());
    commit_change(gateway, name, UserCommand::put_token(name.to_string(), token, scope.as_ref()))
        .await?;
    tracing::info!(user = %name, token = %hash.short_id(), "token created");
    let response =
        state::json_ok(&NewTokenView { user: name.to_string(), token: text, about: view })?;
    Ok(AuditNote(format!("token={}", hash.short_id())).attach(response))
}

/// Commits a change of the user table and waits until every live node has applied it.
async fn commit_change(
    gateway: &GatewayState,
    name: &Name,
    command: UserCommand,
) -> Result<(), ApiError> {
    let has_open_mode = gateway.directory.has_open_mode();
    Ok(faasm_membership::change_user(&gateway.handles, name, command, has_open_mode).await?)
}
