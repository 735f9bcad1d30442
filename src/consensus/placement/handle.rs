//! The methods of [`Consensus`] for zones and the number of replicas.

use std::sync::Arc;
use std::time::Instant;

use faasm_util::zones::Topology;
use faasm_wire::consensus::ConsensusCommand;
use faasm_wire::consensus::placement::PlacementCommand;
use faasm_wire::protocol::PROTOCOL_0_5;

use super::table::{PlacementError, PlacementTable};
use crate::handle::Consensus;
use crate::rejection::rejected;
use crate::{AppliedCommand, ProposeError};

impl Consensus {
    /// The local replica of the placement table.
    pub fn placement(&self) -> Arc<PlacementTable> {
        self.inner.shared.placement.load_full()
    }

    /// The same table in the form that placement uses. Takes no lock.
    pub fn topology(&self) -> Arc<Topology> {
        self.inner.shared.topology.load_full()
    }

    /// Proposes a change; see [`Consensus::propose`]. While an older build may be a member, the
    /// change is rejected without entering the log.
    pub async fn change_placement(
        &self,
        command: PlacementCommand,
        deadline: Instant,
    ) -> Result<AppliedCommand, ProposeError> {
        if !self.cluster_version().allows(PROTOCOL_0_5) {
            let response = rejected(PlacementError::NotFinalized);
            return Ok(AppliedCommand { index: self.applied_index(), response });
        }
        self.propose(ConsensusCommand::Placement(Box::new(command)), deadline).await
    }
}
