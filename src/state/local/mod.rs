//! The local tier: a node's cache of values. Each value is cached at most once, in memory that is
//! mapped into every instance that uses it. Calls synchronise it with its primary by explicit
//! pushes and pulls.
//!
//! Local modifications are detected by comparing each chunk with its hash at the last
//! synchronisation. Only the ranges that may have been written are scanned: those that are or were
//! mapped, and those written by a host call. A push copies each chunk before it hashes and sends
//! it, so a concurrent write cannot make the two disagree. A pull fetches the chunks that changed
//! at the primary and overwrites unpushed modifications, all at one version.
//!
//! Primaries and global locks are reached through [`GlobalTier`] and [`GlobalLocks`].
//!
//! | Modules | Purpose |
//! |---|---|
//! | `call`, `call_resources`, `open`, `value` | The operations of one call |
//! | `table`, `cached_value`, `chunks` | Cached values and the status of their chunks |
//! | `scan`, `write_marks` | Detection of local modifications |
//! | `push`, `pull`, `replica_read` | Transfers |
//! | `budget`, `eviction` | Memory limits |
//! | `locks`, `waits` | Local locks and deadlock detection |

mod budget;
mod cached_value;
mod call;
mod call_resources;
mod chunks;
mod eviction;
mod locks;
pub(super) mod metrics;
mod open;
mod pull;
mod push;
mod replica_read;
mod scan;
mod table;
#[cfg(test)]
mod tests;
mod value;
mod waits;
mod write_marks;

use std::sync::Arc;
use std::time::Duration;

use faasm_types::errno::Errno;
use faasm_types::id::{CallId, Name};
use faasm_util::budget::ByteBudget;
use faasm_util::quota::MappingQuota;
use faasm_wire::state::shards::StateKey;
use tokio::runtime::Handle;

use super::global::{GlobalLocks, GlobalTier};
use crate::access::{StateHost, StateProvider};
use budget::ValueCacheBudget;
use metrics::LocalTierMetrics;
use scan::HashPool;
use table::CacheKeyTable;
use waits::WaitGraph;

/// An unused cached value is evicted after one to two of these periods.
const IDLE_PERIOD: Duration = Duration::from_secs(300);

pub struct LocalTierSetup {
    pub global: Arc<dyn GlobalTier>,
    pub locks: Arc<dyn GlobalLocks>,
    /// The memory budget for all cached values.
    pub memory: Arc<ByteBudget>,
    /// The memory limit for each user's cached values, in bytes.
    pub user_memory: u64,
    /// The maximum number of cached values, each of which needs a file descriptor.
    pub max_values: usize,
    /// The number of threads that scan for modifications.
    pub threads: usize,
    /// How long an operation waits for a primary to reply.
    pub timeout: Duration,
    /// Runs background tasks and blocking work. It must have timers.
    pub runtime: Handle,
}

/// The handle to the local tier. Cheap to clone.
#[derive(Clone)]
pub struct LocalTier {
    shared: Arc<LocalTierShared>,
}

impl LocalTier {
    pub fn new(setup: LocalTierSetup) -> Self {
        let shared = Arc::new(LocalTierShared {
            global: setup.global,
            locks: setup.locks,
            budget: Arc::new(ValueCacheBudget::new(setup.memory, setup.user_memory)),
            metrics: Arc::new(LocalTierMetrics::register()),
            hash_pool: HashPool::new(setup.threads.max(1), setup.runtime.clone()),
            table: CacheKeyTable::default(),
            waits: WaitGraph::default(),
            file_quota: MappingQuota::new(setup.max_values),
            timeout: setup.timeout,
            runtime: setup.runtime,
        });
        Self { shared }
    }

    /// Returns a value's resident bytes and whether it is mapped, or `None` if it is not cached.
    pub fn residency(&self, key: &StateKey) -> Option<(u64, bool)> {
        let cached = self.shared.table.find(key)?.cached()?;
        let chunks = cached.chunks();
        Some((chunks.resident_bytes(), chunks.is_mapped()))
    }

    /// Drops the cached values of a removed user, because the name may be reused.
    pub fn forget_user(&self, user: &Name) {
        let shared = &self.shared;
        shared.table.invalidate_user(user.as_str());
        shared.metrics.set_value_count(shared.table.value_count());
    }

    /// Periodically evicts unused cached values, except for their unpushed changes. Never returns.
    pub async fn evict_idle_values(self) {
        loop {
            let mark = self.shared.table.now();
            tokio::time::sleep(IDLE_PERIOD).await;
            if let Err(error) = self.shared.evict_idle(mark).await {
                tracing::warn!(%error, "failed to evict idle cached values");
            }
        }
    }

    /// Returns the memory of unused cached values to the node's pool.
    pub async fn shrink(&self) -> Result<(), Errno> {
        self.shared.shrink().await
    }

    pub fn value_count(&self) -> usize {
        self.shared.table.value_count()
    }

    /// The memory used by cached values, in bytes.
    pub fn memory_used(&self) -> u64 {
        self.shared.budget.used()
    }
}

impl StateProvider for LocalTier {
    fn open(&self, call: CallId, user: &Name) -> Arc<dyn StateHost> {
        Arc::new(call::CallState::new(self.shared.clone(), call, user))
    }
}

/// The state that all calls share.
struct LocalTierShared {
    global: Arc<dyn GlobalTier>,
    locks: Arc<dyn GlobalLocks>,
    budget: Arc<ValueCacheBudget>,
    metrics: Arc<LocalTierMetrics>,
    hash_pool: HashPool,
    table: CacheKeyTable,
    waits: WaitGraph,
    /// Limits the number of cached values.
    file_quota: Arc<MappingQuota>,
    timeout: Duration,
    runtime: Handle,
}
