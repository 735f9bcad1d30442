//! JSON types for objects.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A new object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectView {
    /// Its reference, as 80 hexadecimal digits.
    pub object: String,
    /// In bytes.
    pub size: u64,
}

/// A renewed session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ObjectSessionView {
    /// How long its objects are kept without another renewal, in milliseconds.
    pub lease_ms: u64,
}

/// The objects to release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ObjectRelease {
    /// At most 4,096 references.
    pub objects: Vec<String>,
}
