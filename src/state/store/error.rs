//! The errors of the store.

use std::io;
use std::path::PathBuf;

use faasm_wire::MalformedMessage;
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

/// Why a replica cannot be loaded from disk.
#[derive(Debug, thiserror::Error)]
pub(super) enum ShardLoadError {
    #[error("failed to create {0}: {1}")]
    Create(PathBuf, io::Error),
    #[error("failed to open {0}: {1}")]
    Open(PathBuf, io::Error),
    #[error("{0} is corrupt: {1}")]
    Corrupt(PathBuf, CheckpointDamage),
    #[error(transparent)]
    Metadata(#[from] MalformedMessage),
    #[error("the shard has files but no log")]
    NoLog,
    #[error("the log has records but no metadata")]
    NoMetadata,
    #[error("the log is missing the records before {0}")]
    MissingRecords(u64),
    #[error("the checkpoint does not match the log's metadata")]
    CheckpointMismatch,
    #[error("the checkpoint at record {0} is outside the log's range {1:?}")]
    CheckpointOutsideLog(u64, (u64, u64)),
    #[error("the log ends at record {0}, but a checkpoint includes record {1}")]
    LogTruncated(u64, u64),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum CheckpointDamage {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Malformed(#[from] MalformedMessage),
    #[error("the file is truncated")]
    Truncated,
    #[error("the end marker is missing")]
    NoEndMarker,
    #[error("an item exceeds the size limit")]
    ItemTooLarge,
    #[error("checksum mismatch")]
    Checksum,
}
