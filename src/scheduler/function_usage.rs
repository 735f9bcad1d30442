//! The instance limit of a function.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm_telemetry::call_counts::CallCounts;
use faasm_types::id::NodeId;
use parking_lot::Mutex;

/// How long a node is avoided after it reports that it has reached a function's instance limit.
const FULL_NODE_BACKOFF: Duration = Duration::from_millis(100);

/// A function's instances on this node, and the other nodes that have reached its instance limit.
#[derive(Debug, Default)]
pub struct FunctionUsage {
    /// The calls that have completed here since the last scrape of the metrics.
    pub completed: CallCounts,
    live: AtomicUsize,
    /// The length of `full`, which can be read without the lock.
    full_count: AtomicUsize,
    /// The nodes at the limit, and when each reported it.
    full: Mutex<Vec<(NodeId, Instant)>>,
}

impl FunctionUsage {
    /// Takes a permit for one more instance, unless the function has reached `limit`.
    pub fn try_acquire(self: &Arc<Self>, limit: u32) -> Option<FunctionPermit> {
        let limit = limit as usize;
        let update = |n| (n < limit).then_some(n + 1);
        self.live.try_update(Ordering::SeqCst, Ordering::SeqCst, update).ok()?;
        Some(FunctionPermit(self.clone()))
    }

    /// The number of instances on this node.
    pub fn live(&self) -> usize {
        self.live.load(Ordering::SeqCst)
    }

    /// Records that a node has reached the function's limit.
    pub fn mark_full(&self, node: NodeId, now: Instant) {
        let mut full = self.full.lock();
        full.retain(|(other, since)| *other != node && now < *since + FULL_NODE_BACKOFF);
        full.push((node, now));
        self.full_count.store(full.len(), Ordering::SeqCst);
    }

    /// The other nodes that are known to have reached the limit.
    pub fn full(&self, now: Instant) -> Vec<NodeId> {
        if self.full_count.load(Ordering::SeqCst) == 0 {
            return Vec::new();
        }
        let mut full = self.full.lock();
        full.retain(|(_, since)| now < *since + FULL_NODE_BACKOFF);
        self.full_count.store(full.len(), Ordering::SeqCst);
        full.iter().map(|(node, _)| *node).collect()
    }
}

/// Counts one instance against its function's limit on this node.
pub struct FunctionPermit(Arc<FunctionUsage>);

impl Drop for FunctionPermit {
    fn drop(&mut self) {
        self.0.live.fetch_sub(1, Ordering::SeqCst);
    }
}
