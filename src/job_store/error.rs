//! The errors of the job store.

use faasm_state::global::StateError;
use faasm_types::errno::{CallError, Errno};
use faasm_wire::jobs::checkpoints::CheckpointError;
use faasm_wire::state::OpRejection;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JobStoreError {
    #[error("another attempt or job has taken over the checkpoints of this call")]
    Superseded,
    /// A write may have been applied.
    #[error("the storage of checkpoints is unavailable: {0}")]
    Unavailable(String),
    #[error("{0}")]
    Quota(String),
    #[error("the cluster's disks are full")]
    DiskFull,
    #[error("the job's checkpoint is corrupt ({0}); submit the job again")]
    Corrupt(&'static str),
    #[error("the job's checkpoint has expired or was discarded; submit the job again")]
    Discarded,
}

impl From<StateError> for JobStoreError {
    fn from(error: StateError) -> Self {
        match error {
            StateError::Rejected(OpRejection::TooBig(reason)) => Self::Quota(reason),
            StateError::Rejected(OpRejection::NoSpace) => Self::DiskFull,
            StateError::Rejected(OpRejection::Damaged { is_final: true, .. }) => {
                Self::Corrupt("no node has an intact copy of a part of it")
            }
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<JobStoreError> for CallError {
    fn from(error: JobStoreError) -> Self {
        let code = match error {
            JobStoreError::Superseded => Errno::Exist,
            // A job that restarts waits for space, rather than losing its checkpoint.
            JobStoreError::Unavailable(_) | JobStoreError::DiskFull => Errno::Unavailable,
            JobStoreError::Quota(_) => Errno::Quota,
            JobStoreError::Corrupt(_) => Errno::Io,
            JobStoreError::Discarded => Errno::NoEnt,
        };
        Self::new(code, error.to_string())
    }
}

impl From<JobStoreError> for CheckpointError {
    fn from(error: JobStoreError) -> Self {
        Self(error.to_string())
    }
}
