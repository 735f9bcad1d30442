//! Applies changes of the shard table to the state machine.

use std::sync::Arc;

use faasm_types::id::NodeId;

use super::table::{ShardChangeContext, ShardTable};
use crate::machine::{MachineChange, StateMachine};

impl StateMachine {
    pub(crate) fn shard_context<'a>(
        &'a self,
        proposer: NodeId,
        live: &'a dyn Fn(NodeId) -> bool,
    ) -> ShardChangeContext<'a> {
        let replicas = self.placement.replicas();
        ShardChangeContext { members: &self.members, live, proposer, replicas }
    }

    pub(crate) fn update_shards<T>(
        &mut self,
        proposer: NodeId,
        changes: &mut Vec<MachineChange>,
        update: impl FnOnce(&mut ShardTable, ShardChangeContext<'_>) -> T,
    ) -> T {
        let mut shards = ShardTable::clone(&self.shards);
        let live = |node| self.session(node).is_some();
        let updated = update(&mut shards, self.shard_context(proposer, &live));
        if shards != *self.shards {
            self.shards = Arc::new(shards);
            changes.push(MachineChange::Shards(self.shards.clone()));
        }
        updated
    }
}
