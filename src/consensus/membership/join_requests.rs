//! Sends this node's join requests, and responds to those of other nodes.

use crate::consensus::core::{ConsensusCore, CoreEffect, EffectSink};
use crate::consensus::raft::fatal_error::FatalError;
use crate::consensus::raft::log::RaftDisk;
use crate::id::NodeId;
use crate::wire::consensus::{CommandResponse, ConsensusMessage, JoinVerdict};

impl<D: RaftDisk> ConsensusCore<D> {
    /// Whether to process a Raft message from `from`. Queues a join request if this node is waiting
    /// for admission, and a `Removed` verdict if the sender has left the cluster.
    pub(in crate::consensus) fn may_speak(&mut self, from: NodeId) -> bool {
        if let Some(leader) = self.admission.heard(from) {
            let birth = self.admission.birth();
            self.join_messages
                .insert(leader, ConsensusMessage::JoinRequest { birth, founds: false });
        }
        if self.is_out(from) {
            self.join_messages.insert(from, ConsensusMessage::JoinAnswer(JoinVerdict::Removed));
            return false;
        }
        self.admission.admitted()
    }

    /// Whether a node has been removed from both the member table and the Raft configuration.
    fn is_out(&self, node: NodeId) -> bool {
        let machine = self.raft.machine();
        machine.members().was_removed(node) && !machine.conf().contains(node)
    }

    /// Queues the join requests that are due at this tick.
    pub(in crate::consensus) fn ask_to_join(&mut self) {
        let machine = self.raft.machine();
        let known = machine.conf().all().chain(machine.members().all().keys().copied());
        let whom = self.admission.tick(self.raft.hears_leader(), known);
        let (birth, founds) = (self.admission.birth(), self.admission.founds());
        if founds && !whom.is_empty() {
            tracing::debug!(missing = ?whom, "bootstrap is waiting for other initial voters");
        }
        for node in whom {
            self.join_messages.insert(node, ConsensusMessage::JoinRequest { birth, founds });
        }
    }

    pub(in crate::consensus) fn answer_join_request(
        &mut self,
        from: NodeId,
        birth: u64,
        founds: bool,
    ) {
        let recorded = self.raft.machine().birth(from);
        let verdict = if self.is_out(from) {
            JoinVerdict::Removed
        } else if self.admission.contradicts(from, birth, recorded) {
            JoinVerdict::Lost
        } else if founds {
            if let Some(births) = self.admission.note(from, birth)
                && let Err(fatal) = self.raft.witness(births)
            {
                self.fatal = Some(fatal);
                return;
            }
            if !self.admission.noted(from, birth) {
                return;
            }
            JoinVerdict::Noted
        } else if self.raft.leads_firmly() {
            JoinVerdict::Noted
        } else {
            return;
        };
        self.join_messages.insert(from, ConsensusMessage::JoinAnswer(verdict));
    }

    pub(in crate::consensus) fn answered(&mut self, from: NodeId, verdict: JoinVerdict) {
        if let Err(fatal) = self.admission.answered(from, verdict) {
            self.fatal = Some(fatal);
        }
    }

    /// Handles the response to the proposal that opens this node's session. A rejection is fatal
    /// unless the node was removed, in which case it participates for as long as it is a voter.
    pub(in crate::consensus) fn session_answered(
        &self,
        answer: CommandResponse,
    ) -> Result<(), FatalError> {
        match answer {
            CommandResponse::Refused(why)
                if !self.raft.machine().members().was_removed(self.me) =>
            {
                Err(FatalError::Refused(why))
            }
            _ => Ok(()),
        }
    }

    /// Sends the queued join requests and responses. An error means that this node must stop, for
    /// example because it was removed.
    pub(in crate::consensus) fn still_in(
        &mut self,
        sink: EffectSink<'_>,
    ) -> Result<(), FatalError> {
        for (node, message) in std::mem::take(&mut self.join_messages) {
            sink(CoreEffect::Send(node, message));
        }
        if let Some(fatal) = self.fatal.take() {
            return Err(fatal);
        }
        // A removed voter participates until the configuration change that removes it is applied.
        let machine = self.raft.machine();
        if machine.members().was_removed(self.me) && !machine.conf().votes(self.me) {
            return Err(FatalError::Removed(self.me));
        }
        Ok(())
    }
}
