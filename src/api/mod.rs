//! The JSON of the HTTP API, as types: the gateway writes them, the command line reads them.

pub mod calls;
pub mod certs;
pub mod files;
pub mod jobs;
pub mod monitor;
pub mod nodes;
pub mod query;
pub mod times;
pub mod users;
pub mod values;

/// Longest path with its query, in bytes.
pub const MAX_URI: usize = 32 << 10;
