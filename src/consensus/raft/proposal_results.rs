//! Completes this node's proposals when their entries are applied or a snapshot covers them.

use std::time::Instant;

use faasm_wire::consensus::{CommandResponse, RequestId};

use super::fatal_error::FatalError;
use super::log::RaftDisk;
use crate::AppliedCommand;
use crate::core::{ConsensusCore, CoreEffect, EffectSink};

impl<D: RaftDisk> ConsensusCore<D> {
    pub(crate) fn complete_proposal(
        &mut self,
        id: RequestId,
        index: u64,
        response: CommandResponse,
        now: Instant,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        let Some((number, latency)) = self.proposals.complete(id, now) else { return Ok(()) };
        if self.open_session_proposal.take_if(|opening| *opening == number).is_some() {
            self.lease.on_open_finished();
            return self.on_open_session_response(response);
        }
        let machine = self.raft.machine();
        if !self.lock_client.on_response(number, &response, |key| machine.shard_epoch(key)) {
            sink(CoreEffect::ProposalApplied(number, AppliedCommand { index, response }, latency));
        }
        Ok(())
    }

    /// Handles an installed snapshot. The entries that it covers were not applied individually, so
    /// proposal results and session changes are recovered from the state machine.
    pub(crate) fn on_snapshot_installed(
        &mut self,
        now: Instant,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        sink(CoreEffect::Restored);
        let session = self.raft.machine().session(self.me).map(|session| session.id);
        if self.lease.session() != session {
            self.lock_client.on_session_end();
            self.lease.session().into_iter().for_each(|old| self.lease.on_ended(old));
            session.into_iter().for_each(|new| self.lease.on_opened(new));
        }
        for number in self.proposals.numbers() {
            let id = self.proposals.id(number);
            if let Some((index, response)) = self.raft.machine().cached_response(id) {
                self.complete_proposal(id, index, response, now, sink)?;
            }
        }
        self.reconcile_locks();
        self.emit_lock_events(sink);
        Ok(())
    }
}
