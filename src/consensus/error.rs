//! Errors returned by the consensus handle.

use super::raft::fatal_error::FatalError;

/// Why a proposal or a read did not complete.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The deadline passed because there was no leader or no quorum, or because a node was lagging.
    /// The outcome is indeterminate: the command may still be applied.
    #[error("{0}")]
    NoQuorum(String),
    #[error("too many changes are waiting for the Raft leader; try again later")]
    Full,
    #[error("this node is stopping")]
    Stopping,
}

#[derive(Debug, thiserror::Error)]
pub enum ConsensusStartError {
    #[error("node {0} is not listed in the cluster configuration")]
    NotConfigured(faasm_types::id::NodeId),
    /// An option or an address is invalid.
    #[error("invalid consensus configuration: {0}")]
    Options(String),
    /// The log could not be loaded, or Raft could not be initialized.
    #[error("failed to start consensus: {0}")]
    Failed(String),
}

impl From<FatalError> for ConsensusStartError {
    fn from(fatal: FatalError) -> Self {
        Self::Failed(fatal.to_string())
    }
}
