//! Cluster-wide views of the state for operators: values, caches, shards and locks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_consensus::Consensus;
use faasm_consensus::locks::table::LockStatus;
use faasm_types::id::NodeId;
use faasm_wire::state::shards::{SHARDS, ShardEntry, ShardId, StateKey};
use faasm_wire::state::{ListValues, ListedValue};
use futures_util::future::BoxFuture;

use super::State;
use super::global::{StateError, StateFuture};

/// How long a listing waits for shards that are not being served.
const UNSERVED_SHARD_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The maximum number of locks in a listing.
const MAX_LOCKS: usize = 50_000;

/// A value's presence in the cache of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CachedValueInfo {
    pub node: NodeId,
    /// Resident bytes.
    pub bytes: u64,
    /// Whether a running function has it mapped.
    pub mapped: bool,
}

/// All shards, in order.
pub type ShardRows = Vec<(ShardId, Arc<ShardEntry>)>;

pub trait StateOverview: Send + Sync + 'static {
    /// Lists values in key order. Fails unless every shard is covered.
    fn list(&self, list: ListValues, deadline: Instant) -> StateFuture<'_, Vec<ListedValue>>;

    /// Lists the nodes that cache a value. Nodes that do not reply in time are omitted.
    fn cached_on(
        &self,
        key: Arc<StateKey>,
        deadline: Instant,
    ) -> BoxFuture<'_, Vec<CachedValueInfo>>;

    /// The shard table, which is empty until it is initialised.
    fn shards(&self, deadline: Instant) -> StateFuture<'_, ShardRows>;

    /// Lists the global locks in key order.
    fn locks(&self, deadline: Instant) -> StateFuture<'_, Vec<LockStatus>>;
}

/// Implements [`StateOverview`] by querying the other nodes.
#[derive(Clone)]
pub struct NodeOverview {
    state: State,
    consensus: Consensus,
}

impl NodeOverview {
    pub fn new(state: State, consensus: Consensus) -> Self {
        Self { state, consensus }
    }

    /// Waits for a Raft read barrier. Without a majority, this node's view might be stale.
    async fn catch_up(&self, what: &str, deadline: Instant) -> Result<(), StateError> {
        let barrier = self.consensus.read_barrier(deadline).await;
        barrier.map(drop).map_err(|error| StateError::Unavailable(format!("{what}: {error}")))
    }
}

impl StateOverview for NodeOverview {
    fn list(&self, list: ListValues, deadline: Instant) -> StateFuture<'_, Vec<ListedValue>> {
        Box::pin(async move {
            // After a start or a failover, some shards are served only a moment later.
            let retry_until = deadline.min(Instant::now() + UNSERVED_SHARD_TIMEOUT);
            loop {
                let (values, served) = self.state.list(list.clone(), deadline).await;
                match check_complete(served) {
                    Ok(()) => return Ok(values),
                    Err(error) if Instant::now() >= retry_until => return Err(error),
                    Err(_) => tokio::time::sleep(RETRY_DELAY).await,
                }
            }
        })
    }

    fn cached_on(
        &self,
        key: Arc<StateKey>,
        deadline: Instant,
    ) -> BoxFuture<'_, Vec<CachedValueInfo>> {
        Box::pin(async move {
            let cached = self.state.cached_on(&key, deadline).await;
            let to_info = |(node, bytes, mapped)| CachedValueInfo { node, bytes, mapped };
            cached.into_iter().map(to_info).collect()
        })
    }

    fn shards(&self, deadline: Instant) -> StateFuture<'_, ShardRows> {
        Box::pin(async move {
            self.catch_up("failed to list shards", deadline).await?;
            Ok(self.consensus.shards().iter().map(|(id, shard)| (id, shard.clone())).collect())
        })
    }

    fn locks(&self, deadline: Instant) -> StateFuture<'_, Vec<LockStatus>> {
        Box::pin(async move {
            self.catch_up("failed to list locks", deadline).await?;
            let locks = self.consensus.locks(MAX_LOCKS, deadline).await;
            locks.map_err(|error| StateError::Unavailable(format!("failed to list locks: {error}")))
        })
    }
}

/// Fails if a listing lacks shards, because it would otherwise look complete.
fn check_complete(served: u32) -> Result<(), StateError> {
    if served >= u32::from(SHARDS) {
        return Ok(());
    }
    let reason = format!("only {served} of {SHARDS} shards are available");
    Err(StateError::Unavailable(reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_listing_is_an_error() {
        assert_eq!(check_complete(128), Ok(()));
        let error = check_complete(127).unwrap_err().to_string();
        assert!(error.contains("127 of 128"), "{error}");
    }
}
