//! Deletes the artifact records that the garbage collector no longer needs.

use faasm_wire::consensus::{ArtifactRecord, CommandResponse};

use super::machine::{MachineChange, StateMachine};

impl StateMachine {
    /// Deletes the records that still name the same artifact.
    pub(super) fn forget_artifacts(
        &mut self,
        records: &[ArtifactRecord],
        changes: &mut Vec<MachineChange>,
    ) -> CommandResponse {
        for &ArtifactRecord { wasm, engine, artifact } in records {
            if self.artifacts.get(&(wasm, engine)).is_some_and(|(_, hash)| *hash == artifact) {
                self.artifacts.remove(&(wasm, engine));
                changes.push(MachineChange::ArtifactEvicted(wasm, engine));
            }
        }
        CommandResponse::Done
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::BlobHash;

    use super::*;

    #[test]
    fn a_record_that_was_replaced_in_the_meantime_is_kept() {
        let [wasm, old, new] = [1, 2, 3].map(|n| BlobHash([n; 32]));
        let mut machine = StateMachine::default();
        machine.artifacts.extend([((wasm, 1), (7, old)), ((wasm, 2), (8, new))]);
        let records = [1, 2].map(|engine| ArtifactRecord { wasm, engine, artifact: old });
        let mut changes = Vec::new();
        machine.forget_artifacts(&records, &mut changes);
        assert_eq!(changes, [MachineChange::ArtifactEvicted(wasm, 1)]);
        assert_eq!(machine.artifacts().collect::<Vec<_>>(), [(wasm, 2, new)]);
    }
}
