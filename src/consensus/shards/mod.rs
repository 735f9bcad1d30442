//! The assignment of the state's shards to nodes: each shard's primary (its owner) and replicas.
//!
//! Raft plays the role of Kafka's controller, or of the configuration manager in PacificA. It
//! stores each shard's primary, epoch and in-sync set, while the data is replicated outside Raft.
//! Every change is a compare-and-swap on the shard's revision. Only an in-sync replica can be
//! promoted, and only by the current primary or after that primary's session has ended.
//!
//! | file | responsibility |
//! |---|---|
//! | `table` | the replicated table, and the rules for changing it |
//! | `plan` | the placement of replicas and primaries on the available nodes |
//! | `proposer` | when the leader proposes the next changes |
//! | `handle` | the interface to the rest of the node |

pub(super) mod handle;
pub mod plan;
pub(super) mod proposer;
pub mod table;
