//! JSON types for garbage collection.

use faasm_wire::gc::FreedSpace;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response of `POST /v1/gc`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CollectionView {
    /// One entry for each node, followed by one for the bucket if there is one.
    pub locations: Vec<CollectedView>,
}

/// The result of a garbage collection on one node or in the bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CollectedView {
    /// A node id, or `bucket`.
    pub location: String,
    /// What was deleted. Absent if the collection failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub freed: Option<FreedSpace>,
    /// Why the collection failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}
