//! The methods of [`Consensus`] for shards.

use std::sync::Arc;
use std::time::Instant;

use faasm_wire::consensus::{ConsensusCommand, SessionId};
use faasm_wire::state::shards::{ShardCommand, ShardEntry, ShardId};
use tokio::sync::watch;
use tokio::time::timeout_at;

use super::table::ShardTable;
use crate::handle::Consensus;
use crate::{AppliedCommand, ProposeError};

impl Consensus {
    /// A shard's entry in this node's replica of the table, or `None` before the shard is created.
    pub fn shard(&self, id: ShardId) -> Option<Arc<ShardEntry>> {
        self.inner.shared.shards.borrow().get(id).cloned()
    }

    /// Whether this node may serve a shard as its primary in this epoch: its session is live, and
    /// the table names it. Both are needed, because the node may have lost the shard between two
    /// sessions.
    pub fn is_primary(&self, id: ShardId, epoch: u64) -> bool {
        // The order matters: a session becomes live only after all earlier entries are published.
        let names_me =
            |shard: Arc<ShardEntry>| shard.owner == self.inner.me && shard.epoch == epoch;
        self.session_is_live() && self.shard(id).is_some_and(names_me)
    }

    /// This node's replica of the shard table.
    pub fn shards(&self) -> Arc<ShardTable> {
        self.inner.shared.shards.borrow().clone()
    }

    /// Watches the shard table. [`ShardTable::changed_since`] tells which shards have changed.
    pub fn watch_shards(&self) -> watch::Receiver<Arc<ShardTable>> {
        self.inner.shared.shards.subscribe()
    }

    /// Proposes shard changes; see [`Consensus::propose`]. If any change is rejected, the response
    /// has the first reason, but the other changes still take effect.
    pub async fn change_shards(
        &self,
        command: ShardCommand,
        deadline: Instant,
    ) -> Result<AppliedCommand, ProposeError> {
        self.propose(ConsensusCommand::Shards(Box::new(command)), deadline).await
    }

    /// This node's session according to its replica of the state. Its lease may have expired.
    pub fn own_session(&self) -> Option<SessionId> {
        self.inner.shared.sessions().get(&self.inner.me).map(|session| session.id)
    }

    /// The log index that this node has applied. It is cheap to read, because every operation under
    /// a lock needs it.
    pub fn applied_index(&self) -> u64 {
        *self.inner.shared.applied.borrow()
    }

    /// Waits until this node has applied a log index. Returns false if the deadline passes first.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> bool {
        let mut applied = self.watch_applied();
        let wait = applied.wait_for(|now| *now >= index);
        matches!(timeout_at(deadline.into(), wait).await, Ok(Ok(_)))
    }
}
