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
//! - Records and messages carry a [`ReplicaTerm`](crate::wire::replicas::ReplicaTerm), which
//!   extends the shard's epoch with the primary's incarnation and attempt. A primary that restarts
//!   within one shard epoch thus gets a higher epoch, and repeats the takeover.
//! - A follower ignores messages from an epoch older than any that it has seen or logged. It
//!   truncates records that conflict with the primary's log, and acknowledges only records that
//!   match it and are durable.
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
//! - A primary accepts operations while [`ShardReplica::serving_epoch`] returns an epoch. Before it
//!   responds, even to a read, the caller must check that the epoch is unchanged *and* that the
//!   node's session is live.
//! - The body of a write may refer to [`ShardReplica::next_seq`], which becomes the record's
//!   sequence number. A [`ReplicaEffect::CompleteWrite`] that reports `Committed` follows the
//!   [`ReplicaEffect::Apply`] of its record.
//! - Messages between two nodes should arrive in order, and may be lost with their connection.
//!   Duplicated, delayed and reordered messages are harmless.

mod base;
mod event;
mod follower;
mod handover;
mod import;
mod log;
mod owner;
mod progress;
mod proposals;
mod sending;
mod takeover;
#[cfg(test)]
mod tests;
mod window;

use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::id::{Incarnation, NodeId};
use crate::wire::MalformedMessage;
use crate::wire::replicas::{MAX_BODY, ReplicaTerm};
use crate::wire::shards::{ShardEntry, ShardId};

pub use event::{
    OpenedLog, PastReign, ProposalOutcome, ReplicaEffect, ReplicaEvent, ReplicaRecord, WriteResult,
    WriteTicket,
};

use base::SnapshotBase;
use follower::ReplicaFollower;
use owner::ReplicaOwner;

/// The interval between [`ReplicaEvent::Tick`]s.
pub const TICK: Duration = Duration::from_millis(100);
/// Backpressure: above this many uncommitted bytes, writes fail with [`WriteError::Full`].
pub const MAX_UNCOMMITTED: usize = 16 << 20;
/// The same limit for the number of uncommitted records.
pub const MAX_UNCOMMITTED_RECORDS: usize = 1 << 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaRole {
    /// This node is neither a target nor a member of the in-sync set.
    None,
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
        "the shard has reached its limit of {MAX_UNCOMMITTED} uncommitted bytes or \
         {MAX_UNCOMMITTED_RECORDS} uncommitted records; retry later"
    )]
    Full,
    /// The record does not fit in one message.
    #[error("a record of {0} bytes exceeds the limit of {MAX_BODY} bytes")]
    TooBig(usize),
}

/// The state that is specific to the replica's role.
enum ReplicaDuty {
    None,
    Follower(ReplicaFollower),
    Owner(Box<ReplicaOwner>),
}

/// One node's replica of one shard.
pub struct ShardReplica {
    base: SnapshotBase,
    duty: ReplicaDuty,
}

impl ShardReplica {
    /// Creates a replica from the recovered log. It is inactive until it receives a table.
    pub fn new(me: NodeId, start: Incarnation, shard: ShardId, opened: &OpenedLog) -> Self {
        Self { base: SnapshotBase::new(me, start, shard, opened), duty: ReplicaDuty::None }
    }

    /// Call this before delivering the first table, if this process has been the shard's primary
    /// before.
    pub fn succeed(&mut self, past: PastReign) {
        self.base.past = Some(past);
    }

    pub fn role(&self) -> ReplicaRole {
        match &self.duty {
            ReplicaDuty::None => ReplicaRole::None,
            ReplicaDuty::Follower(_) => ReplicaRole::Follower,
            ReplicaDuty::Owner(owner) => owner.role(),
        }
    }

    /// The shard epoch in which this replica may serve requests, provided that the node's session
    /// is live.
    pub fn serving(&self) -> Option<u64> {
        match &self.duty {
            ReplicaDuty::Owner(owner) if owner.role() == ReplicaRole::Serving => {
                Some(owner.term().epoch())
            }
            _ => None,
        }
    }

    /// This replica's epoch if it is the primary, whether or not it is serving.
    pub fn reign(&self) -> Option<ReplicaTerm> {
        match &self.duty {
            ReplicaDuty::Owner(owner) => Some(owner.term()),
            _ => None,
        }
    }

    /// The sequence number of the next record.
    pub fn next_seq(&self) -> u64 {
        self.base.log.last().seq + 1
    }

    /// The last record that this replica knows to be committed.
    pub fn committed(&self) -> u64 {
        self.base.commit
    }

    /// The last record covered by a [`ReplicaEffect::Apply`].
    pub fn applied(&self) -> u64 {
        self.base.applied
    }

    /// The shard's latest entry in the shard table.
    pub fn table(&self) -> Option<&ShardEntry> {
        self.base.table.as_ref()
    }

    /// The failure that took this replica out of service, if any.
    pub fn failure(&self) -> Option<&str> {
        self.base.failed.as_deref()
    }

    /// Whether this is a failed primary that no other replica can replace, because there is none or
    /// promotion has already been tried.
    pub fn is_stuck(&self) -> bool {
        let ReplicaDuty::Owner(owner) = &self.duty else { return false };
        let members = self.base.table.as_ref().map_or(0, |table| table.in_sync.len());
        let tried = self.base.given_away > 0 && !owner.is_proposing();
        self.base.failed.is_some() && (members <= 1 || tried)
    }

    /// Appends a record and returns its sequence number. A later [`ReplicaEffect::CompleteWrite`]
    /// reports the result under `ticket`.
    pub fn write(&mut self, ticket: WriteTicket, body: Bytes) -> Result<u64, WriteError> {
        match &mut self.duty {
            ReplicaDuty::Owner(owner) => owner.write(&mut self.base, ticket, body),
            _ => Err(WriteError::NotServing),
        }
    }

    /// Reports that the store has removed the log up to and including record `through`.
    pub fn compacted(&mut self, through: u64) {
        self.base.log.compacted(through.min(self.base.applied));
    }

    /// Processes an event. Fails if a peer's message violates the protocol.
    pub fn handle(&mut self, now: Instant, event: ReplicaEvent) -> Result<(), MalformedMessage> {
        match event {
            ReplicaEvent::Table(table) => self.table_changed(now, table),
            ReplicaEvent::Message { from, message, body } => match &mut self.duty {
                ReplicaDuty::None => {}
                ReplicaDuty::Follower(follower) => {
                    follower.message(&mut self.base, from, message, body)?;
                }
                ReplicaDuty::Owner(owner) => {
                    owner.message(&mut self.base, now, from, message, body)?
                }
            },
            ReplicaEvent::Connected(node) => match &mut self.duty {
                ReplicaDuty::None => {}
                ReplicaDuty::Follower(follower) => follower.connected(&mut self.base, now, node),
                ReplicaDuty::Owner(owner) => owner.connected(&self.base, now, node),
            },
            ReplicaEvent::Tick => match &mut self.duty {
                ReplicaDuty::None => {}
                ReplicaDuty::Follower(follower) => follower.tick(&mut self.base, now),
                ReplicaDuty::Owner(owner) => owner.tick(&mut self.base, now),
            },
            ReplicaEvent::Synced { op } => self.base.log.synced(op),
            ReplicaEvent::Read { to, round, from, records } => match &mut self.duty {
                ReplicaDuty::None => {}
                ReplicaDuty::Follower(follower) => {
                    follower.read(&mut self.base, to, from, &records)
                }
                ReplicaDuty::Owner(owner) => {
                    owner.read(&mut self.base, now, (to, round, from), &records)
                }
            },
            ReplicaEvent::Proposed { change, outcome } => {
                if let ReplicaDuty::Owner(owner) = &mut self.duty {
                    owner.proposed(&self.base, now, &change, outcome);
                }
            }
            ReplicaEvent::Exported { to, round, number, part } => {
                if let ReplicaDuty::Owner(owner) = &mut self.duty {
                    owner.exported(&mut self.base, (to, round, number), part);
                }
            }
            ReplicaEvent::ImportWants { round, request } => {
                if let ReplicaDuty::Follower(follower) = &mut self.duty {
                    follower.import_wants(&mut self.base, round, request);
                }
            }
            ReplicaEvent::ImportDone { round } => {
                if let ReplicaDuty::Follower(follower) = &mut self.duty {
                    follower.import_done(&mut self.base, round);
                }
            }
            ReplicaEvent::Failed(why) => self.failed(why),
            ReplicaEvent::Reopened(opened) => self.reopened(now, &opened),
        }
        Ok(())
    }

    /// Returns the effects to perform, in order.
    pub fn flush(&mut self, now: Instant) -> Vec<ReplicaEffect> {
        match &mut self.duty {
            ReplicaDuty::None => {}
            ReplicaDuty::Follower(follower) => follower.flush(&mut self.base),
            ReplicaDuty::Owner(owner) => owner.flush(&mut self.base, now),
        }
        debug_assert!(self.base.applied <= self.base.commit, "applied an uncommitted record");
        debug_assert!(
            self.base.failed.is_none() || self.serving().is_none(),
            "a failed replica is serving"
        );
        std::mem::take(&mut self.base.out)
    }

    fn table_changed(&mut self, now: Instant, table: Option<ShardEntry>) {
        let newer = match (&self.base.table, &table) {
            (Some(old), Some(new)) => new.revision > old.revision,
            (None, Some(_)) => true,
            (_, None) => false,
        };
        if !newer {
            return;
        }
        self.base.table = table;
        let Some(table) = &self.base.table else { return };
        let (me, epoch) = (self.base.me, table.epoch);
        let owns = table.owner == me;
        let counts = table.in_sync.contains(&me) || table.targets.contains(&me);
        if let ReplicaDuty::Owner(owner) = &mut self.duty {
            if owns && owner.term().epoch() == epoch {
                owner.table_changed(&mut self.base, now);
                return;
            }
            owner.deposed(&mut self.base);
        }
        if owns {
            // Attempts only need to be unique within one shard epoch.
            self.base.attempt = 0;
            let past = self.base.past.take().filter(|past| past.term.epoch() == epoch);
            let owner = match past {
                Some(past) => ReplicaOwner::after(past, &mut self.base, now),
                None => ReplicaOwner::new(&mut self.base, now),
            };
            self.duty = ReplicaDuty::Owner(Box::new(owner));
        } else if counts {
            match &mut self.duty {
                ReplicaDuty::Follower(follower) => follower.table_changed(&self.base, now),
                _ => {
                    let mut follower = ReplicaFollower::new(now);
                    // Announce this replica, in case it missed the new primary's probe.
                    follower.tick(&mut self.base, now);
                    self.duty = ReplicaDuty::Follower(follower);
                }
            }
        } else {
            self.duty = ReplicaDuty::None;
            self.base.out.push(ReplicaEffect::Discard);
        }
    }

    fn failed(&mut self, why: String) {
        self.base.failed = Some(why);
        if let ReplicaDuty::Owner(owner) = &mut self.duty {
            owner.stand_back(&mut self.base);
        }
    }

    fn reopened(&mut self, now: Instant, opened: &OpenedLog) {
        self.base.reopened(opened);
        match &mut self.duty {
            ReplicaDuty::None => {}
            ReplicaDuty::Follower(follower) => *follower = ReplicaFollower::new(now),
            ReplicaDuty::Owner(owner) => owner.reopened(now),
        }
    }
}
