//! Users of a cluster, their roles, quotas and tokens.
// rkyv's derive makes fields of its own for the variants below, without a word on them.

use std::sync::Arc;

use rkyv::{Archive, Deserialize, Serialize};

use super::members::TokenHash;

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
    /// Everything: nodes, users, certificates, and every user's functions and calls.
    Admin,
    /// What is its own: functions, calls, logs and outputs.
    User,
}

impl std::str::FromStr for UserRole {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, String> {
        match s.trim().to_ascii_lowercase().as_str() {
            "admin" => Ok(Self::Admin),
            "user" => Ok(Self::User),
            _ => Err(format!("`{s}` is no role: use admin or user")),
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

/// Limits of one user; 0 means none beside the cluster's own.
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
    /// Functions registered, in the whole cluster.
    pub functions: u32,
    /// Bytes of the modules registered, in the whole cluster.
    pub bytes: u64,
    /// Calls alive at once, on each node.
    pub running: u32,
    /// Requests a second, at each node.
    pub requests: u32,
}

/// A token as the cluster knows it.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UserToken {
    /// Of its text.
    pub hash: TokenHash,
    /// What people call it; may be empty.
    pub label: String,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: u64,
    /// When it ends, in milliseconds since 1970; 0 means never.
    pub expires_ms: u64,
}

/// What an admin says of a user beside its limits. Kept as JSON, so that later versions may add to it.
#[derive(serde::Serialize, serde::Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default, deny_unknown_fields)]
pub struct UserSettings {
    /// What its functions may connect to; without it the cluster's setting counts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub network: Option<Vec<String>>,
}

impl UserSettings {
    /// Longest text of all, in bytes: it is an entry of Raft's log.
    pub const MAX: usize = 12 << 10;

    /// As text.
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// From that.
    pub fn from_json(text: &str) -> Result<Self, String> {
        if text.len() > Self::MAX {
            return Err(format!("{} bytes of settings; at most {}", text.len(), Self::MAX));
        }
        serde_json::from_str(text).map_err(|error| error.to_string())
    }
}

/// A change of a user's settings.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UserSettingsPut {
    /// The user.
    pub name: String,
    /// All of its settings, as JSON.
    pub settings: String,
}

/// A user.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct UserEntry {
    /// What it may do.
    pub role: UserRole,
    /// Its limits.
    pub quotas: UserQuotas,
    /// When it was made, in milliseconds since 1970.
    pub created_ms: u64,
    /// Its tokens.
    pub tokens: Vec<UserToken>,
    /// What an admin says of it beside that. Travels by itself: older logs have none.
    #[rkyv(with = rkyv::with::Skip)]
    pub settings: Arc<UserSettings>,
}

/// A change of the users.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum UserCommand {
    /// Make a user, or change its role and quotas; its tokens stay.
    Put {
        /// Its name.
        name: String,
        /// Its role.
        role: UserRole,
        /// Its limits.
        quotas: UserQuotas,
        /// Now, in milliseconds since 1970.
        now_ms: u64,
        /// Whether it must be new.
        new: bool,
    },
    /// Remove a user with its tokens and functions.
    Remove {
        /// Its name.
        name: String,
    },
    /// Give a user a token.
    PutToken {
        /// The user.
        name: String,
        /// The token.
        token: UserToken,
    },
    /// Revoke a user's token by its name (see [`TokenHash::name`]), or all for an empty one.
    RemoveToken {
        /// The user.
        name: String,
        /// The token's name.
        token: String,
    },
    // Boxed: the entries of older logs keep their layout.
    /// Replace the settings of a user.
    PutSettings(Box<UserSettingsPut>),
}
