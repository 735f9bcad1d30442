//! Shard replication: the state machine of one replica of one shard.
//!
//! The protocol is primary-backup replication with an in-sync set, as in Kafka and PacificA. Raft
//! holds only the shard table, which names each shard's epoch, primary, in-sync set and targets
//! (the nodes that should hold a replica). Records do not pass through Raft. It differs from Kafka
//! in three ways:
//! - A follower acknowledges a record only after an fsync.
//! - A new primary adopts the most up-to-date log in the in-sync set, as in Viewstamped
//!   Replication, and then matches the followers' logs against its own, as in Raft.
//! - A follower that the log cannot catch up is rebuilt from a *diff* of the values. Until that
//!   completes it is *blank*, and cannot serve.
//!
//! # Safety
//! - A record is committed when it is durable on every member of the in-sync set and on every
//!   replica that the primary has proposed to admit, and the set is no smaller than the quorum.
//!   Every node that can become primary therefore has all acknowledged writes.
//! - A new primary surveys the members' logs, adopts the most up-to-date one, appends an empty
//!   record in its own epoch, and serves only when that record is committed.
//! - Records and messages carry a [`ReplicaEpoch`], which
//!   extends the shard's epoch with the primary's incarnation and attempt. A primary that restarts
//!   within one shard epoch thus gets a higher epoch, and repeats the takeover.
//! - A follower ignores messages from an epoch older than any that it has seen or logged. It
//!   truncates records that conflict with the primary's log, and acknowledges only records that
//!   match it and are durable.
//! - A follower can hear from a new primary before its own table names it. It then ignores table
//!   entries of earlier epochs, which could promote it.
//! - An entry that removes a replica may be stale, and the replica may since have been readmitted.
//!   The replica stops responding, but deletes its data only if the entry is still current after a
//!   Raft read barrier, and its primary serves. A primary that skips a revision requires a new
//!   acknowledgement before it admits a target.
//! - A replica that has lost the end of its log, or has just been imported, is *suspect*. It follows
//!   a primary, but does not complete a takeover; see `doubt`.
//! - A primary that has proposed a handover serves nothing until it knows the outcome.
//! - Raft must reject its leader's `Promote` while the primary has a live session. Otherwise two
//!   nodes could serve at once.
//!
//! # Driving a replica
//! The state machine is pure: it takes a [`ReplicaEvent`] and the time, and returns
//! [`ReplicaEffect`]s. The caller provides the store, the network, the shard table and the clients.
//! - Call [`ShardReplica::new`] with the recovered log ([`OpenedLog`]). Deliver
//!   [`ReplicaEvent::Table`] immediately and whenever the shard's entry changes, and
//!   [`ReplicaEvent::Tick`] every [`TICK`]. A process must read its first table after a Raft read
//!   barrier that it requested itself: an older table could lack members that this node admitted as
//!   primary before it restarted.
//! - Call [`ShardReplica::handle`] and [`ShardReplica::write`] any number of times before
//!   [`ShardReplica::flush`] returns the effects, so that they share messages and an fsync. Perform
//!   the effects in order. Asynchronous effects report their results as events.
//! - After a flush, store the result of [`ShardReplica::take_new_doubt`].
//! - A primary accepts operations while [`ShardReplica::serving_epoch`] returns an epoch. Before it
//!   responds, even to a read, the caller must check that the epoch is unchanged *and* that the
//!   node's session is live.
//! - The body of a write may refer to [`ShardReplica::next_seq`], which becomes the record's
//!   sequence number. A [`ReplicaEffect::CompleteWrite`] that reports `Committed` follows the
//!   [`ReplicaEffect::Apply`] of its record.
//! - Messages between two nodes should arrive in order, and may be lost with their connection.
//!   Duplicated, delayed and reordered messages are harmless.

mod common;
mod diff_transfer;
mod doubt;
mod event;
mod follower;
mod handover;
mod import;
mod log;
mod primary;
mod progress;
mod proposals;
mod sending;
mod takeover;
#[cfg(test)]
mod tests;
mod window;

use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::MalformedMessage;
use faasm_wire::state::replicas::{MAX_BODY, ReplicaEpoch};
use faasm_wire::state::shards::{ShardEntry, ShardId};

use common::ReplicaCore;
pub use doubt::SEQUENCE_GAP;
pub use event::{
    OpenedLog, PreviousPrimary, ProposalOutcome, ReplicaDoubt, ReplicaEffect, ReplicaEvent,
    ReplicaRecord, ReplicaTrust, WriteResult, WriteTicket,
};
use follower::ReplicaFollower;
use primary::ReplicaPrimary;

/// The interval between [`ReplicaEvent::Tick`]s.
pub const TICK: Duration = Duration::from_millis(100);
/// Backpressure: above this many uncommitted bytes, writes fail with [`WriteError::Full`].
pub const MAX_UNCOMMITTED_BYTES: usize = 16 << 20;
/// The same limit for the number of uncommitted records.
pub const MAX_UNCOMMITTED_RECORDS: usize = 1 << 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaRole {
    /// This node is neither a target nor a member of the in-sync set.
    #[cfg(test)]
    None,
    #[cfg(test)]
    Follower,
    /// The primary, while it takes over or steps down.
    Activating,
    /// The primary, serving requests.
    Serving,
    /// The primary, paused for a handover.
    HandingOver,
}

/// Why a write was rejected. It had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    #[error("this node does not serve the shard")]
    NotServing,
    /// Retry when some of the pending writes have completed.
    #[error(
        "the shard has reached its limit of {MAX_UNCOMMITTED_BYTES} uncommitted bytes or \
         {MAX_UNCOMMITTED_RECORDS} uncommitted records; retry later"
    )]
    Full,
    /// The record does not fit in one message.
    #[error("a record of {0} bytes exceeds the limit of {MAX_BODY} bytes")]
    TooLarge(usize),
}

/// The state that is specific to the replica's role.
enum ReplicaRoleState {
    None,
    Follower(ReplicaFollower),
    Primary(Box<ReplicaPrimary>),
}

/// One node's replica of one shard.
pub struct ShardReplica {
    core: ReplicaCore,
    state: ReplicaRoleState,
}

impl ShardReplica {
    /// Creates a replica from the recovered log. It is inactive until it receives a table.
    pub fn new(me: NodeId, incarnation: Incarnation, shard: ShardId, opened: &OpenedLog) -> Self {
        let core = ReplicaCore::new(me, incarnation, shard, opened);
        Self { core, state: ReplicaRoleState::None }
    }

    /// Call this before delivering the first table, if this process has been the shard's primary
    /// before.
    pub fn set_previous_primary(&mut self, previous: PreviousPrimary) {
        self.core.previous_primary = Some(previous);
    }

    #[cfg(test)]
    pub fn role(&self) -> ReplicaRole {
        match &self.state {
            ReplicaRoleState::None => ReplicaRole::None,
            ReplicaRoleState::Follower(_) => ReplicaRole::Follower,
            ReplicaRoleState::Primary(primary) => primary.role(),
        }
    }

    /// The shard epoch in which this replica may serve requests, provided that the node's session
    /// is live.
    pub fn serving_epoch(&self) -> Option<u64> {
        match &self.state {
            ReplicaRoleState::Primary(primary) if primary.role() == ReplicaRole::Serving => {
                Some(primary.epoch().shard_epoch())
            }
            _ => None,
        }
    }

    /// This replica's epoch if it is the primary, whether or not it is serving.
    pub fn primary_epoch(&self) -> Option<ReplicaEpoch> {
        match &self.state {
            ReplicaRoleState::Primary(primary) => Some(primary.epoch()),
            _ => None,
        }
    }

    /// The sequence number of the next record.
    pub fn next_seq(&self) -> u64 {
        self.core.log.last().seq + 1
    }

    /// The failure that took this replica out of service, if any.
    pub fn failure(&self) -> Option<&str> {
        self.core.failure.as_deref()
    }

    /// Whether this is a failed primary that no other replica can replace, because there is none or
    /// promotion has already been tried.
    pub fn is_stuck(&self) -> bool {
        let ReplicaRoleState::Primary(primary) = &self.state else { return false };
        let members = self.core.table.as_ref().map_or(0, |table| table.in_sync.len());
        let tried = self.core.successor_proposals > 0 && !primary.is_proposing();
        self.core.failure.is_some() && (members <= 1 || tried)
    }

    /// Whether this is an incomplete primary that has found no complete replica to hand over to.
    pub fn lacks_complete_replica(&self, now: Instant) -> bool {
        let ReplicaRoleState::Primary(primary) = &self.state else { return false };
        self.core.is_incomplete() && primary.has_found_no_successor(&self.core, now)
    }

    /// Whether the replica has been shown to hold all committed records, and is in service.
    pub fn is_known_complete(&self) -> bool {
        self.core.known_complete && !self.core.is_incomplete() && self.core.failure.is_none()
    }

    /// Whether its values are incomplete.
    pub fn is_blank(&self) -> bool {
        self.core.blank
    }

    /// Whether the primary has used up its epochs, so that it serves only after a restart of the
    /// node or a change of the primary.
    pub fn has_exhausted_attempts(&self) -> bool {
        let is_waiting = self.primary_epoch().is_some() && self.serving_epoch().is_none();
        is_waiting && self.core.attempt == u8::MAX
    }

    pub fn trust(&self) -> ReplicaTrust {
        self.core.doubt.trust
    }

    /// Whether it has committed records that its primary lacks, and that a rebuild would lose.
    pub fn has_diverged(&self) -> bool {
        self.core.has_diverged
    }

    /// Whether a quorum of other replicas has committed records beyond the end of this log.
    pub fn is_superseded(&self) -> bool {
        self.core.committed_elsewhere > self.core.log.last().seq && !self.core.has_diverged
    }

    /// Returns what the store must remember for the next start, if that has changed.
    pub fn take_new_doubt(&mut self) -> Option<ReplicaDoubt> {
        std::mem::take(&mut self.core.has_new_doubt).then(|| self.core.doubt.clone())
    }

    /// Appends a record and returns its sequence number. A later [`ReplicaEffect::CompleteWrite`]
    /// reports the result under `ticket`.
    pub fn write(&mut self, ticket: WriteTicket, body: Bytes) -> Result<u64, WriteError> {
        match &mut self.state {
            ReplicaRoleState::Primary(primary) => primary.write(&mut self.core, ticket, body),
            _ => Err(WriteError::NotServing),
        }
    }

    /// Reports that the store has removed the log up to and including record `through`.
    pub fn on_compacted(&mut self, through: u64) {
        self.core.log.mark_compacted(through.min(self.core.applied));
    }

    /// Processes an event. Fails if a peer's message violates the protocol.
    pub fn handle(&mut self, now: Instant, event: ReplicaEvent) -> Result<(), MalformedMessage> {
        match event {
            ReplicaEvent::Table(table) => self.on_table_changed(now, table),
            ReplicaEvent::TableConfirmed { revision } => {
                if self.core.table.as_ref().is_some_and(|table| table.revision == revision) {
                    self.core.effects.push(ReplicaEffect::Discard);
                }
            }
            ReplicaEvent::Message { from, message, body } => match &mut self.state {
                ReplicaRoleState::None => {}
                ReplicaRoleState::Follower(follower) => {
                    follower.handle_message(&mut self.core, from, message, body)?;
                }
                ReplicaRoleState::Primary(primary) => {
                    primary.handle_message(&mut self.core, now, from, message, body)?
                }
            },
            ReplicaEvent::Connected(node) => match &mut self.state {
                ReplicaRoleState::None => {}
                ReplicaRoleState::Follower(follower) => {
                    follower.on_connected(&mut self.core, now, node)
                }
                ReplicaRoleState::Primary(primary) => primary.on_connected(&self.core, now, node),
            },
            ReplicaEvent::Tick => match &mut self.state {
                ReplicaRoleState::None => {}
                ReplicaRoleState::Follower(follower) => follower.tick(&mut self.core, now),
                ReplicaRoleState::Primary(primary) => primary.tick(&mut self.core, now),
            },
            ReplicaEvent::Synced { op } => self.core.log.mark_synced(op),
            ReplicaEvent::Read { to, round, from, records } => match &mut self.state {
                ReplicaRoleState::None => {}
                ReplicaRoleState::Follower(follower) => {
                    follower.on_log_read(&mut self.core, to, from, &records)
                }
                ReplicaRoleState::Primary(primary) => {
                    primary.on_log_read(&mut self.core, now, (to, round, from), &records)
                }
            },
            ReplicaEvent::Proposed { change, outcome } => {
                if outcome == ProposalOutcome::Rejected {
                    self.core.on_step_rejected(&change.step);
                }
                if let ReplicaRoleState::Primary(primary) = &mut self.state {
                    primary.on_proposal_outcome(&self.core, now, &change, outcome);
                }
            }
            ReplicaEvent::Exported { to, round, number, part } => {
                if let ReplicaRoleState::Primary(primary) = &mut self.state {
                    primary.on_exported(&mut self.core, now, (to, round, number), part);
                }
            }
            ReplicaEvent::ImportRequest { round, request } => {
                if let ReplicaRoleState::Follower(follower) = &mut self.state {
                    follower.on_import_request(&mut self.core, round, request);
                }
            }
            ReplicaEvent::ImportDone { round } => {
                if let ReplicaRoleState::Follower(follower) = &mut self.state {
                    follower.on_import_done(&mut self.core, round);
                }
            }
            ReplicaEvent::Failed(reason) => self.on_failed(reason),
            ReplicaEvent::Reopened(opened) => self.on_reopened(now, &opened),
        }
        Ok(())
    }

    /// Returns the effects to perform, in order.
    pub fn flush(&mut self, now: Instant) -> Vec<ReplicaEffect> {
        match &mut self.state {
            ReplicaRoleState::None => {}
            ReplicaRoleState::Follower(follower) => follower.flush(&mut self.core),
            ReplicaRoleState::Primary(primary) => primary.flush(&mut self.core, now),
        }
        assert!(self.core.applied <= self.core.commit, "applied an uncommitted record");
        assert!(
            self.core.failure.is_none() || self.serving_epoch().is_none(),
            "a failed replica is serving"
        );
        std::mem::take(&mut self.core.effects)
    }

    fn on_table_changed(&mut self, now: Instant, table: Option<ShardEntry>) {
        let is_newer = match (&self.core.table, &table) {
            (Some(old), Some(new)) => {
                new.revision > old.revision && new.epoch >= self.core.max_epoch.shard_epoch()
            }
            (None, Some(_)) => true,
            (_, None) => false,
        };
        if !is_newer {
            return;
        }
        // A removal that has not been flushed no longer applies.
        self.core.effects.retain(|effect| *effect != ReplicaEffect::Discard);
        let previous_revision = self.core.table.as_ref().map_or(0, |table| table.revision);
        if let Some(first) = table.as_ref().filter(|_| self.core.table.is_none()) {
            self.core.record_witnesses(first);
        }
        self.core.table = table;
        let Some(table) = &self.core.table else { return };
        let (me, shard_epoch, revision) = (self.core.me, table.epoch, table.revision);
        let is_primary = table.owner == me;
        let is_assigned = table.in_sync.contains(&me) || table.targets.contains(&me);
        if let ReplicaRoleState::Primary(primary) = &mut self.state {
            if is_primary && primary.epoch().shard_epoch() == shard_epoch {
                primary.on_table_changed(&mut self.core, now, previous_revision);
                return;
            }
            primary.abandon_pending_writes(&mut self.core);
        }
        if is_primary {
            // Attempts only need to be unique within one shard epoch.
            self.core.attempt = 0;
            let previous = self.core.previous_primary.take();
            let previous = previous.filter(|previous| previous.epoch.shard_epoch() == shard_epoch);
            let primary = match previous {
                Some(previous) => ReplicaPrimary::resume(previous, &mut self.core, now),
                None => ReplicaPrimary::new(&mut self.core, now),
            };
            self.state = ReplicaRoleState::Primary(Box::new(primary));
        } else if is_assigned {
            match &mut self.state {
                ReplicaRoleState::Follower(follower) => follower.on_table_changed(&self.core, now),
                _ => {
                    let mut follower = ReplicaFollower::new(now);
                    // Announce this replica, in case it missed the new primary's probe.
                    follower.tick(&mut self.core, now);
                    self.state = ReplicaRoleState::Follower(follower);
                }
            }
        } else {
            self.state = ReplicaRoleState::None;
            self.core.effects.push(ReplicaEffect::ConfirmTable { revision });
        }
    }

    fn on_failed(&mut self, reason: String) {
        self.core.failure = Some(reason);
        self.core.effects.retain(|effect| !effect.changes_log());
        if let ReplicaRoleState::Primary(primary) = &mut self.state {
            primary.step_down(&mut self.core);
        }
    }

    fn on_reopened(&mut self, now: Instant, opened: &OpenedLog) {
        self.core.reopen(opened);
        match &mut self.state {
            ReplicaRoleState::None => {}
            ReplicaRoleState::Follower(follower) => *follower = ReplicaFollower::new(now),
            ReplicaRoleState::Primary(primary) => primary.on_reopened(now),
        }
    }
}
