//! The errors that the components return to an operation, and their codes.

use faasm_blobs::BlobError;
use faasm_consensus::ProposeError;
use faasm_consensus::protocol::VersionNotAdopted;
use faasm_consensus::secrets::SecretError;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{IdError, NodeId};

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ComponentError {
    #[error("{}", .0.detail)]
    Call(#[from] CallError),
    #[error(transparent)]
    Id(#[from] IdError),
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// Raft's state machine rejected a command.
    #[error("{0}")]
    Rejected(String),
    #[error("{0}")]
    OverQuota(String),
    #[error("{0} was committed, but not every node has applied it yet: {1}")]
    NotPropagated(String, ProposeError),
    #[error("node {0} lost its session during the upload; upload the function again: {1}")]
    PinsLost(NodeId, BlobError),
}

impl ComponentError {
    /// The error for a bug, such as a task that panicked.
    pub fn internal(cause: impl std::fmt::Display) -> Self {
        CallError::new(Errno::Failed, cause.to_string()).into()
    }

    pub fn code(&self) -> Errno {
        match self {
            Self::Call(error) => error.code,
            Self::Id(_) | Self::Rejected(_) => Errno::Inval,
            Self::Blob(error) => match error {
                BlobError::NotFound(..) => Errno::NoEnt,
                BlobError::TooFewReplicas { .. } => Errno::Unavailable,
                BlobError::TooLarge(_) => Errno::TooBig,
                BlobError::Full(_) => Errno::Full,
                BlobError::Unavailable(_) | BlobError::UnderReplicated { .. } => Errno::Unavailable,
                BlobError::Bucket(_) | BlobError::CorruptObject(_) | BlobError::Io(_) => Errno::Io,
                BlobError::TimedOut(_) => Errno::TimedOut,
            },
            Self::Secret(error) => CallError::from(error.clone()).code,
            Self::Propose(ProposeError::Full) => Errno::Full,
            Self::OverQuota(_) => Errno::Quota,
            Self::Propose(ProposeError::NoQuorum(_) | ProposeError::Stopping)
            | Self::NotPropagated(..)
            | Self::PinsLost(..) => Errno::Unavailable,
        }
    }
}

impl From<VersionNotAdopted> for ComponentError {
    fn from(error: VersionNotAdopted) -> Self {
        ProposeError::NoQuorum(error.to_string()).into()
    }
}
