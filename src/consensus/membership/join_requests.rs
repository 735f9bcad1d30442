//! Sends this node's join requests, and responds to those of other nodes.

use faasm_types::id::NodeId;
use faasm_wire::consensus::{CommandResponse, ConsensusMessage, JoinVerdict};

use crate::core::{ConsensusCore, CoreEffect, EffectSink};
use crate::raft::fatal_error::FatalError;
use crate::raft::log::RaftDisk;

impl<D: RaftDisk> ConsensusCore<D> {
    /// Whether to process a Raft message from `from`. Queues a join request if this node is waiting
    /// for admission, and a `Removed` verdict if the sender has left the cluster.
    pub(crate) fn admit_raft_message(&mut self, from: NodeId) -> bool {
        if let Some(leader) = self.admission.on_raft_message(from) {
            let log_id = self.admission.log_id();
            self.join_messages
                .insert(leader, ConsensusMessage::JoinRequest { log_id, is_bootstrap: false });
        }
        if self.has_left(from) {
            self.join_messages.insert(from, ConsensusMessage::JoinResponse(JoinVerdict::Removed));
            return false;
        }
        self.admission.is_admitted()
    }

    /// Whether a node has been removed from both the member table and the Raft configuration.
    fn has_left(&self, node: NodeId) -> bool {
        let machine = self.raft.machine();
        machine.members().was_removed(node) && !machine.conf().contains(node)
    }

    /// Queues the join requests that are due at this tick.
    pub(crate) fn queue_join_requests(&mut self) {
        let machine = self.raft.machine();
        let known = machine.conf().all().chain(machine.members().all().keys().copied());
        let recipients = self.admission.tick(self.raft.has_leader_contact(), known);
        let (log_id, is_bootstrap) = (self.admission.log_id(), self.admission.is_bootstrapping());
        if is_bootstrap && !recipients.is_empty() {
            tracing::debug!(missing = ?recipients, "bootstrap is waiting for other initial voters");
        }
        for node in recipients {
            self.join_messages.insert(node, ConsensusMessage::JoinRequest { log_id, is_bootstrap });
        }
    }

    pub(crate) fn on_join_request(&mut self, from: NodeId, log_id: u64, is_bootstrap: bool) {
        let recorded = self.raft.machine().log_id(from);
        let verdict = if self.has_left(from) {
            JoinVerdict::Removed
        } else if self.admission.contradicts(from, log_id, recorded) {
            JoinVerdict::LogLost
        } else if is_bootstrap {
            if let Some(log_ids) = self.admission.witness(from, log_id)
                && let Err(fatal) = self.raft.witness(log_ids)
            {
                self.fatal = Some(fatal);
                return;
            }
            if !self.admission.has_witnessed(from, log_id) {
                return;
            }
            JoinVerdict::Accepted
        } else if self.raft.is_established_leader() {
            JoinVerdict::Accepted
        } else {
            return;
        };
        self.join_messages.insert(from, ConsensusMessage::JoinResponse(verdict));
    }

    pub(crate) fn on_join_response(&mut self, from: NodeId, verdict: JoinVerdict) {
        if let Err(fatal) = self.admission.on_join_response(from, verdict) {
            self.fatal = Some(fatal);
        }
    }

    /// Fails if the cluster has recorded another log for this node. The leader admits a joining node
    /// that lost its disk while its first session was being opened. That node has the incarnation
    /// and the proposal numbers of its predecessor, and must take neither its session nor its results.
    pub(crate) fn check_own_log_id(&self) -> Result<(), FatalError> {
        match self.machine().log_id(self.me) {
            Some(recorded) if recorded != self.admission.log_id() => {
                let by = self.raft.leader().unwrap_or(self.me);
                Err(FatalError::LogReplaced { node: self.me, by })
            }
            _ => Ok(()),
        }
    }

    /// Handles the response to the proposal that opens this node's session. A rejection is fatal
    /// unless the node was removed, in which case it participates for as long as it is a voter.
    pub(crate) fn on_open_session_response(
        &self,
        response: CommandResponse,
    ) -> Result<(), FatalError> {
        let was_removed = self.machine().members().was_removed(self.me);
        match response {
            CommandResponse::Rejected(reason) if !was_removed => Err(FatalError::Rejected(reason)),
            _ => Ok(()),
        }
    }

    /// Sends the queued join requests and responses. An error means that this node must stop, for
    /// example because it was removed.
    pub(crate) fn flush_admission(&mut self, sink: EffectSink<'_>) -> Result<(), FatalError> {
        for (node, message) in std::mem::take(&mut self.join_messages) {
            sink(CoreEffect::Send(node, message));
        }
        if let Some(fatal) = self.fatal.take() {
            return Err(fatal);
        }
        // A removed voter participates until the configuration change that removes it is applied.
        let machine = self.raft.machine();
        if machine.members().was_removed(self.me) && !machine.conf().is_voter(self.me) {
            return Err(FatalError::Removed(self.me));
        }
        Ok(())
    }
}
