//! What this node knows about a function: its instances, and how long its calls take.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm_telemetry::call_counts::CallCounts;
use faasm_types::id::NodeId;
use parking_lot::Mutex;

/// How long a node is avoided after it reports that it has reached a function's instance limit.
const FULL_NODE_BACKOFF: Duration = Duration::from_millis(100);
/// Sending a call and receiving its outcome take its origin about this long, in nanoseconds.
const FORWARDING_NS: u32 = 50_000;
/// Longer calls count as this long, so that one preempted call does not outweigh many brief ones.
const MAX_DURATION_NS: u32 = 1_000_000;
/// The weight of one call in the average is the reciprocal of this.
const AVERAGED_CALLS: u32 = 32;

/// A function's instances on this node, and the other nodes that have reached its instance limit.
#[derive(Debug, Default)]
pub struct FunctionUsage {
    /// The calls that have completed here since the last scrape of the metrics.
    pub completed: CallCounts,
    live: AtomicUsize,
    /// The moving average of the durations here, in nanoseconds; 0 before the first call.
    duration_ns: AtomicU32,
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

    /// Records how long a call has run on this node. A concurrent update may be lost.
    pub fn record_duration(&self, duration: Duration) {
        let sample = duration.as_nanos().clamp(1, MAX_DURATION_NS.into()) as u32;
        let average = match self.duration_ns.load(Ordering::Relaxed) {
            0 => MAX_DURATION_NS,
            previous => previous - previous / AVERAGED_CALLS + sample / AVERAGED_CALLS,
        };
        self.duration_ns.store(average, Ordering::Relaxed);
    }

    /// Whether its recent calls have taken less time than forwarding them would have.
    pub fn is_brief(&self) -> bool {
        (1..FORWARDING_NS).contains(&self.duration_ns.load(Ordering::Relaxed))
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
