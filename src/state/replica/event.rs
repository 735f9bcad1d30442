//! The inputs and outputs of a replica's state machine.

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::state::replicas::{LogPoint, ReplicaEpoch, ReplicaMessage};
use faasm_wire::state::shards::{ShardChange, ShardEntry};

/// A record in a shard's log. An empty body is a no-op, with which a primary starts its epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaRecord {
    /// The epoch of the primary that created the record.
    pub epoch: ReplicaEpoch,
    /// The sequence number. These start at 1 and have no gaps.
    pub seq: u64,
    /// Opaque to the replica. At most [`MAX_BODY`](faasm_wire::state::replicas::MAX_BODY) bytes.
    pub body: Bytes,
}

/// The state of a log as the store recovered it from disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OpenedLog {
    /// The last compacted record. The log starts after it.
    pub base: LogPoint,
    /// The first sequence number of each epoch in the log, in order.
    pub epoch_starts: Vec<(ReplicaEpoch, u64)>,
    /// The last record in the log, or `base.seq` if the log is empty.
    pub last: u64,
    /// The last record that the values reflect. At least `base.seq`.
    pub applied: u64,
    /// Whether the values are incomplete, because of corruption or an unfinished import.
    pub blank: bool,
    pub doubt: ReplicaDoubt,
}

/// Whether a replica can be relied on to have every record that it has acknowledged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReplicaTrust {
    #[default]
    Trusted,
    /// It has lost the end of its log, or has not caught up since its import.
    Suspect,
    /// The operator has chosen it to serve the shard if no replica is complete.
    Accepted,
}

/// What a replica must remember across restarts about records that it may lack.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaDoubt {
    pub trust: ReplicaTrust,
    /// The nodes that have been members since this replica became incomplete.
    pub witnesses: Vec<NodeId>,
}

/// What a primary leaves to its successor in the same process when the driver restarts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviousPrimary {
    /// The epoch that it used, which other nodes may have seen.
    pub epoch: ReplicaEpoch,
    /// Its pending proposal, which may still take effect.
    pub proposal: Option<ShardChange>,
}

/// A caller-chosen id that matches a write with its result.
pub type WriteTicket = u64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteResult {
    /// The record is durable on the whole in-sync set, and its [`ReplicaEffect::Apply`] has been
    /// emitted.
    Committed { seq: u64 },
    /// The primary was deposed or its disk failed, so the write may or may not take effect. Retry
    /// it with the same `WriteId`.
    Indeterminate,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProposalOutcome {
    Done,
    Rejected,
    /// The proposal timed out or Raft had no quorum. It may still take effect.
    Unknown,
}

#[derive(Debug, Clone)]
pub enum ReplicaEvent {
    /// The shard's entry in the table, as this node has applied it. It must be delivered before the
    /// [`ReplicaEvent::Proposed`] of the change that produced it.
    Table(Option<ShardEntry>),
    /// The result of [`ReplicaEffect::ConfirmTable`]. The table as of the barrier has been delivered.
    TableConfirmed {
        /// The revision at which the barrier was requested.
        revision: u64,
    },
    Message {
        from: NodeId,
        message: ReplicaMessage,
        body: Bytes,
    },
    /// A new connection to a peer was established.
    Connected(NodeId),
    /// Delivered every [`TICK`](super::TICK).
    Tick,
    /// All log writes up to operation `op` are durable.
    Synced {
        op: u64,
    },
    /// The result of [`ReplicaEffect::Read`]: consecutive records, or none if the log does not
    /// contain `from`.
    Read {
        to: NodeId,
        round: u64,
        from: u64,
        records: Vec<ReplicaRecord>,
    },
    /// The result of [`ReplicaEffect::Propose`].
    Proposed {
        change: ShardChange,
        outcome: ProposalOutcome,
    },
    /// The result of [`ReplicaEffect::Export`].
    Exported {
        to: NodeId,
        round: u64,
        number: u64,
        /// At most [`MAX_BODY`](faasm_wire::state::replicas::MAX_BODY) bytes.
        part: Bytes,
    },
    /// A result of [`ReplicaEffect::ImportBegin`] or [`ReplicaEffect::Import`]: the store's next
    /// request to the primary's store.
    ImportRequest {
        round: u64,
        /// At most [`MAX_BODY`](faasm_wire::state::replicas::MAX_BODY) bytes.
        request: Bytes,
    },
    /// A result of [`ReplicaEffect::ImportBegin`] or [`ReplicaEffect::Import`]: the values are
    /// complete as of the base or later, the log is empty and starts after the base, the replica is
    /// [suspect](ReplicaTrust::Suspect), and all that is durable.
    ImportDone {
        round: u64,
    },
    /// The disk failed or the data is corrupt, which takes the replica out of service. The caller
    /// must drop any [log changes](ReplicaEffect::changes_log) that it has flushed but not yet
    /// performed.
    Failed(String),
    /// Follows [`ReplicaEvent::Failed`] when the replica has recovered, or is to be rebuilt.
    Reopened(OpenedLog),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaEffect {
    /// Appends to the log. The caller syncs it in a group commit with other shards, and then
    /// delivers [`ReplicaEvent::Synced`].
    Append {
        /// Increases with every append and truncation.
        op: u64,
        records: Vec<ReplicaRecord>,
    },
    /// Removes all records after `after`. Also confirmed by [`ReplicaEvent::Synced`].
    Truncate { op: u64, after: u64 },
    /// Applies the committed records up to `through`, before any later effect.
    Apply { through: u64 },
    /// Sends a message, which may be lost.
    Send { to: NodeId, message: ReplicaMessage, body: Bytes },
    /// Reads up to `bytes` bytes of the log, but at least one record, for the peer `to`. The result
    /// is [`ReplicaEvent::Read`].
    Read { to: NodeId, round: u64, from: u64, bytes: usize },
    /// Reports the result of a write.
    CompleteWrite { ticket: WriteTicket, outcome: WriteResult },
    /// Proposes a change to Raft. [`ReplicaEvent::Proposed`] must follow within a few seconds.
    Propose(ShardChange),
    /// Builds one part of a diff from the current values. The result is [`ReplicaEvent::Exported`].
    Export {
        to: NodeId,
        round: u64,
        number: u64,
        /// The request from the peer's store.
        request: Bytes,
        /// The primary may need the importer to replay its log, so this must not wait for that.
        lacks_quorum: bool,
    },
    /// Starts to rebuild the values from the primary's, as of `base` or later. The replica is blank
    /// until [`ReplicaEvent::ImportDone`], even across a restart. Any import in progress is
    /// abandoned, but the data that it fetched may be reused. In import effects and events, `round`
    /// is the import's id.
    ImportBegin {
        round: u64,
        /// The record after which the log will restart.
        base: LogPoint,
    },
    /// Imports one part of a diff.
    Import {
        round: u64,
        /// The part that the primary's store exported.
        part: Bytes,
    },
    /// Allows the store to remove the log up to `through`, as far as a checkpoint covers it. The
    /// caller reports the removal with [`on_compacted`](super::ShardReplica::on_compacted).
    Compact { through: u64 },
    /// Waits until the primary serves the shard, and for a Raft read barrier, however long that
    /// takes. Then delivers the table and [`ReplicaEvent::TableConfirmed`].
    ConfirmTable { revision: u64 },
    /// The shard is no longer assigned to this node: delete the log, the values and this replica.
    Discard,
}

impl ReplicaEffect {
    /// Whether the effect changes the log, and so relies on all earlier changes having been made.
    pub fn changes_log(&self) -> bool {
        matches!(
            self,
            Self::Append { .. }
                | Self::Truncate { .. }
                | Self::ImportBegin { .. }
                | Self::Import { .. }
        )
    }
}
