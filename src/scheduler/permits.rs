//! The permits that calls hold on a node. Each is returned to the scheduler when it is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use faasm_telemetry::call_counts::CallCounts;
use faasm_types::id::NodeId;
use parking_lot::Mutex;

use super::SchedulerInner;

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

/// Counts a started call in the node's load. Dropping it dispatches the queued calls that were
/// waiting for this call to complete.
pub struct CallLoadGuard {
    inner: Arc<SchedulerInner>,
    running: bool,
}

impl CallLoadGuard {
    /// Records whether the call is running or waiting.
    pub fn set_running(&mut self, running: bool) {
        match (std::mem::replace(&mut self.running, running), running) {
            (false, true) => _ = self.inner.running.fetch_add(1, Ordering::SeqCst),
            (true, false) => _ = self.inner.running.fetch_sub(1, Ordering::SeqCst),
            _ => {}
        }
    }
}

impl Drop for CallLoadGuard {
    fn drop(&mut self) {
        self.set_running(false);
        self.inner.live.fetch_sub(1, Ordering::SeqCst);
        self.inner.dispatch_queued();
    }
}

/// A call in flight to another node. It counts against that node's capacity until it is dropped.
pub struct RemotePermit(pub(super) Arc<SchedulerInner>, pub(super) NodeId);

impl RemotePermit {
    pub fn node(&self) -> NodeId {
        self.1
    }
}

impl Drop for RemotePermit {
    fn drop(&mut self) {
        self.0.views.lock().record_completed(self.1);
    }
}

/// The number of run permits that a user's calls hold on this node.
#[derive(Debug, Default)]
pub struct UserRunPermits(pub(super) AtomicUsize);

/// The right to run a call. Dropping it releases the permit and dispatches a queued call.
pub struct RunPermit {
    pub(super) inner: Arc<SchedulerInner>,
    pub(super) user_permits: Arc<UserRunPermits>,
    /// Whether a drop dispatches queued calls; false until the permit is handed to a call.
    pub(super) dispatch_on_drop: bool,
}

impl RunPermit {
    /// Counts the call that holds this permit as started and running.
    pub fn start_call(&self) -> CallLoadGuard {
        self.inner.live.fetch_add(1, Ordering::SeqCst);
        self.inner.running.fetch_add(1, Ordering::SeqCst);
        CallLoadGuard { inner: self.inner.clone(), running: true }
    }
}

impl Drop for RunPermit {
    fn drop(&mut self) {
        self.user_permits.0.fetch_sub(1, Ordering::SeqCst);
        self.inner.run_permits.release();
        if self.dispatch_on_drop {
            self.inner.dispatch_queued();
        }
    }
}

/// The right to hold one instance on this node.
pub struct InstancePermit(pub(super) Arc<SchedulerInner>);

impl Drop for InstancePermit {
    fn drop(&mut self) {
        self.0.instance_permits.release();
    }
}
