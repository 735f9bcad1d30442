//! Settings that decide which replicas a node receives.

use faasm_types::id::{MAX_NAME_LEN, Name};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quantity::SizeSetting;

/// Settings of replica placement.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct PlacementOptions {
    /// The node's zone: a name for the nodes that may fail together, such as a rack. Replicas and
    /// voters are spread over the zones. If unset, the node keeps the zone that it had before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// A disk is nearly full if this percentage of it is used, and less than
    /// `placement.full_free_bytes` is free. Its node then gets no replica that another can take.
    pub full_percent: u8,
    /// A disk with this much free space is never nearly full, however large it is.
    #[serde(with = "SizeSetting")]
    pub full_free_bytes: u64,
}

impl Default for PlacementOptions {
    fn default() -> Self {
        Self { zone: None, full_percent: 85, full_free_bytes: 10 << 30 }
    }
}

impl PlacementOptions {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a zone name must be 1 to {MAX_NAME_LEN} letters, digits, `-`, `_` or `.`, and must not start \
     with `.`"
)]
pub struct InvalidZone;

/// Validates the name of a zone.
pub fn parse_zone(name: &str) -> Result<String, InvalidZone> {
    Name::new(name).map(|name| name.to_string()).map_err(|_| InvalidZone)
}
