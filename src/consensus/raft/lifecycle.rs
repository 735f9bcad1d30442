//! Bootstrapping of the Raft group and the cluster, and the condition for a graceful exit.

use faasm_wire::consensus::ConsensusCommand;

use super::fatal_error::FatalError;
use super::log::RaftDisk;
use crate::core::ConsensusCore;
use crate::membership::voters;

impl<D: RaftDisk> ConsensusCore<D> {
    /// Bootstraps the Raft log once admission allows it.
    pub(crate) fn bootstrap_group(&mut self) -> Result<(), FatalError> {
        if self.admission.can_bootstrap()
            && let Some(conf) = self.initial_config.take()
        {
            self.raft.bootstrap(conf)?;
            self.admission.on_bootstrapped();
        }
        Ok(())
    }

    /// On an established leader, proposes the command that creates the member table. All initial
    /// members have the same command, and the state machine rejects a second one.
    pub(crate) fn bootstrap_cluster(&mut self) {
        if self.established_term.is_some()
            && let Some(command) = self.bootstrap_command.clone()
            && (self.machine().members().is_bootstrapped()
                || self.append(ConsensusCommand::Member(command)).is_some())
        {
            self.bootstrap_command = None;
        }
    }

    /// Whether a stopping node can exit: its session is closed, and it is not a leader that could
    /// still transfer leadership.
    pub fn can_exit(&self) -> bool {
        let conf = self.machine().conf();
        let nodes = self.machine().node_health();
        let should_transfer =
            self.raft.is_leader() && voters::successor(self.me, conf, &nodes).is_some();
        self.is_session_closed() && !should_transfer
    }
}
