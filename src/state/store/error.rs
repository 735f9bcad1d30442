//! The errors of the store.

use faasm_wire::shards::ShardId;

use crate::values::ApplyFault;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// It is unknown what is durable, and nothing more can be written. All replicas on this node
    /// are out of service until it restarts.
    #[error("state log error: {0}")]
    Log(String),
    /// The replica is intact.
    #[error("the disk is full; free some space on the file system of the data directory")]
    Full,
    /// Corruption or an I/O error. The replica must be wiped and rebuilt from another.
    #[error("the replica of {shard} cannot be used: {reason}")]
    Replica { shard: ShardId, reason: String },
    /// The request is invalid in the current state, and had no effect.
    #[error("{0}")]
    InvalidRequest(String),
}

impl StoreError {
    pub(super) fn from_fault(shard: ShardId, fault: &ApplyFault) -> Self {
        match fault {
            ApplyFault::Full => Self::Full,
            fault => Self::Replica { shard, reason: fault.to_string() },
        }
    }
}
