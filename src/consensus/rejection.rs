//! Why the state machine rejects a command or a Raft snapshot. The message of a rejected command
//! is replicated state, because the response is kept for duplicate proposals.

use std::error::Error;

use faasm_types::id::{FunctionKey, IdError, Name, NodeId};
use faasm_util::plural::counted;
use faasm_wire::InvalidSettings;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::state::shards::{SHARDS, ShardId};

pub fn rejected(error: impl Error) -> CommandResponse {
    CommandResponse::Rejected(error.to_string())
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the voters would have no live majority: {} of {voters} down ({}); start or remove those \
     nodes first",
    .down.len(),
    .down.join(", ")
)]
pub struct NoLiveMajority {
    pub down: Vec<String>,
    pub voters: usize,
}

/// Why a member cannot be removed now.
#[derive(Debug, thiserror::Error)]
pub enum NotRemovable {
    #[error("cannot remove node {0} now: {1}")]
    Quorum(NodeId, NoLiveMajority),
    #[error(
        "node {node} has the only in-sync replica of {}; drain it and wait until the data has \
         been copied to other nodes",
        counted(*.count, "state shard")
    )]
    OnlyReplica { node: NodeId, count: usize },
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShardChangeError {
    #[error("a command can change at most {SHARDS} shards")]
    TooManyChanges,
    #[error("{0} does not exist")]
    NoSuchShard(ShardId),
    #[error("{0} has revision {1}, not {2}")]
    Revision(ShardId, u64, u64),
    #[error("{0} has not been created yet")]
    NotCreated(ShardId),
    #[error("{0} has already been created")]
    AlreadyCreated(ShardId),
    #[error("{0}: {1}")]
    Step(ShardId, Box<Self>),
    #[error("node {0} is already the primary")]
    AlreadyPrimary(NodeId),
    #[error("the session of the primary, node {0}, is live")]
    PrimaryIsLive(NodeId),
    #[error("node {0} is not in sync")]
    NotInSync(NodeId),
    #[error("node {0} has no live session")]
    NoSession(NodeId),
    #[error("only the primary, node {0}, can admit replicas")]
    OnlyPrimaryAdmits(NodeId),
    #[error("node {0} is not a target")]
    NotTarget(NodeId),
    #[error("node {0} is already in sync")]
    AlreadyInSync(NodeId),
    #[error("node {0} is the primary")]
    IsPrimary(NodeId),
    #[error("node {0} is a live target, so only the primary can drop it")]
    LiveTarget(NodeId),
    #[error("dropping node {0} would break the quorum of {1}")]
    BreaksQuorum(NodeId, usize),
    #[error("a shard must have 1 to {0} replicas")]
    ReplicaCount(usize),
    #[error("node {0} is not a member")]
    NotMember(NodeId),
    #[error("node {0} is listed twice")]
    Duplicate(NodeId),
}

#[derive(Debug, thiserror::Error)]
pub enum FunctionQuotaError {
    #[error("quota exceeded: user {user} can register at most {}", counted(*.max, "function"))]
    Count { user: Name, max: u32 },
    #[error(
        "quota exceeded: the functions of user {user} would total {bytes} bytes, but the limit \
         is {max}"
    )]
    Bytes { user: Name, bytes: u64, max: u64 },
}

/// Invalid contents of a command or of a Raft snapshot.
#[derive(Debug, thiserror::Error)]
pub enum InvalidMetadata {
    #[error(transparent)]
    Name(#[from] IdError),
    #[error(transparent)]
    Settings(#[from] InvalidSettings),
    #[error("invalid {0}: {1}")]
    Section(&'static str, serde_json::Error),
    #[error("invalid function version at column {column}")]
    Version { column: usize },
    #[error("the versions of {0} are out of order")]
    VersionOrder(FunctionKey),
    #[error("{0} has versions but is not registered")]
    Unregistered(FunctionKey),
    #[error("unknown section `{0}`; a newer build wrote this snapshot")]
    UnknownSection(String),
}

impl InvalidMetadata {
    /// Omits serde's message, which could quote a secret.
    pub fn version(error: serde_json::Error) -> Self {
        Self::Version { column: error.column() }
    }
}
