//! Consensus messages, and the commands of the replicated state machine.

pub mod audit;
pub mod cut;
pub mod locks;
pub mod members;
pub mod placement;
pub mod secrets;

use faasm_cipher::{CipherKey, KeyId};
use faasm_types::id::{BlobHash, Incarnation, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::consensus::cut::CutCommand;
use crate::consensus::locks::{LockCommand, LockResponse};
use crate::consensus::members::{KeyHash, MemberCommand};
use crate::consensus::placement::PlacementCommand;
use crate::function::{FunctionEntry, FunctionPut, VersionPut, VersionRelease};
use crate::protocol::ProtocolCommand;
use crate::state::shards::ShardCommand;
use crate::users::UserCommand;

/// A command of the replicated state machine.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ConsensusCommand {
    /// Registers a function, or replaces its current version. The state machine sets
    /// `entry.version`. Nodes propose `PutVersion` instead, but existing logs have this command.
    PutFunction {
        user: String,
        name: String,
        entry: FunctionEntry,
    },
    DeleteFunction {
        user: String,
        name: String,
    },
    /// Records the hash of the native code that a member compiled from a module.
    RecordArtifact {
        wasm: BlobHash,
        /// Fingerprint of the compiling engine.
        engine: u64,
        artifact: BlobHash,
    },
    /// Opens a node's session, and ends any session of an earlier incarnation.
    OpenSession {
        node: NodeId,
        incarnation: Incarnation,
        /// The address of its HTTP API.
        http: String,
        /// The public key that it presents, which must be registered for it if any key is.
        key: Option<KeyHash>,
        /// The random id of its Raft log. A different id means that the log was lost.
        log_id: u64,
    },
    /// Ends a session. The leader proposes it when a session is not renewed, and a node when it
    /// stops.
    ExpireSession {
        /// A later session of the same incarnation is not affected.
        session: SessionId,
    },
    Member(MemberCommand),
    User(UserCommand),
    // These are boxed to preserve the layout of entries in existing logs.
    Shards(Box<ShardCommand>),
    Lock(Box<LockCommand>),
    /// Registers a function that has settings.
    PutFunctionWithSettings(Box<FunctionPut>),
    /// Adds a numbered version of a function, and retains the version that it replaces.
    PutVersion(Box<VersionPut>),
    Protocol(Box<ProtocolCommand>),
    /// A [`SecretCommand`](crate::consensus::secrets::SecretCommand), as JSON.
    Secrets(Box<str>),
    /// Deletes artifact records, except those that have been replaced.
    ForgetArtifacts(Vec<ArtifactRecord>),
    /// An [`AuditBatch`](crate::consensus::audit::AuditBatch), as JSON.
    Audit(Box<str>),
    /// Lets the registry drop a version that it has retained for actors. Requires protocol version
    /// 13.
    ReleaseVersion(Box<VersionRelease>),
    /// Requires protocol version 14.
    Placement(Box<PlacementCommand>),
    /// Requires protocol version 14.
    Cut(Box<CutCommand>),
}

/// The native code that an engine compiled from a module.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ArtifactRecord {
    pub wasm: BlobHash,
    /// The fingerprint of the engine.
    pub engine: u64,
    pub artifact: BlobHash,
}

/// The state machine's response to a [`ConsensusCommand`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CommandResponse {
    Done,
    NotFound,
    Rejected(String),
    /// The node has joined with this id.
    Joined(NodeId),
    /// The command would exceed a quota of the user, which the text names.
    OverQuota(String),
    /// The response to [`ConsensusCommand::Lock`].
    Lock(Box<LockResponse>),
    /// A version of a function was added with this number.
    Version(u64),
}

/// Identifies a session. One incarnation of a node may have several in succession.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct SessionId {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// The log index that opened it.
    pub opened: u64,
}

/// Identifies a proposal, so that it takes effect only once even if it is resent.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct RequestId {
    pub node: NodeId,
    pub incarnation: Incarnation,
    /// Counts the proposals of one incarnation, from 1.
    pub number: u64,
}

/// The content of a log entry.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct LogProposal {
    pub id: RequestId,
    pub command: ConsensusCommand,
}

/// A request to the leader to extend a session.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RenewalRequest {
    pub session: SessionId,
    /// Increases with each renewal. The response echoes it.
    pub number: u64,
    /// The log index that the node has applied.
    pub applied: u64,
}

/// A one-way message. Any message may be lost, so senders retransmit what they need.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum ConsensusMessage {
    /// A fragment of a Raft message. Its data is the body.
    Raft(RaftFragmentHeader),
    /// The sender's proposals, forwarded to the leader.
    Propose(Vec<LogProposal>),
    Renew(RenewalRequest),
    /// The leader's response to [`ConsensusMessage::Renew`].
    Renewed {
        session: SessionId,
        /// The number of the renewal that was granted.
        number: u64,
    },
    /// Presents the sender's log id, if it has not been admitted yet or has no leader.
    JoinRequest {
        log_id: u64,
        /// Whether the sender is bootstrapping the cluster. Otherwise only the leader may admit it.
        is_bootstrap: bool,
    },
    /// The response to [`ConsensusMessage::JoinRequest`], and to Raft messages from removed nodes.
    JoinResponse(JoinVerdict),
}

/// Whether a node may participate in Raft.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum JoinVerdict {
    /// The log id does not conflict with any known one.
    Accepted,
    /// The node had a different log before.
    LogLost,
    /// The node was removed from the cluster.
    Removed,
}

/// The header of one fragment of a Raft message. Fragments are consecutive on the stream.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct RaftFragmentHeader {
    /// A number that is unique to the Raft message.
    pub message: u64,
    /// The index of this fragment, from 0.
    pub index: u32,
    /// The number of fragments, at least 1.
    pub count: u32,
}

/// A request whose response is a [`ConsensusResponse`].
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConsensusRequest {
    /// Responds when this log index has been applied, or after the timeout.
    WaitApplied {
        index: u64,
        /// The timeout, in milliseconds.
        wait_ms: u64,
    },
    /// Requests a key that encrypts secrets.
    FetchKey(KeyId),
    /// Asks the node to store a new key durably.
    StoreKey(CipherKey),
}

#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConsensusResponse {
    /// The node's applied index.
    Applied(u64),
    /// The requested key, if the node has it.
    Key(Option<CipherKey>),
    /// Whether the key is now durable on the node.
    KeyStored(bool),
}

/// Maximum number of proposals in one [`ConsensusMessage::Propose`].
pub const MAX_PROPOSALS: usize = 256;
