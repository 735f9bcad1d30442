//! Users' secrets. No response contains a value.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A secret, without its value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretView {
    /// `USER/NAME`.
    pub secret: String,
    /// When it was last set, in milliseconds since 1970.
    pub updated_ms: u64,
    /// The functions whose current version references it, as `USER/NAME`.
    pub used_by: Vec<String>,
    /// Those of them that start from a snapshot, which keeps what its initialization computed from
    /// an earlier value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub snapshots: Vec<String>,
}

/// A list of secrets, sorted by user and name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SecretsView {
    pub secrets: Vec<SecretView>,
}
