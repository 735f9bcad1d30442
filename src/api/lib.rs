//! The JSON types of the HTTP API, shared by the gateway and the CLI. Their doc comments appear in
//! the OpenAPI document.

pub mod actors;
pub mod audit;
pub mod backup;
pub mod call_details;
pub mod calls;
pub mod certs;
pub mod checkpoints;
pub mod damage;
pub mod errors;
pub mod files;
pub mod function_config;
mod functions;
pub mod gc;
pub mod jobs;
pub mod links;
pub mod monitor;
pub mod nodes;
pub mod objects;
pub mod profiles;
pub mod query;
pub mod redundancy;
pub mod resources;
pub mod schedules;
pub mod secrets;
pub mod stacks;
pub mod times;
pub mod upgrade;
pub mod users;
pub mod values;
pub mod versions;

/// The maximum length of a path and its query, in bytes.
pub const MAX_URI: usize = 32 << 10;

/// Not a protocol, but a marker among a client's ALPN identifiers: the client trusts the cluster's
/// CA, so a node that also has the operator's certificate presents the one that the cluster issued.
pub const ALPN_CLUSTER_CERTIFICATE: &[u8] = b"faasm-cluster-certificate";
