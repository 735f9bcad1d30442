//! Bootstrapping of the Raft group and the cluster, and the condition for a graceful exit.

use super::fatal_error::FatalError;
use super::log::RaftDisk;
use crate::consensus::core::ConsensusCore;
use crate::consensus::membership::voters;
use crate::wire::consensus::{ConsensusCommand, LogProposal};

impl<D: RaftDisk> ConsensusCore<D> {
    /// Bootstraps the Raft log once admission allows it.
    pub(in crate::consensus) fn found_group(&mut self) -> Result<(), FatalError> {
        if self.admission.may_found()
            && let Some(conf) = self.founds.take()
        {
            self.raft.found(conf)?;
            self.admission.founded();
        }
        Ok(())
    }

    /// On an established leader, proposes the command that creates the member table. All initial
    /// members have the same command, and the state machine rejects a second one.
    pub(in crate::consensus) fn found(&mut self) {
        if self.led.is_none() || self.founding.is_none() {
            return;
        }
        if self.machine().members().founded() {
            self.founding = None;
        } else if let Some(command) = self.founding.clone() {
            let id = self.proposals.next_id();
            if self.append(&LogProposal { id, command: ConsensusCommand::Member(command) }) {
                self.founding = None;
            }
        }
    }

    /// Whether a stopping node can exit: its session is closed, and it is not a leader that could
    /// still transfer leadership.
    pub fn may_end(&self) -> bool {
        let conf = self.machine().conf();
        let nodes = self.machine().standings();
        let leads = self.raft.leads() && voters::successor(self.me, conf, &nodes).is_some();
        self.session_ended() && !leads
    }
}
