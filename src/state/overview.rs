//! Cluster-wide views of the state for operators: values, caches, shards and locks.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;

use super::State;
use super::global::StateError;
use crate::consensus::Consensus;
use crate::consensus::locks::table::LockSnapshot;
use crate::id::NodeId;
use crate::wire::shards::{SHARDS, ShardEntry, ShardId, StateKey};
use crate::wire::state::{ListValues, ListedValue};

/// How long a listing waits for shards that are not being served.
const SOON: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);
/// The maximum number of locks in a listing.
const MAX_LOCKS: usize = 50_000;

/// A value's presence in the cache of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeCopy {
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
    fn list(
        &self,
        list: ListValues,
        by: Instant,
    ) -> BoxFuture<'_, Result<Vec<ListedValue>, StateError>>;

    /// Lists the nodes that cache a value. Nodes that do not reply in time are omitted.
    fn copies(&self, key: Arc<StateKey>, by: Instant) -> BoxFuture<'_, Vec<NodeCopy>>;

    /// The shard table, which is empty until it is initialised.
    fn shards(&self, by: Instant) -> BoxFuture<'_, Result<ShardRows, StateError>>;

    /// Lists the global locks in key order.
    fn locks(&self, by: Instant) -> BoxFuture<'_, Result<Vec<LockSnapshot>, StateError>>;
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
    async fn catch_up(&self, what: &str, by: Instant) -> Result<(), StateError> {
        let known = self.consensus.read_barrier(by).await;
        known.map(drop).map_err(|error| StateError::Unavailable(format!("{what}: {error}")))
    }
}

impl StateOverview for NodeOverview {
    fn list(
        &self,
        list: ListValues,
        by: Instant,
    ) -> BoxFuture<'_, Result<Vec<ListedValue>, StateError>> {
        Box::pin(async move {
            // After a start or a failover, some shards are served only a moment later.
            let soon = by.min(Instant::now() + SOON);
            loop {
                let (values, served) = self.state.list(list.clone(), by).await;
                match complete(served) {
                    Ok(()) => return Ok(values),
                    Err(error) if Instant::now() >= soon => return Err(error),
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
            }
        })
    }

    fn copies(&self, key: Arc<StateKey>, by: Instant) -> BoxFuture<'_, Vec<NodeCopy>> {
        Box::pin(async move {
            let copies = self.state.copies(&key, by).await;
            let copy = |(node, bytes, mapped)| NodeCopy { node, bytes, mapped };
            copies.into_iter().map(copy).collect()
        })
    }

    fn shards(&self, by: Instant) -> BoxFuture<'_, Result<ShardRows, StateError>> {
        Box::pin(async move {
            self.catch_up("failed to list shards", by).await?;
            Ok(self.consensus.shards().iter().map(|(id, shard)| (id, shard.clone())).collect())
        })
    }

    fn locks(&self, by: Instant) -> BoxFuture<'_, Result<Vec<LockSnapshot>, StateError>> {
        Box::pin(async move {
            self.catch_up("failed to list locks", by).await?;
            let locks = self.consensus.locks(MAX_LOCKS, by).await;
            locks.map_err(|error| StateError::Unavailable(format!("failed to list locks: {error}")))
        })
    }
}

/// Fails if a listing lacks shards, because it would otherwise look complete.
fn complete(served: u32) -> Result<(), StateError> {
    if served >= u32::from(SHARDS) {
        return Ok(());
    }
    let why = format!("only {served} of {SHARDS} shards are available");
    Err(StateError::Unavailable(why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_with_holes_is_an_error() {
        assert_eq!(complete(128), Ok(()));
        let error = complete(127).unwrap_err().to_string();
        assert!(error.contains("127 of 128"), "{error}");
    }
}
