//! Settings of objects.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quantity::{OptionalSizeSetting, SizeSetting, TimeSetting};

/// Settings of objects.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct ObjectOptions {
    /// How long the objects of a client's session outlive its last renewal, from 1 s to 24 h. A
    /// lower value frees the objects of a killed client sooner, but may mistake a pause for its end.
    /// Use the same value on all nodes.
    #[serde(with = "TimeSetting")]
    pub lease: Duration,
    /// The maximum memory for objects on a node; the others are spilled to disk. Defaults to a
    /// quarter of `memory.limit`.
    #[serde(with = "OptionalSizeSetting", skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The quota of each user for the replicas of objects on one node, in memory and on disk. A put
    /// beyond it fails with `FAASM_EQUOTA`.
    #[serde(with = "SizeSetting")]
    pub user_bytes: u64,
}

impl Default for ObjectOptions {
    fn default() -> Self {
        Self { lease: Duration::from_secs(180), memory_bytes: None, user_bytes: 16 << 30 }
    }
}
