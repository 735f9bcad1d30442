//! The cluster metadata, replicated with Raft: members, users, sessions, functions, the hashes of
//! compiled modules, shard assignments and global locks.
//!
//! ```text
//! Consensus (handle) ─▶ RaftDriverInbox ─▶ RaftDriver (thread) ─▶ ConsensusCore
//!      ▲                                         │
//!      └─────────── LocalReplica ◀───────────────┘
//! ```
//! Reads are served from the `LocalReplica` without involving the driver, so they may be stale
//! unless they follow a read barrier. The `ConsensusCore` contains a `RaftNode` (raft-rs, its log
//! and the `StateMachine`), this node's `PendingProposals`, `PendingReads` and `SessionLease`, and
//! leader-only state such as `LeaderSessions`. The core and its components perform no I/O. `actor`
//! supervises the driver thread.
//!
//! | directory | responsibility |
//! |---|---|
//! | [`raft`] | log replication, storage, proposals and linearizable reads |
//! | [`membership`] | members, voters and users |
//! | [`protocol`] | the cluster version, for rolling upgrades |
//! | [`secrets`] | users' secrets, and the key that encrypts them |
//! | [`audit`] | the audit log |
//! | [`sessions`] | node liveness |
//! | [`shards`] | the primary and the replicas of each state shard |
//! | [`placement`] | zones, nearly full disks and the number of replicas |
//! | [`cut`] | the instant at which a backup has all actors |
//! | [`locks`] | global locks and deadlock detection |
//!
//! To replicate a new kind of state, add a command in `src/wire`, a table with an `apply` method
//! that `machine` calls, and a field in `snapshot`.

mod actor;
mod artifacts;
mod audit;
mod core;
pub mod cut;
mod domains;
mod driver;
pub mod durability_marker;
mod entry;
mod error;
#[doc(hidden)]
pub mod fuzzing;
mod handle;
mod history;
mod inbox;
pub mod locks;
mod machine;
pub mod membership;
pub mod metrics;
mod pinned_versions;
pub mod placement;
pub mod protocol;
mod published;
mod raft;
pub mod recovery;
mod rejection;
pub mod secrets;
mod service;
mod sessions;
mod setup;
pub mod shards;
mod shared;
mod snapshot;
mod versions;

#[cfg(test)]
mod lock_nodes_tests;
#[cfg(test)]
mod membership_tests;
#[cfg(test)]
mod shard_nodes_tests;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod testnet;
#[cfg(test)]
mod three_nodes_tests;

use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::members::KeyHash;

pub use self::raft::engine_files::unless_panicking;
pub use self::raft::engine_header::UnalignedLogReader;
pub use self::raft::engine_panic::{ENGINE_PANICKED, catch_open_panic};
pub use error::{ConsensusStartError, ProposeError};
pub use handle::Consensus;
pub use history::is_pinned_by_actors;
pub use locks::request::{LockError, LockGrant, LockListener};
pub use machine::check_function_quota;
pub use rejection::FunctionQuotaError;
pub use setup::{ConsensusSetup, FirstStart};

/// The log index at which a command was applied, and the state machine's response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedCommand {
    pub index: u64,
    pub response: CommandResponse,
}

/// A cluster member, as seen by this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberView {
    pub node: NodeId,
    pub voter: bool,
    /// Whether this node believes that the member is the leader.
    pub leader: bool,
    /// Whether the member has (nearly) all committed entries. `None` unless this node is the
    /// leader.
    pub caught_up: Option<bool>,
    pub quic: String,
    /// The HTTP address that the member announced.
    pub http: String,
    /// The public keys that the member may present. Empty until the cluster has recorded one.
    pub keys: Vec<KeyHash>,
    /// Whether the member is in drain mode, in which new calls run on other nodes.
    pub draining: bool,
    /// Whether it is a worker node, which holds no replica and no vote.
    pub worker: bool,
    /// The incarnation that holds the member's live session, if any.
    pub session: Option<Incarnation>,
}

impl MemberView {
    /// Whether it is to hold replicas.
    pub fn stores_data(&self) -> bool {
        !self.draining && !self.worker
    }
}

/// The Raft state of this node, for status output and metrics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// The leader, as far as this node knows.
    pub leader: Option<NodeId>,
    pub term: u64,
    pub commit: u64,
    pub applied: u64,
    /// The random id of this node's log.
    pub log_id: u64,
    /// The first index that has not been compacted.
    pub first_index: u64,
    /// The voters as of the applied index. In a joint configuration, the incoming voters.
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// Whether the group is in a joint configuration.
    pub is_joint: bool,
    /// The members that have (nearly) all committed entries. `None` unless this node is the leader.
    pub caught_up: Option<Vec<NodeId>>,
    /// On the leader, the reason why a required voter change is blocked.
    pub blocked_reason: Option<String>,
}
