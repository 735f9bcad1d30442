//! JSON types for joining, draining and removing nodes.

use faasm_wire::protocol::ProtocolRange;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of `POST /v1/nodes/join`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JoinRequest {
    /// The join token.
    pub token: String,
    /// A certificate signing request for the joining node's key, in PEM.
    pub request_pem: String,
    /// The address on which the joining node listens for peers, as `host:port`.
    pub quic: String,
    /// The address on which the joining node listens for clients, as `host:port`.
    pub http: String,
    /// The id of the node that it replaces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    /// The protocol versions that the joining node supports, which must include the cluster version.
    #[serde(default)]
    pub protocol: Option<ProtocolRange>,
    /// Whether it joins as a worker node. A token for worker nodes implies this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub worker: bool,
}

/// The start of a join token that admits only worker nodes. The token's hash covers it.
pub const WORKER_TOKEN_PREFIX: &str = "faasm_join_worker_";

pub fn is_worker_token(token: &str) -> bool {
    token.trim().starts_with(WORKER_TOKEN_PREFIX)
}

/// The response to a join request: everything that the new node needs to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JoinAnswer {
    /// The id assigned to the new node.
    pub node: String,
    /// The cluster's id.
    pub cluster: String,
    /// The cluster's name.
    pub name: String,
    /// The CA certificate in PEM; two certificates while the CA is being replaced.
    pub ca_pem: String,
    /// The new node's certificate, in PEM.
    pub cert_pem: String,
    /// The ids of the cluster's founding nodes, in order.
    pub founders: Vec<u64>,
    /// All members.
    pub members: Vec<MemberPlaceView>,
}

/// The addresses of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberPlaceView {
    /// The node id.
    pub id: u64,
    /// QUIC address.
    pub quic: String,
    /// HTTP address.
    pub http: String,
}

/// The body of `POST /v1/nodes/tokens`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct TokenRequest {
    /// The token's lifetime in seconds.
    pub expires_s: u64,
    /// The number of nodes that may join with it.
    pub uses: u32,
    /// Whether the nodes that use it become worker nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub worker: bool,
}

impl Default for TokenRequest {
    fn default() -> Self {
        Self { expires_s: 24 * 3600, uses: 1, worker: false }
    }
}

/// A new join token. This is the only response that contains its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewJoinTokenView")]
pub struct NewTokenView {
    /// The secret token.
    pub token: String,
    /// The name that identifies the token for revocation.
    pub name: String,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The number of nodes that may join with it.
    pub uses: u32,
}

/// An outstanding join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "JoinTokenView")]
pub struct TokenView {
    /// The name that identifies the token for revocation.
    pub name: String,
    /// When it expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The number of nodes that may still join with it.
    pub uses: u32,
}

/// The response of `GET /v1/nodes/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "JoinTokensView")]
pub struct TokensView {
    /// The outstanding join tokens.
    pub tokens: Vec<TokenView>,
}

/// The response to the revocation of a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevokedView {
    /// The token's name.
    pub revoked: String,
}

/// The response of `GET /v1/nodes/self`: the work and data that still depend on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SelfView {
    /// The node id.
    pub node: String,
    /// Whether it is draining, and so accepts no new calls.
    pub draining: bool,
    /// Whether it is a Raft voter.
    pub voter: bool,
    /// The number of calls that are queued or running on it.
    pub calls: usize,
    /// The number of blobs that have too few replicas on other nodes.
    pub blobs: usize,
    /// The number of results stored only on this node. Always 0, because durable calls are
    /// replicated.
    #[serde(default)]
    pub results: usize,
    /// For a draining node, the number of shards of which it holds an in-sync replica.
    #[serde(default)]
    pub shards: usize,
}

/// The response to draining, undraining or removing a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedView {
    /// The node id.
    pub node: String,
    /// The new state: `draining`, `active` or `removed`.
    pub state: String,
}
