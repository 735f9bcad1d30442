//! Applies protocol commands to the state machine.

use std::sync::Arc;

use faasm_wire::consensus::{CommandResponse, RequestId};
use faasm_wire::protocol::{ProtocolCommand, ProtocolRange, UnsupportedVersion};

use super::table::ProtocolTable;
use crate::machine::{MachineChange, StateMachine};
use crate::rejection::rejected;

impl StateMachine {
    pub(crate) fn apply_protocol(
        &mut self,
        id: RequestId,
        command: ProtocolCommand,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let mut table = ProtocolTable::clone(&self.protocol);
        let session_of = |node| self.session(node).map(|session| session.id.incarnation);
        if let Err(reason) = table.apply(id, command, &self.members, session_of) {
            return rejected(reason);
        }
        self.protocol = Arc::new(table);
        changes.push(MachineChange::Protocol(self.protocol.clone()));
        CommandResponse::Done
    }

    /// Fails if later entries may be too new for this build. An old version is not an error here,
    /// because the entry that raises it may be yet to come.
    pub(crate) fn check_version(&self) -> Result<(), UnsupportedVersion> {
        let build = ProtocolRange::supported();
        self.protocol.version().map_or(Ok(()), |version| build.check(version.max(build.min)))
    }
}
