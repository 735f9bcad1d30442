//! Connects the lock client to the consensus core.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use faasm_types::id::CallId;
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};

use super::cycles::LocalWaits;
use super::request::LockRequest;
use super::table::LockChange;
use crate::core::{ConsensusCore, CoreEffect, EffectSink};
use crate::raft::log::RaftDisk;

/// How long a lock proposal is retried. In practice it is resent until it is applied or its session
/// ends. A proposal that was abandoned sooner could still enter the log later.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3600);
/// The size that is charged for each open lock proposal, in bytes.
const PROPOSAL_BYTES: usize = 160;

impl<D: RaftDisk> ConsensusCore<D> {
    pub fn submit_lock_request(&mut self, request: LockRequest) {
        self.lock_client.submit(request, self.lease.session());
    }

    /// See [`Consensus::find_deadlock`](crate::Consensus::find_deadlock).
    pub fn find_deadlock(&self, waits: BTreeMap<CallId, Vec<CallId>>) -> Vec<CallId> {
        let Some(session) = self.lease.session() else { return Vec::new() };
        self.raft.machine().locks().find_cycle(&LocalWaits { session, waits })
    }

    /// Proposes the lock operations that are ready, and emits the pending events.
    pub(crate) fn propose_lock_commands(&mut self, now: Instant, sink: EffectSink<'_>) {
        let proposals = &mut self.proposals;
        self.lock_client.propose_ready(self.lease.session(), |command| {
            let command = ConsensusCommand::Lock(Box::new(command));
            proposals.open(command, PROPOSAL_BYTES, now + PROPOSAL_TIMEOUT, now).ok()
        });
        self.emit_lock_events(sink);
    }

    pub(crate) fn emit_lock_events(&mut self, sink: EffectSink<'_>) {
        self.lock_client.take_events().into_iter().for_each(|event| sink(CoreEffect::Lock(event)));
    }

    /// Handles a proposal that timed out with an unknown outcome, and returns whether it was a lock
    /// proposal.
    pub(crate) fn on_lock_proposal_expired(&mut self, number: u64) -> bool {
        let response =
            CommandResponse::Rejected("the lock request was not committed in time".into());
        self.lock_client.on_response(number, &response, |_| 0)
    }

    pub(crate) fn on_lock_change(&mut self, change: &LockChange) {
        let (LockChange::Granted { holder, .. }
        | LockChange::Released { holder, .. }
        | LockChange::Rejected { holder, .. }) = change;
        if Some(holder.session) == self.lease.session() {
            let machine = self.raft.machine();
            self.lock_client.on_change(change, |key| machine.shard_epoch(key));
        }
    }

    /// Recovers the outcome of lock requests after a driver restart or a snapshot.
    pub(crate) fn reconcile_locks(&mut self) {
        let (machine, session) = (self.raft.machine(), self.lease.session());
        self.lock_client.reconcile(machine.locks(), session, |key| machine.shard_epoch(key));
    }
}
