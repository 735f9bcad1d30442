//! The JSON about certificates, as types. Fields are only ever added.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::net::ShownStamp;
use crate::wire::members::{ClusterMember, KeyHash};

/// Bytes of a key's hash that are shown.
const NAME: usize = 8;

/// The certificates of a cluster, as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertsView {
    /// The authority's generation; 0 if the cluster does not have its key.
    pub generation: u64,
    /// Whether the authority is being replaced: the one before is trusted too.
    pub replacing: bool,
    /// The members.
    pub nodes: Vec<CertView>,
}

/// The certificate of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertView {
    /// The node.
    pub node: String,
    /// Whether it has a session.
    pub live: bool,
    /// The authority's generation when its certificate was made; absent if it is not connected.
    pub generation: Option<u64>,
    /// When that was, in milliseconds since 1970; 0 if the certificate does not say.
    pub issued_ms: Option<u64>,
    /// The first bytes of the hash of the key that it shows.
    pub key: Option<String>,
    /// Those of the keys that it may show.
    pub registered: Vec<String>,
}

impl CertView {
    /// Of a member, and of what it shows if it is connected.
    pub fn new(member: &ClusterMember, live: bool, shown: Option<&ShownStamp>) -> Self {
        Self {
            node: member.node.to_string(),
            live,
            generation: shown.map(|shown| shown.stamp.generation),
            issued_ms: shown.map(|shown| shown.stamp.issued_ms),
            key: shown.map(|shown| name(&shown.key)),
            registered: member.keys.iter().map(name).collect(),
        }
    }
}

/// The answer to a rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RotatedView {
    /// The authority's generation now.
    pub generation: u64,
}

fn name(key: &KeyHash) -> String {
    key.0.iter().take(NAME).map(|byte| format!("{byte:02x}")).collect()
}
