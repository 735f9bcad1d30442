//! Errors that permanently stop a member of the Raft group.

use faasm_types::id::NodeId;
use faasm_wire::MalformedMessage;
use faasm_wire::protocol::UnsupportedVersion;

use super::log::DiskError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FatalError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// A newer build wrote an entry or a snapshot.
    #[error("{0}: the cluster runs a newer version of faasm; upgrade this node")]
    UnsupportedFormat(#[from] MalformedMessage),
    #[error(transparent)]
    UnsupportedVersion(#[from] UnsupportedVersion),
    /// raft-rs rejected its configuration.
    #[error("failed to initialize Raft: {0}")]
    Raft(String),
    /// This node's log has lost entries that it had acknowledged.
    #[error(
        "the Raft log of node {node} ends at index {last}, but the node had acknowledged index \
         {confirmed}: its data directory was lost or replaced. A voter that has lost data must \
         not vote again. Restore the original directory (never an older copy), or remove the \
         node from the cluster"
    )]
    LogTruncated {
        node: NodeId,
        /// The last index of the local log.
        last: u64,
        /// The index that the leader knows this node to have acknowledged.
        confirmed: u64,
    },
    /// This node's log id differs from the one that a peer has recorded.
    #[error(
        "the Raft log of node {node} is not the one that node {by} has on record: its data \
         directory was lost or replaced. A voter that has lost data must not vote again. Restore \
         the original directory, or replace the node with a new one that has an empty \
         directory: `faasm node --join ADDR --token TOKEN --replace {node} --listen IP \
         --data-dir DIR`, where ADDR is the HTTP address of a running node and TOKEN is the \
         output of `faasm nodes token`"
    )]
    LogReplaced {
        node: NodeId,
        /// The peer that recorded the earlier log id.
        by: NodeId,
    },
    #[error(
        "node {0} was removed from the cluster; to rejoin, start it with an empty data \
         directory and `--join`"
    )]
    Removed(NodeId),
    /// The cluster rejected this node's session, for example because it knows a later incarnation.
    #[error("the cluster rejected this node: {0}")]
    Rejected(String),
}
