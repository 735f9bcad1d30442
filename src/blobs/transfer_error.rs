//! Errors of blob transfers between nodes.

use std::io;

use faasm_net::RequestError;
use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;

use super::BlobError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// The request could not be sent. The message names the node.
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("stream error: {0}")]
    Stream(String),
    #[error("timed out while {0}")]
    TimedOut(&'static str),
    #[error("blob not found")]
    NotFound,
    #[error("rejected: {0}")]
    Rejected(String),
    #[error("disk full: {0}")]
    Full(String),
    #[error("announced {0} bytes, which exceeds the maximum blob size")]
    TooLarge(u64),
    #[error("the stream ended at byte {received} of {len}")]
    Truncated { received: u64, len: u64 },
    #[error("the received data does not match the blob's hash")]
    HashMismatch,
    #[error(transparent)]
    Malformed(#[from] MalformedMessage),
    #[error("the node is leaving the cluster")]
    Leaving,
    /// The failure is on this node, not on the peer.
    #[error(transparent)]
    Local(#[from] BlobError),
}

impl TransferError {
    /// Formats the error with the id of the peer.
    pub fn describe(&self, node: NodeId) -> String {
        match self {
            Self::Request(error) => error.to_string(),
            error => format!("{node}: {error}"),
        }
    }
}

impl From<io::Error> for TransferError {
    fn from(error: io::Error) -> Self {
        Self::Stream(error.to_string())
    }
}
