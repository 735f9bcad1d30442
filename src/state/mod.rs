//! State: values of bytes, named by (user, key), shared through memory on a node and kept by
//! replicated owners across nodes.
//!
//! Two tiers. *Global*: a key belongs to one of [`SHARDS`](crate::wire::shards::SHARDS) shards; a
//! shard has an owner, and backups that have every acknowledged write. *Local*: at most one copy of
//! a value per node, in memory that all instances which use it have mapped.
//!
//! ```text
//! function ─▶ local (memory) ─▶ client ─┬─▶ driver: replica (decides), store (log, values)
//! gateway ──────────────────▶ (Global)  └─▶ net ─▶ serve ─▶ driver of the owner
//! ```
//! `replica` and `values` are pure; `driver` is the one thread that does what they want, and `actor`
//! starts it again when it fails. Running calls use values through the traits in [`access`], and
//! durable calls are stored through `rows`.

pub mod access;
mod actor;
mod applying;
pub mod catch_up;
mod client;
mod copy;
mod driver;
mod effects;
#[cfg(test)]
pub mod fake;
mod given;
pub mod global;
mod grants;
#[cfg(test)]
mod late_tests;
mod listing;
pub mod local;
pub mod metrics;
mod outbound;
pub mod overview;
mod own_writes;
mod owner_ops;
mod pending_ops;
mod promises;
mod quota;
mod rebuild;
pub mod replica;
mod row_ops;
mod rows;
mod serve;
mod setup;
#[cfg(test)]
mod sim;
pub mod store;
pub mod stream;
mod tree_log;
#[cfg(test)]
mod tree_sim;
pub mod tree_sweep;
mod trees;
pub mod values;
mod write_ids;

pub use setup::{State, StateSetup, StateStartError};
pub use trees::StateTrees;
