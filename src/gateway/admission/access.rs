//! Authentication and authorization. All access decisions are made here.
//!
//! Every route declares a [`RouteAccess`] (see `routes.rs`), which `guard.rs` enforces before the
//! handler runs. The path extractors (`extract.rs`) check who owns a function or call, so a handler
//! never receives an id that its caller may not access. `scope.rs` narrows all this for
//! tokens that are limited to reading or invoking.
//!
//! *Open mode*: on loopback, while the first admin is the only user, a request without a token acts
//! as the admin if its `Host` names this machine, unless `gateway.require_token` is set. An invalid,
//! expired or revoked token is rejected in every mode.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use faasm_consensus::membership::users::{FIRST_ADMIN, UserTable};
use faasm_types::errno::Errno;
use faasm_types::id::{FunctionKey, Name};
use faasm_util::clock::now_ms;
use faasm_wire::consensus::members::TokenHash;
use faasm_wire::jobs::bundle;
use faasm_wire::users::token_scope::TokenScope;
use faasm_wire::users::{UserQuotas, UserRole};
use http::header::{AUTHORIZATION, HOST, ORIGIN};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, StatusCode};
use tokio::sync::watch;

use super::scope::out_of_scope;
use crate::error::ApiError;

/// Maximum interval between checks of a token's expiry, because the wall clock may be adjusted.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Who may use a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RouteAccess {
    /// No authentication is required.
    Open,
    /// Any authenticated user. The path extractors check ownership.
    User,
    Admin,
}

/// The authenticated user of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestPrincipal {
    pub name: Name,
    pub role: UserRole,
    pub quotas: UserQuotas,
    /// When the user was created, in Unix milliseconds. Older calls belong to a removed user of the
    /// same name.
    pub since_ms: u64,
    /// The hash of the presented token; `None` in open mode.
    pub bearer_token_hash: Option<TokenHash>,
    /// What the presented token is limited to, if anything.
    pub scope: Option<Arc<TokenScope>>,
}

impl RequestPrincipal {
    pub fn is_admin(&self) -> bool {
        self.role == UserRole::Admin
    }

    /// Checks that the caller may access `user`'s resources. The error does not reveal whether that
    /// user exists.
    pub fn authorize(&self, user: &Name) -> Result<(), ApiError> {
        if self.is_admin() || self.name == *user {
            return Ok(());
        }
        let detail = format!("user {} may only access its own resources", self.name);
        Err(ApiError::new(Errno::Perm, detail))
    }

    /// The user to whom listings are restricted; `None` for an admin, who sees everything.
    pub fn user_filter(&self) -> Option<&Name> {
        (!self.is_admin()).then_some(&self.name)
    }
}

/// The checks of the token's scope that depend on more than the route.
impl RequestPrincipal {
    /// The only functions that the caller may see, as `user/name`, if its token names any.
    pub fn function_filter(&self) -> Option<&BTreeSet<String>> {
        match self.scope.as_deref()? {
            TokenScope::ReadOnly => None,
            TokenScope::Invoke(functions) => Some(functions),
        }
    }

    /// Whether the token's scope includes a function, given as `user/name`, and its calls.
    pub fn scope_includes(&self, function: &str) -> bool {
        self.function_filter().is_none_or(|functions| functions.contains(function))
    }

    /// Checks that the caller may access a function.
    pub fn authorize_function(&self, key: &FunctionKey) -> Result<(), ApiError> {
        self.authorize(&key.user)?;
        match &self.scope {
            Some(scope) if !self.scope_includes(&key.to_string()) => {
                Err(out_of_scope(scope, &format!("access {key}")))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the caller may send requests to an endpoint. Even a GET runs the function, which
    /// can write.
    pub fn authorize_endpoint(&self, key: &FunctionKey) -> Result<(), ApiError> {
        match self.scope.as_deref() {
            Some(scope @ TokenScope::ReadOnly) => Err(out_of_scope(scope, "run a function")),
            _ => self.authorize_function(key),
        }
    }

    /// Checks the input of a call. A job takes its environment and its files from a bundle.
    pub fn authorize_input(&self, input: &[u8]) -> Result<(), ApiError> {
        match &self.scope {
            Some(scope) if input.starts_with(bundle::MAGIC) => {
                Err(out_of_scope(scope, "send a bundle, which sets a job's environment and files"))
            }
            _ => Ok(()),
        }
    }
}

/// The caller of a route with [`RouteAccess::User`] or [`RouteAccess::Admin`].
impl<S: Send + Sync> FromRequestParts<S> for RequestPrincipal {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, ApiError> {
        match parts.extensions.get::<RequestCaller>() {
            Some(RequestCaller(caller)) => caller.clone(),
            None => Err(unauthorized("the request has no token")),
        }
    }
}

/// Rejects callers that are not admins. Repeats the check of `guard.rs` as defence in depth.
#[derive(Debug, Clone)]
pub struct AdminCaller;

impl<S: Send + Sync> FromRequestParts<S> for AdminCaller {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        let principal = RequestPrincipal::from_request_parts(parts, state).await?;
        require_admin(&principal).map(|()| Self)
    }
}

/// The error for an unknown token on a node without a session.
const TOKEN_NOT_YET_KNOWN: &str = "this node does not know the token, but may be out of date because it \
     has no session with a majority of the cluster; retry, or use another node";

/// The error in open mode for a request with an untrusted `Host`.
const UNTRUSTED_HOST: &str = "a request needs a token unless its Host header is localhost, \
                            a loopback address or a name in the setting gateway.allowed_hosts";

/// The result of authentication, stored in the request's extensions.
#[derive(Debug, Clone)]
pub struct RequestCaller(pub Result<RequestPrincipal, ApiError>);

/// Authenticates requests against the current user table.
pub struct UserDirectory {
    users: watch::Receiver<Arc<UserTable>>,
    has_open_mode: bool,
    allowed_hosts: Vec<String>,
    up_to_date: Box<dyn Fn() -> bool + Send + Sync>,
}

impl std::fmt::Debug for UserDirectory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UserDirectory")
            .field("has_open_mode", &self.has_open_mode)
            .finish_non_exhaustive()
    }
}

impl UserDirectory {
    /// Only a listener on a loopback address may have an open mode.
    pub fn new(users: watch::Receiver<Arc<UserTable>>, has_open_mode: bool) -> Self {
        Self { users, has_open_mode, allowed_hosts: Vec::new(), up_to_date: Box::new(|| true) }
    }

    /// Sets additional host names that open mode accepts.
    #[must_use]
    pub fn with_allowed_hosts(self, allowed_hosts: Vec<String>) -> Self {
        Self { allowed_hosts, ..self }
    }

    /// Sets the check for a current user table. While it returns false, as it does just after a
    /// start, an unknown token results in 503 instead of 401.
    #[must_use]
    pub fn with_freshness_check(
        self,
        up_to_date: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        Self { up_to_date: Box::new(up_to_date), ..self }
    }

    /// A directory in open mode.
    #[cfg(test)]
    pub fn unguarded() -> Self {
        Self::new(watch::channel(Arc::default()).1, true)
    }

    /// Whether requests need no token while the first admin is the only user.
    pub fn has_open_mode(&self) -> bool {
        self.has_open_mode
    }

    /// Authenticates a request by its headers.
    pub fn authenticate(&self, headers: &HeaderMap) -> Result<RequestPrincipal, ApiError> {
        let users = self.users.borrow();
        match bearer_token_hash(headers)? {
            Some(hash) => principal_for_token(&users, hash, now_ms()).ok_or_else(|| {
                match (self.up_to_date)() {
                    true => unauthorized("the token is invalid, expired or revoked"),
                    false => {
                        ApiError::new(Errno::Unavailable, TOKEN_NOT_YET_KNOWN).without_effect()
                    }
                }
            }),
            None if !self.has_open_mode || users.requires_tokens() => {
                Err(unauthorized("the request has no token"))
            }
            // Any web page can make a browser send requests to this machine (CSRF).
            None if headers.contains_key(ORIGIN) && !is_same_origin(headers) => {
                Err(unauthorized("a cross-origin request needs a token"))
            }
            None if !self.is_trusted_host(headers) => Err(unauthorized(UNTRUSTED_HOST)),
            None => open_mode_principal(&users),
        }
    }

    /// Whether `Host` is a name that no third party controls. The owner of any other name can serve
    /// a page under it and then point it at this machine (DNS rebinding); the browser then treats
    /// the node as that page's origin, and sends no `Origin` with a GET.
    fn is_trusted_host(&self, headers: &HeaderMap) -> bool {
        let authority = host(headers).filter(|host| !host.contains('@'));
        authority.and_then(|host| host.parse::<Authority>().ok()).is_some_and(|authority| {
            let host = authority.host().trim_matches(['[', ']']);
            let matches_host = |name: &str| {
                name.trim_end_matches('.').eq_ignore_ascii_case(host.trim_end_matches('.'))
            };
            host.parse::<IpAddr>().is_ok_and(|ip| ip.to_canonical().is_loopback())
                || matches_host("localhost")
                || self.allowed_hosts.iter().any(|name| matches_host(name))
        })
    }

    /// Completes when the caller's token becomes invalid or its role changes. For a caller without
    /// a token, completes when open mode ends.
    pub async fn wait_for_revocation(&self, principal: &RequestPrincipal) {
        if principal.bearer_token_hash.is_some() {
            return self.wait_while_token(principal, |role| role == principal.role).await;
        }
        if self.users.clone().wait_for(|users| users.requires_tokens()).await.is_err() {
            // The node is shutting down, which also stops the gateway.
            std::future::pending::<()>().await;
        }
    }

    /// Completes when the caller's token becomes invalid. Never completes in open mode.
    pub async fn wait_for_invalid_token(&self, principal: &RequestPrincipal) {
        self.wait_while_token(principal, |_| true).await;
    }

    /// Waits for as long as the caller's token is valid and `accepts` the role of its user.
    async fn wait_while_token(
        &self,
        principal: &RequestPrincipal,
        accepts: impl Fn(UserRole) -> bool,
    ) {
        let Some(hash) = principal.bearer_token_hash else { return std::future::pending().await };
        let mut users = self.users.clone();
        loop {
            let now = now_ms();
            let expires_in = {
                let users = users.borrow_and_update();
                let current = principal_for_token(&users, hash, now);
                if current.is_none_or(|p| p.name != principal.name || !accepts(p.role)) {
                    return;
                }
                time_until_expiry(&users, principal, now)
            };
            let changed =
                tokio::time::timeout(expires_in.unwrap_or(EXPIRY_CHECK_INTERVAL), users.changed());
            if let Ok(Err(_)) = changed.await {
                // The node is shutting down, which also stops the gateway.
                return std::future::pending().await;
            }
        }
    }
}

pub(super) fn require_admin(principal: &RequestPrincipal) -> Result<(), ApiError> {
    if principal.is_admin() {
        return Ok(());
    }
    let name = &principal.name;
    let detail = format!("this request requires the admin role, which user {name} does not have");
    Err(ApiError::new(Errno::Perm, detail))
}

/// The request's `Host`, if it has exactly one.
fn host(headers: &HeaderMap) -> Option<&str> {
    let mut values = headers.get_all(HOST).iter();
    values.next().filter(|_| values.next().is_none())?.to_str().ok()
}

/// Whether `Origin` has the same host and port as `Host`.
fn is_same_origin(headers: &HeaderMap) -> bool {
    let origin = headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()?.split_once("://"));
    origin.is_some_and(|(_, origin)| Some(origin) == host(headers))
}

/// Returns the hash of the bearer token, or `None` without an `Authorization` header.
pub fn bearer_token_hash(headers: &HeaderMap) -> Result<Option<TokenHash>, ApiError> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let text = value.to_str().unwrap_or_default();
    let token = match text.split_once(' ') {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        _ => return Err(unauthorized("the Authorization header is malformed")),
    };
    if values.next().is_some() {
        return Err(unauthorized("the request has more than one Authorization header"));
    }
    Ok(Some(TokenHash::of(token)))
}

fn principal_for_token(users: &UserTable, hash: TokenHash, now: u64) -> Option<RequestPrincipal> {
    let (name, user) = users.authenticate(hash, now)?;
    let (name, role, quotas, since_ms) = (name.clone(), user.role, user.quotas, user.created_ms);
    let scope = users.scope(hash).cloned();
    Some(RequestPrincipal { name, role, quotas, since_ms, bearer_token_hash: Some(hash), scope })
}

/// The principal in open mode. The user table may still be empty.
fn open_mode_principal(users: &UserTable) -> Result<RequestPrincipal, ApiError> {
    let (name, role) = (Name::new(FIRST_ADMIN)?, UserRole::Admin);
    let quotas = users.get(FIRST_ADMIN).map(|user| user.quotas).unwrap_or_default();
    Ok(RequestPrincipal { name, role, quotas, since_ms: 0, bearer_token_hash: None, scope: None })
}

/// Time until the token expires, capped at [`EXPIRY_CHECK_INTERVAL`]; `None` if no expiry lies ahead.
fn time_until_expiry(
    users: &UserTable,
    caller: &RequestPrincipal,
    now_ms: u64,
) -> Option<Duration> {
    let user = users.get(caller.name.as_str())?;
    let token = user.tokens.iter().find(|token| Some(token.hash) == caller.bearer_token_hash)?;
    let remaining_ms = token.expires_ms.checked_sub(now_ms).filter(|_| token.expires_ms > 0)?;
    Some(Duration::from_millis(remaining_ms).min(EXPIRY_CHECK_INTERVAL))
}

/// The 401 error, with instructions for authenticating.
pub fn unauthorized(reason: &str) -> ApiError {
    let detail = format!(
        "{reason}; send `Authorization: Bearer TOKEN` (in the CLI, use --token or FAASM_TOKEN); an \
         admin can create a token with `faasm user token NAME`"
    );
    ApiError::new(Errno::Perm, detail).with_status(StatusCode::UNAUTHORIZED)
}

/// The error for a request whose caller has lost access while it was in flight.
pub fn revoked(principal: &RequestPrincipal) -> ApiError {
    let cause = match principal.bearer_token_hash {
        Some(_) => "the token was revoked or expired during the request",
        None => "the cluster got its first user during the request, which has no token",
    };
    unauthorized(&format!("{cause}; the request may have taken effect"))
}

#[cfg(test)]
impl RequestPrincipal {
    /// A user with the default quotas and no token.
    pub fn for_test(name: &str, role: UserRole) -> Self {
        let name = Name::new(name).expect("the name should be valid");
        let quotas = UserQuotas::default();
        Self { name, role, quotas, since_ms: 0, bearer_token_hash: None, scope: None }
    }
}

#[cfg(test)]
#[path = "access_tests.rs"]
mod tests;
