//! Applies the commands of a cut to the state machine.

use faasm_types::id::NodeId;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::cut::{CutCommand, CutPhase};

use super::table::{CutTable, OpenCut};
use crate::machine::{MachineChange, StateMachine};

impl StateMachine {
    pub(crate) fn apply_cut(
        &mut self,
        index: u64,
        proposer: NodeId,
        command: CutCommand,
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        let has_session = self.session(proposer).is_some();
        let table = &mut self.cut;
        match (command, &mut table.open) {
            (CutCommand::Open { token }, None) if has_session => {
                let open = OpenCut { node: proposer.0, token, phase: CutPhase::Open };
                *table = CutTable { latest: index, open: Some(open) };
            }
            (CutCommand::Open { .. }, None) => {
                return CommandResponse::Rejected(format!("node {proposer} has no session"));
            }
            (CutCommand::Open { .. }, Some(open)) => {
                let node = NodeId(open.node);
                return CommandResponse::Rejected(format!("node {node} is taking another backup"));
            }
            (CutCommand::SetPhase { id, phase }, Some(open)) if id == table.latest => {
                // Writes may already have been stamped, so the instant cannot be chosen again.
                if open.phase != CutPhase::Copy {
                    open.phase = phase;
                }
            }
            (CutCommand::Close { id }, Some(_)) if id == table.latest => table.open = None,
            (CutCommand::Abandon { token }, Some(open)) if token == open.token => table.open = None,
            (
                CutCommand::SetPhase { .. } | CutCommand::Abandon { .. } | CutCommand::Close { .. },
                _,
            ) => {
                return CommandResponse::NotFound;
            }
        }
        changes.push(MachineChange::Cut(self.cut));
        CommandResponse::Done
    }

    /// Closes the cut if the session of its node has ended in `changes`.
    pub(crate) fn close_orphaned_cut(&mut self, changes: &mut Vec<MachineChange>) {
        let Some(open) = self.cut.open else { return };
        let has_ended = |change: &MachineChange| matches!(change, MachineChange::SessionEnded(it) if it.node.0 == open.node);
        if changes.iter().any(has_ended) {
            self.cut.open = None;
            changes.push(MachineChange::Cut(self.cut));
        }
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::Incarnation;
    use faasm_wire::consensus::{ConsensusCommand, LogProposal, RequestId, SessionId};

    use super::*;
    use crate::entry::encode_entry;

    const NODE: NodeId = NodeId(1);
    const INCARNATION: Incarnation = Incarnation(1);

    fn apply(machine: &mut StateMachine, command: ConsensusCommand) -> CommandResponse {
        let index = machine.applied() + 1;
        let id = RequestId { node: NODE, incarnation: INCARNATION, number: index };
        machine.apply(index, &encode_entry(&LogProposal { id, command })).unwrap().response
    }

    fn change(machine: &mut StateMachine, command: CutCommand) -> CommandResponse {
        apply(machine, ConsensusCommand::Cut(Box::new(command)))
    }

    /// The session has the index 1, and the cut the id 2.
    fn with_open_cut() -> StateMachine {
        let mut machine = StateMachine::default();
        let session = ConsensusCommand::OpenSession {
            node: NODE,
            incarnation: INCARNATION,
            http: String::new(),
            key: None,
            log_id: 1,
        };
        assert_eq!(apply(&mut machine, session), CommandResponse::Done);
        assert_eq!(change(&mut machine, CutCommand::Open { token: 1 }), CommandResponse::Done);
        machine
    }

    #[test]
    fn there_is_one_cut_at_a_time_and_its_instant_is_chosen_once() {
        let mut machine = with_open_cut();
        let second = change(&mut machine, CutCommand::Open { token: 2 });
        assert!(matches!(second, CommandResponse::Rejected(_)));
        assert_eq!(
            change(&mut machine, CutCommand::Abandon { token: 2 }),
            CommandResponse::NotFound
        );
        for phase in [CutPhase::Hold, CutPhase::Copy, CutPhase::Hold] {
            change(&mut machine, CutCommand::SetPhase { id: 2, phase });
        }
        assert_eq!(machine.cut.phase(), Some(CutPhase::Copy));
        assert_eq!(StateMachine::restore(&machine.snapshot()).unwrap().cut, machine.cut);
    }

    #[test]
    fn a_cut_ends_with_the_session_of_its_node() {
        let mut machine = with_open_cut();
        let session = SessionId { node: NODE, incarnation: INCARNATION, opened: 1 };
        apply(&mut machine, ConsensusCommand::ExpireSession { session });
        assert_eq!(machine.cut.phase(), None);
        assert_eq!(change(&mut machine, CutCommand::Close { id: 2 }), CommandResponse::NotFound);
    }
}
