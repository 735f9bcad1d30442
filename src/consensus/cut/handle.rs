//! The methods of [`Consensus`] for cuts.

use std::time::Instant;

use faasm_wire::consensus::ConsensusCommand;
use faasm_wire::consensus::cut::CutCommand;
use tokio::sync::watch;

use super::table::CutTable;
use crate::handle::Consensus;
use crate::{AppliedCommand, ProposeError};

impl Consensus {
    /// The local replica of the table.
    pub fn cut(&self) -> CutTable {
        *self.inner.shared.cut.borrow()
    }

    pub fn watch_cut(&self) -> watch::Receiver<CutTable> {
        self.inner.shared.cut.subscribe()
    }

    /// See [`Consensus::propose`]. The cluster version must allow the command.
    pub async fn change_cut(
        &self,
        command: CutCommand,
        deadline: Instant,
    ) -> Result<AppliedCommand, ProposeError> {
        self.propose(ConsensusCommand::Cut(Box::new(command)), deadline).await
    }
}
