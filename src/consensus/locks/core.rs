//! Connects the lock client to the consensus core.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::cycles::LocalWaits;
use super::request::LockRequest;
use super::table::LockChange;
use crate::consensus::core::{ConsensusCore, CoreEffect, EffectSink};
use crate::consensus::raft::log::RaftDisk;
use crate::id::CallId;
use crate::wire::consensus::{CommandResponse, ConsensusCommand};

/// How long a lock proposal is retried. In practice it is resent until it is applied or its session
/// ends. A proposal that was abandoned sooner could still enter the log later.
const TRACKED: Duration = Duration::from_secs(3600);
/// The size that is charged for each open lock proposal, in bytes.
const WEIGHT: usize = 160;

impl<D: RaftDisk> ConsensusCore<D> {
    pub fn ask(&mut self, ask: LockRequest) {
        self.lock_client.ask(ask, self.lease.session());
    }

    /// See [`Consensus::find_deadlock`](crate::consensus::Consensus::find_deadlock).
    pub fn circle(&self, waits: BTreeMap<CallId, Vec<CallId>>) -> Vec<CallId> {
        let Some(session) = self.lease.session() else { return Vec::new() };
        self.raft.machine().locks().circle(&LocalWaits { session, waits })
    }

    /// Proposes the lock operations that are ready, and emits the pending events.
    pub(in crate::consensus) fn serve_locks(&mut self, now: Instant, sink: EffectSink<'_>) {
        let proposals = &mut self.proposals;
        self.lock_client.pump(self.lease.session(), |command| {
            let command = ConsensusCommand::Lock(Box::new(command));
            proposals.open(command, WEIGHT, now + TRACKED, now).ok()
        });
        self.tell(sink);
    }

    pub(in crate::consensus) fn tell(&mut self, sink: EffectSink<'_>) {
        self.lock_client.take_told().into_iter().for_each(|told| sink(CoreEffect::Lock(told)));
    }

    /// Handles a proposal that timed out with an unknown outcome, and returns whether it was a lock
    /// proposal.
    pub(in crate::consensus) fn lock_given_up(&mut self, number: u64) -> bool {
        let why = CommandResponse::Refused("the lock request was not committed in time".into());
        self.lock_client.settled(number, &why, |_| 0)
    }

    pub(in crate::consensus) fn lock_changed(&mut self, change: &LockChange) {
        let (LockChange::Granted { holder, .. }
        | LockChange::Ended { holder, .. }
        | LockChange::Refused { holder, .. }) = change;
        if Some(holder.session) == self.lease.session() {
            let shards = self.raft.machine().shards();
            self.lock_client.changed(change, |key| shards.get(key.shard()).map_or(0, |s| s.epoch));
        }
    }

    /// Recovers the outcome of lock requests after a driver restart or a snapshot.
    pub(in crate::consensus) fn reconcile_locks(&mut self) {
        let (locks, shards) = (self.raft.machine().locks(), self.raft.machine().shards());
        let epoch = |key: &crate::wire::shards::StateKey| {
            shards.get(key.shard()).map_or(0, |shard| shard.epoch)
        };
        self.lock_client.reconcile(locks, self.lease.session(), epoch);
    }
}
