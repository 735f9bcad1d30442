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
//! | `setup` | Startup and shutdown |
//! | `replica`, `values`, `store` | The replication protocol, the contents of a shard, and their storage |
//! | `driver` | The thread that drives the replicas, and the operations at the primary |
//! | `repair` | Repairs of damaged chunks and records, scrubbing, and the comparison of replicas |
//! | `local` | Cached values, change detection, pushes, pulls and local locks |
//! | `global`, `client` | The interface and the client of the global tier |
//! | `serve`, `peer_query` | Requests from other nodes, and queries to them |
//! | `ports` | The interfaces to consensus, the network and the runtime |
//! | `attempts` | What a failed request can claim about its effect |
//! | `stream`, `overview` | Large values and listings, for the gateway |
//! | `export` | Sparse reads of one version, for backups |
//! | `trees` | Storage of file trees |
//! | `fake` | An in-memory global tier, for tests |

pub mod access;
mod attempts;
mod client;
mod driver;
pub mod export;
pub mod fake;
pub mod global;
pub mod local;
pub mod overview;
mod peer_query;
mod ports;
pub mod repair;
mod replica;
mod serve;
mod setup;
#[cfg(test)]
mod sim;
pub mod store;
pub mod stream;
#[cfg(test)]
mod test_nodes;
pub mod trees;
pub mod values;

pub use driver::health;
pub use setup::{State, StateHistory, StateSetup, StateStartError};
pub use trees::StateTrees;
