//! JSON types for users and tokens. Fields are only ever added.

use faasm_consensus::membership::users::UserTable;
use faasm_types::id::Name;
use faasm_wire::users::token_scope::TokenScope;
use faasm_wire::users::{UserEntry, UserQuotas, UserToken};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserView {
    /// The user's name.
    pub user: String,
    /// `admin` or `user`.
    pub role: String,
    /// The user's quotas; 0 means unlimited.
    pub quotas: UserQuotas,
    /// When the user was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// The user's tokens, without their secrets.
    pub tokens: Vec<TokenView>,
    /// The destinations that the user's functions may connect to. If absent, the cluster's setting
    /// applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<Vec<String>>,
    /// The domains that the user's endpoints may serve. Admins may serve any domain.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
}

impl UserView {
    pub fn new(name: &Name, user: &UserEntry, users: &UserTable) -> Self {
        let view =
            |token: &UserToken| TokenView::new(token, users.scope(token.hash).map(|it| &**it));
        Self {
            user: name.to_string(),
            role: user.role.to_string(),
            quotas: user.quotas,
            created_ms: user.created_ms,
            tokens: user.tokens.iter().map(view).collect(),
            network: user.settings.network.clone(),
            domains: user.settings.domains.clone(),
        }
    }
}

/// The users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UsersView {
    /// The users, sorted by name.
    pub users: Vec<UserView>,
}

/// An API token, without its secret, which the cluster does not store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenView {
    /// The id that identifies the token for revocation.
    pub id: String,
    /// A human-readable label.
    pub label: String,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// When it expires, in milliseconds since 1970; 0 means never.
    pub expires_ms: u64,
    /// What the token is limited to. If absent, it has all the rights of its user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<ScopeView>,
}

/// What a token is limited to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ScopeView {
    /// `read-only` or `invoke`.
    pub kind: String,
    /// With `invoke`: the functions, each as `user/name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub functions: Vec<String>,
}

impl From<&TokenScope> for ScopeView {
    fn from(scope: &TokenScope) -> Self {
        let (kind, functions) = match scope {
            TokenScope::ReadOnly => ("read-only", Vec::new()),
            TokenScope::Invoke(functions) => ("invoke", functions.iter().cloned().collect()),
        };
        Self { kind: kind.to_owned(), functions }
    }
}

impl std::fmt::Display for ScopeView {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let separator = if self.functions.is_empty() { "" } else { ":" };
        write!(f, "{}{separator}{}", self.kind, self.functions.join(","))
    }
}

impl TokenView {
    pub fn new(token: &UserToken, scope: Option<&TokenScope>) -> Self {
        Self {
            id: token.hash.short_id(),
            label: token.label.clone(),
            created_ms: token.created_ms,
            expires_ms: token.expires_ms,
            scope: scope.map(ScopeView::from),
        }
    }
}

/// A new API token. This is the only response that contains its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewTokenView {
    /// The user that it belongs to.
    pub user: String,
    /// The secret token.
    pub token: String,
    /// The token's metadata.
    pub about: TokenView,
}

/// The authenticated user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhoamiView {
    /// The user's name.
    pub user: String,
    /// `admin` or `user`.
    pub role: String,
    /// The user's quotas; 0 means unlimited.
    pub quotas: UserQuotas,
    /// The id of the request's token; null on a loopback cluster without users.
    pub token: Option<String>,
    /// What the request's token is limited to, if anything.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<ScopeView>,
}
