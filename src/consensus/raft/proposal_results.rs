//! Completes this node's proposals when their entries are applied or a snapshot covers them.

use std::time::Instant;

use super::fatal_error::FatalError;
use super::log::RaftDisk;
use crate::consensus::AppliedCommand;
use crate::consensus::core::{ConsensusCore, CoreEffect, EffectSink};
use crate::wire::consensus::{CommandResponse, RequestId};
use crate::wire::shards::StateKey;

impl<D: RaftDisk> ConsensusCore<D> {
    pub(in crate::consensus) fn settle(
        &mut self,
        id: RequestId,
        index: u64,
        response: CommandResponse,
        now: Instant,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        let Some((number, open)) = self.proposals.applied(id, now) else { return Ok(()) };
        if self.opening == Some(number) {
            self.opening = None;
            self.lease.open_settled();
            return self.session_answered(response);
        }
        let shards = self.raft.machine().shards();
        let epoch = |key: &StateKey| shards.get(key.shard()).map_or(0, |shard| shard.epoch);
        if self.lock_client.settled(number, &response, epoch) {
            return Ok(());
        }
        sink(CoreEffect::Settled(number, AppliedCommand { index, response }, open));
        Ok(())
    }

    /// Handles an installed snapshot. The entries that it covers were not applied individually, so
    /// proposal results and session changes are recovered from the state machine.
    pub(in crate::consensus) fn restored(
        &mut self,
        now: Instant,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        sink(CoreEffect::Restored);
        let session = self.raft.machine().session(self.me).map(|session| session.id);
        if self.lease.session() != session {
            self.lock_client.session_over();
            self.lease.session().into_iter().for_each(|old| self.lease.ended(old));
            session.into_iter().for_each(|new| self.lease.opened(new));
        }
        for number in self.proposals.numbers() {
            let id = self.proposals.id(number);
            if let Some((index, response)) = self.raft.machine().answer(id) {
                self.settle(id, index, response, now, sink)?;
            }
        }
        self.reconcile_locks();
        self.tell(sink);
        Ok(())
    }
}
