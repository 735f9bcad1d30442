//! The errors of the store, and the one place that decides which of them are evidence of damage.
//!
//! Only a failed checksum, missing data, or a medium error on a read is such evidence. A lack of
//! descriptors, permissions or space, and any unknown error, says nothing about the data, and
//! usually affects all nodes at once.

use std::io::{self, ErrorKind};
use std::path::PathBuf;

use faasm_util::rlimits::describe_write_error;
use faasm_wire::MalformedMessage;
use faasm_wire::state::repair::StoredItem;
use faasm_wire::state::shards::ShardId;

use super::disk::{DiskPath, is_medium_error};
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
    /// The replica is intact, and the operation can be retried.
    #[error("{0}")]
    Io(String),
    /// The replica is damaged, and must be rebuilt from another.
    #[error("the replica of {shard} cannot be used: {reason}")]
    Replica { shard: ShardId, reason: String },
    /// This page of an item is damaged. The rest of the replica can be used.
    #[error("{item} is damaged")]
    Corrupt { item: StoredItem, page: u64 },
    /// The request is invalid in the current state, and had no effect.
    #[error("{0}")]
    InvalidRequest(String),
}

impl StoreError {
    pub(super) fn from_fault(shard: ShardId, fault: &ApplyFault) -> Self {
        match fault {
            ApplyFault::Full => Self::Full,
            ApplyFault::Io(reason) => Self::Io(format!("cannot access {shard}: {reason}")),
            ApplyFault::Damaged(reason) => Self::Replica { shard, reason: reason.clone() },
        }
    }

    /// Classifies an error that concerns no single replica.
    pub(super) fn from_io(context: &str, error: &io::Error) -> Self {
        if is_full(error) { Self::Full } else { Self::Io(with_context(context, error)) }
    }
}

fn with_context(context: &str, error: &io::Error) -> String {
    format!("{context}: {}", describe_write_error(error))
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Classifies the error of anything but a read, and prefixes its message with `context`.
pub(super) fn io_fault(context: &str, error: &io::Error) -> ApplyFault {
    if is_full(error) { ApplyFault::Full } else { ApplyFault::Io(with_context(context, error)) }
}

/// Classifies the error of a read, and prefixes its message with `context`.
pub(super) fn read_fault(context: &str, error: &io::Error) -> ApplyFault {
    if is_medium_error(error) {
        ApplyFault::Damaged(format!("{context}: {error}"))
    } else {
        io_fault(context, error)
    }
}

/// Why a replica cannot be loaded from disk.
#[derive(Debug, thiserror::Error)]
pub(super) enum ShardLoadError {
    #[error("failed to access {0}: {1}")]
    Access(PathBuf, io::Error),
    #[error("{0} is missing")]
    Missing(PathBuf),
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
    Io(io::Error),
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

impl From<io::Error> for CheckpointDamage {
    fn from(error: io::Error) -> Self {
        if error.kind() == ErrorKind::UnexpectedEof { Self::Truncated } else { Self::Io(error) }
    }
}

impl ShardLoadError {
    /// Prefers the error of a file's first copy if the second is missing, as it is in older formats.
    pub fn or_if_missing(self, first: Self) -> Self {
        if matches!(self, Self::Missing(_)) { first } else { self }
    }

    /// Classifies an error in opening or reading a file that the replica needs.
    pub fn reading(path: &DiskPath, damage: impl Into<CheckpointDamage>) -> Self {
        let path = path.as_path().to_owned();
        match damage.into() {
            CheckpointDamage::Io(error) if error.kind() == ErrorKind::NotFound => {
                Self::Missing(path)
            }
            CheckpointDamage::Io(error) if !is_medium_error(&error) => Self::Access(path, error),
            damage => Self::Corrupt(path, damage),
        }
    }
}

/// Why a replica is out of service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ReplicaFault {
    /// It must be rebuilt. Its files stay unchanged until a rebuild begins.
    Damaged(String),
    /// Like `Damaged`, but it recovers if this file or directory is put back before that.
    Missing(PathBuf),
    /// Like `Damaged`, but it recovers if other replicas supply this record and any later ones that
    /// its log has lost.
    LostRecord(u64),
    /// They have supplied some, so it must be loaded again.
    RecordsRestored,
    /// It is intact, but could not be loaded.
    Inaccessible(String),
}

impl ReplicaFault {
    /// Describes the damage, if there is any.
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Damaged(reason) => Some(reason.clone()),
            Self::Missing(path) => Some(format!("{} is missing", path.display())),
            Self::LostRecord(seq) => Some(format!("its log has lost record {seq}")),
            Self::RecordsRestored => Some("its log is being repaired".to_owned()),
            Self::Inaccessible(_) => None,
        }
    }

    pub fn to_error(&self, shard: ShardId) -> StoreError {
        match self {
            Self::Inaccessible(reason) => {
                StoreError::from_fault(shard, &ApplyFault::Io(reason.clone()))
            }
            Self::Damaged(_) | Self::Missing(_) | Self::LostRecord(_) | Self::RecordsRestored => {
                StoreError::Replica { shard, reason: self.damage().unwrap_or_default() }
            }
        }
    }
}

impl From<ShardLoadError> for ReplicaFault {
    fn from(error: ShardLoadError) -> Self {
        match error {
            ShardLoadError::Access(..) => Self::Inaccessible(error.to_string()),
            ShardLoadError::Missing(path) => Self::Missing(path),
            ShardLoadError::Corrupt(..)
            | ShardLoadError::Metadata(_)
            | ShardLoadError::NoLog
            | ShardLoadError::NoMetadata
            | ShardLoadError::MissingRecords(_)
            | ShardLoadError::CheckpointMismatch
            | ShardLoadError::CheckpointOutsideLog(..)
            | ShardLoadError::LogTruncated(..) => Self::Damaged(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_a_medium_error_on_a_read_is_damage() {
        let is_damage = |fault| matches!(fault, ApplyFault::Damaged(_));
        let harmless =
            [Errno::MFILE, Errno::NFILE, Errno::ACCESS, Errno::ROFS, Errno::FBIG, Errno::NOMEM];
        for errno in harmless {
            assert!(!is_damage(read_fault("read", &errno.into())), "{errno}");
            let load = ShardLoadError::reading(&DiskPath::os(""), io::Error::from(errno));
            assert_eq!(ReplicaFault::from(load).damage(), None, "{errno}");
        }
        assert!(is_damage(read_fault("read", &Errno::IO.into())));
        assert!(!is_damage(io_fault("write", &Errno::IO.into())));
    }
}
