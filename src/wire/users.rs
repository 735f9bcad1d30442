//! The users of a cluster, with their roles, quotas and tokens.

pub mod token;
pub mod token_scope;

use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

use crate::consensus::members::TokenHash;
use crate::settings_error::InvalidSettings;
use crate::users::token_scope::TokenScope;

/// What a user may do.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
)]
#[serde(rename_all = "kebab-case")]
pub enum UserRole {
    /// May manage nodes, users and certificates, and access every user's functions and calls.
    Admin,
    /// May access only their own functions, calls, logs and outputs.
    User,
}

impl std::str::FromStr for UserRole {
    type Err = InvalidSettings;

    fn from_str(s: &str) -> Result<Self, InvalidSettings> {
        match s.trim().to_ascii_lowercase().as_str() {
            "admin" => Ok(Self::Admin),
            "user" => Ok(Self::User),
            _ => Err(InvalidSettings::Role(s.to_owned())),
        }
    }
}

impl std::fmt::Display for UserRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Admin => "admin",
            Self::User => "user",
        })
    }
}

/// The limits of one user. 0 means that only the cluster's own limits apply.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
    Default,
)]
#[serde(default, deny_unknown_fields)]
pub struct UserQuotas {
    /// Maximum number of registered functions in the cluster.
    pub functions: u32,
    /// Maximum total size of the registered modules in the cluster, in bytes.
    pub bytes: u64,
    /// Maximum number of concurrent calls on each node.
    pub running: u32,
    /// Maximum number of requests per second to each node.
    pub requests: u32,
}

/// The stored form of a user's token.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UserToken {
    pub hash: TokenHash,
    /// A description for humans, which may be empty.
    pub label: String,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    /// The expiry time, in milliseconds since 1970, or 0 for never.
    pub expires_ms: u64,
}

impl UserToken {
    pub fn is_expired(&self, now_ms: u64) -> bool {
        self.expires_ms != 0 && self.expires_ms <= now_ms
    }
}

/// Adds a token together with its scope, so that it never exists without it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ScopedTokenPut {
    pub name: String,
    pub token: UserToken,
    /// A [`TokenScope`], as JSON.
    pub scope: String,
}

/// The settings that an admin defines for a user, besides the quotas.
#[derive(serde::Serialize, serde::Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default, deny_unknown_fields)]
pub struct UserSettings {
    /// The network destinations that the user's functions may connect to. By default, the cluster's
    /// setting applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<Vec<String>>,
    /// The domains that the user's endpoints may serve: names, or `*.NAME` for all names below one.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
}

impl UserSettings {
    /// Maximum size of the JSON form, in bytes, because it is part of a Raft log entry.
    pub const MAX_JSON_BYTES: usize = 12 << 10;

    /// The stored form. It is JSON so that later versions can add fields.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("settings contain only strings")
    }

    /// Parses the stored form.
    pub fn from_json(text: &str) -> Result<Self, InvalidSettings> {
        if text.len() > Self::MAX_JSON_BYTES {
            let (len, max) = (text.len(), Self::MAX_JSON_BYTES);
            return Err(InvalidSettings::TooLarge { of: "user", len, max });
        }
        serde_json::from_str(text).map_err(|error| InvalidSettings::UserJson(error.to_string()))
    }
}

/// Creates or overwrites a user from a backup. An existing user keeps its tokens.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UserRestore {
    pub name: String,
    pub role: UserRole,
    pub quotas: UserQuotas,
    /// The ids of the user's schedules and idempotent calls are derived from this time.
    pub created_ms: u64,
    /// All settings, as JSON.
    pub settings: String,
}

/// Replaces a user's settings.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UserSettingsPut {
    pub name: String,
    /// All settings, as JSON.
    pub settings: String,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UserEntry {
    pub role: UserRole,
    pub quotas: UserQuotas,
    /// The creation time, in milliseconds since 1970.
    pub created_ms: u64,
    pub tokens: Vec<UserToken>,
    /// Serialized separately, because entries in existing logs do not have this field.
    #[rkyv(with = rkyv::with::Skip)]
    pub settings: Arc<UserSettings>,
}

/// A command of the user table.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum UserCommand {
    /// Creates a user, or changes the role and quotas of an existing one, whose tokens are kept.
    Put {
        name: String,
        role: UserRole,
        quotas: UserQuotas,
        /// The current time, in milliseconds since 1970.
        now_ms: u64,
        /// Whether to reject the command if the user exists.
        must_be_new: bool,
    },
    /// Removes a user with their tokens and functions.
    Remove {
        name: String,
    },
    /// Adds a token to a user.
    PutToken {
        name: String,
        token: UserToken,
    },
    /// Revokes one or all tokens of a user.
    RemoveToken {
        name: String,
        /// The token's [`TokenHash::short_id`], or empty for all tokens.
        token: String,
    },
    // Boxed to preserve the layout of entries in existing logs.
    PutSettings(Box<UserSettingsPut>),
    PutScopedToken(Box<ScopedTokenPut>),
    Restore(Box<UserRestore>),
}

impl UserCommand {
    /// The command that adds a token to the user `name`, with its scope if it has one.
    pub fn put_token(name: String, token: UserToken, scope: Option<&TokenScope>) -> Self {
        match scope.map(TokenScope::to_json) {
            None => Self::PutToken { name, token },
            Some(scope) => Self::PutScopedToken(Box::new(ScopedTokenPut { name, token, scope })),
        }
    }
}
