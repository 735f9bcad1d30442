//! Shared state: byte values named by user and key, cached in memory on each node and replicated
//! across nodes.
//!
//! The state has two tiers. In the *global* tier, each key belongs to one of
//! [`SHARDS`](faasm_wire::state::shards::SHARDS) shards. A shard has a primary (its "owner" in the API)
//! and followers that store every acknowledged write. In the *local* tier, a node caches a value at
//! most once, in memory that is mapped into every instance that uses it.
//!
//! ```text
//! function ─▶ local ─▶ client ─┬─▶ driver: replica (protocol), store (log and values)
//! gateway ───────────▶         └─▶ net ─▶ serve ─▶ driver of the primary
//! ```
//!
//! `replica` and `values` are pure state machines. One thread, the `driver`, performs their
//! effects, and the `ShardOwnerActor` restarts it if it panics. Running calls use values through the
//! traits in [`access`].
//!
//! | Modules | Purpose |
//! |---|---|
//! | `setup`, `actor`, `watchers`, `metrics` | Startup, supervision and metrics |
//! | `replica`, `values`, `store` | The replication protocol, the contents of a shard, and their storage |
//! | `local` | Cached values, change detection, pushes, pulls and local locks |
//! | `global`, `client`, `write_ids`, `grants` | The interface and the client of the global tier |
//! | `stream`, `overview`, `peer_query` | Large values and listings, for the gateway |
//! | `export` | Sparse reads of one version, for backups |
//! | `serve`, `primary_ops`, `pending_ops` | Operations at the primary |
//! | `read_leases`, `quota`, `listing` | Read leases, user quotas and listings at the primary |
//! | `driver`, `effects`, `apply`, `rebuild`, `hosted_replica` | The driver thread |
//! | `recovery`, `retry_backoff`, `health` | Its response to failures, and their report |
//! | `outbound`, `own_writes` | Replication messages |
//! | `rows`, `row_ops` | Storage of durable calls |
//! | `trees`, `tree_log`, `tree_values`, `content_cache` | Storage of file trees |
//! | `tree_pins`, `tree_sweep`, `tree_repair`, `tree_rollback` | Their garbage collection, repair and rollback |
//! | `fake` | An in-memory global tier, for tests |

pub mod access;
mod actor;
mod apply;
mod attempts;
mod client;
mod content_cache;
mod driver;
#[cfg(test)]
mod driver_tests;
mod effects;
pub mod export;
pub mod fake;
pub mod global;
mod grants;
pub mod health;
mod hosted_replica;
#[cfg(test)]
mod lazy_upload_tests;
mod listing;
pub mod local;
mod metrics;
mod outbound;
pub mod overview;
mod own_writes;
mod peer_query;
mod pending_ops;
mod primary_ops;
mod quota;
mod read_leases;
mod rebuild;
mod recovery;
mod replica;
mod retry_backoff;
mod row_ops;
mod rows;
mod serve;
mod setup;
#[cfg(test)]
mod sim;
pub mod store;
pub mod stream;
#[cfg(test)]
mod test_nodes;
mod tree_log;
mod tree_pins;
pub mod tree_repair;
mod tree_rollback;
#[cfg(test)]
mod tree_sim;
pub mod tree_sweep;
mod tree_values;
mod trees;
pub mod values;
mod watchers;
mod write_ids;

pub use setup::{State, StateHistory, StateSetup, StateStartError};
pub use trees::StateTrees;
