//! The assignment of the state's shards to nodes: each shard's primary (its owner) and replicas.
//!
//! Raft plays the role of Kafka's controller, or of the configuration manager in PacificA. It
//! stores each shard's primary, epoch and in-sync set, while the data is replicated outside Raft.
//! Every change is a compare-and-swap on the shard's revision. Only an in-sync replica can be
//! promoted, and only by the current primary or after that primary's session has ended.
//!
//! | file | responsibility |
//! |---|---|
//! | `table`, `apply` | the replicated table, and the rules for changing it |
//! | `plan` | the changes that lead to the planned placement |
//! | `targets`, `shares` | the placement of replicas and primaries on the available nodes |
//! | `health` | what the plan knows about each node |
//! | `proposer` | when the leader proposes the next changes |
//! | `handle` | the interface to the rest of the node |

mod apply;
pub(super) mod handle;
mod health;
pub mod plan;
pub(super) mod proposer;
mod shares;
pub mod table;
mod targets;
