//! The local tier: at most one copy of a value per node, in memory that all instances which use it
//! have mapped, and what keeps it in step with the owner.
//!
//! *Changes made here* are found by a hash per chunk as of the last synchronisation, and only where
//! somebody can have written since: in what is or was mapped, or was written by a host call. A push
//! copies a chunk out first, then hashes and sends that copy. A pull fetches what changed at the
//! owner, and what was written here and not pushed, all as of one version.
//!
//! Owners and locks of the cluster are behind [`GlobalTier`] and [`GlobalLocks`].

mod budget;
mod call;
mod call_resources;
mod chunks;
mod copy;
mod locks;
pub mod metrics;
mod nearby;
mod notes;
mod open;
mod pull;
mod push;
mod room;
mod scan;
mod table;
#[cfg(test)]
mod tests;
mod value;
mod waits;

use std::sync::Arc;
use std::time::Duration;

use budget::CopyBudget;
use metrics::LocalTierMetrics;
use scan::HashPool;
use table::CopyTable;
use tokio::runtime::Handle;
use waits::WaitGraph;

use super::global::{GlobalLocks, GlobalTier};
use crate::id::{CallId, Name};
use crate::quota::MappingQuota;
use crate::state::access::{StateHost, StateSpace};
use crate::wire::shards::StateKey;

/// A copy that nobody uses is dropped after one to two such periods.
const IDLE_PERIOD: Duration = Duration::from_secs(300);

/// What it takes to start the local tier.
pub struct LocalTierSetup {
    /// The owners of values.
    pub global: Arc<dyn GlobalTier>,
    /// Locks of the cluster.
    pub locks: Arc<dyn GlobalLocks>,
    /// Bytes of memory that copies may take.
    pub memory: u64,
    /// The same for each user.
    pub user_memory: u64,
    /// Most copies: each takes one of the process's files.
    pub copies: usize,
    /// Threads that look for changes.
    pub threads: usize,
    /// How long an operation waits for an owner that can answer.
    pub patience: Duration,
    /// Runs background tasks and blocking work. It must have timers.
    pub runtime: Handle,
}

/// The local tier. Cheap to clone.
#[derive(Clone)]
pub struct LocalTier {
    shared: Arc<LocalTierShared>,
}

impl LocalTier {
    /// Starts with no copies.
    pub fn new(setup: LocalTierSetup) -> Self {
        let LocalTierSetup {
            global,
            locks,
            memory,
            user_memory,
            copies,
            threads,
            patience,
            runtime,
        } = setup;
        let shared = Arc::new(LocalTierShared {
            global,
            locks,
            budget: Arc::new(CopyBudget::new(memory, user_memory)),
            meters: Arc::new(LocalTierMetrics::register()),
            crew: HashPool::new(threads.max(1), runtime.clone()),
            table: CopyTable::default(),
            waits: WaitGraph::default(),
            places: MappingQuota::new(copies),
            patience,
            runtime,
        });
        Self { shared }
    }

    /// Bytes of a value that are here, and whether anybody has it mapped; `None` without a copy.
    pub fn copy(&self, key: &StateKey) -> Option<(u64, bool)> {
        let copy = self.shared.table.find(key)?.copy()?;
        let chunks = copy.chunks();
        Some((chunks.resident(), chunks.is_mapped()))
    }

    /// Drops all copies of a user that was removed: another user may get the name.
    pub fn forget_user(&self, user: &Name) {
        let shared = &self.shared;
        shared.table.forget_user(user.as_str());
        shared.meters.copies(shared.table.copies());
    }

    /// Periodically drops copies that are no longer used, except for their unpushed changes. Never
    /// returns.
    pub async fn evict_idle_copies(self) {
        loop {
            let mark = self.shared.table.now();
            tokio::time::sleep(IDLE_PERIOD).await;
            if let Err(error) = self.shared.evict_idle(mark).await {
                tracing::warn!(%error, "cannot evict idle cached values");
            }
        }
    }

    /// Copies here.
    pub fn copies(&self) -> usize {
        self.shared.table.copies()
    }

    /// Bytes of memory that they take.
    pub fn memory_used(&self) -> u64 {
        self.shared.budget.used()
    }

    /// The limit of that.
    pub fn memory_limit(&self) -> u64 {
        self.shared.budget.limit()
    }
}

impl StateSpace for LocalTier {
    fn open(&self, call: CallId, user: &Name) -> Arc<dyn StateHost> {
        Arc::new(call::CallState::new(self.shared.clone(), call, user))
    }
}

/// What all calls share.
struct LocalTierShared {
    global: Arc<dyn GlobalTier>,
    locks: Arc<dyn GlobalLocks>,
    budget: Arc<CopyBudget>,
    meters: Arc<LocalTierMetrics>,
    crew: HashPool,
    table: CopyTable,
    waits: WaitGraph,
    /// For copies.
    places: Arc<MappingQuota>,
    patience: Duration,
    runtime: Handle,
}
