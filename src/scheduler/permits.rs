//! The permits that calls hold on a node: each reports to the scheduler by itself when it is
//! dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::SchedulerInner;
use crate::id::NodeId;

/// How long a node counts as full for a function after it said so.
const FULL: Duration = Duration::from_millis(100);

/// How many instances of a function live on this node, and which other nodes have reached its
/// limit.
#[derive(Debug, Default)]
pub struct FunctionBook {
    live: AtomicUsize,
    /// How many of them there are, and since when.
    full_nodes: AtomicUsize,
    full: Mutex<Vec<(NodeId, Instant)>>,
}

impl FunctionBook {
    /// Counts one more instance, unless the function has reached `limit`.
    pub fn try_enter(self: &Arc<Self>, limit: u32) -> Option<FunctionPermit> {
        let limit = limit as usize;
        let update = |n| (n < limit).then_some(n + 1);
        self.live.try_update(Ordering::SeqCst, Ordering::SeqCst, update).ok()?;
        Some(FunctionPermit(self.clone()))
    }

    /// How many instances live here.
    pub fn live(&self) -> usize {
        self.live.load(Ordering::SeqCst)
    }

    /// A node has reached the function's limit.
    pub fn note_full(&self, node: NodeId, now: Instant) {
        let mut full = self.full.lock();
        full.retain(|(other, since)| *other != node && now < *since + FULL);
        full.push((node, now));
        self.full_nodes.store(full.len(), Ordering::SeqCst);
    }

    /// The other nodes that are known to have reached the limit.
    pub fn full(&self, now: Instant) -> Vec<NodeId> {
        if self.full_nodes.load(Ordering::SeqCst) == 0 {
            return Vec::new();
        }
        let mut full = self.full.lock();
        full.retain(|(_, since)| now < *since + FULL);
        self.full_nodes.store(full.len(), Ordering::SeqCst);
        full.iter().map(|(node, _)| *node).collect()
    }
}

/// One of the instances that a function may have on this node.
pub struct FunctionPermit(Arc<FunctionBook>);

impl Drop for FunctionPermit {
    fn drop(&mut self) {
        self.0.live.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Counts a call that has begun in the node's load. Dropping it starts what waited for its end.
pub struct RunPermit {
    inner: Arc<SchedulerInner>,
    running: bool,
}

impl RunPermit {
    /// Says whether the call runs or waits.
    pub fn set_running(&mut self, running: bool) {
        match (std::mem::replace(&mut self.running, running), running) {
            (false, true) => _ = self.inner.running.fetch_add(1, Ordering::SeqCst),
            (true, false) => _ = self.inner.running.fetch_sub(1, Ordering::SeqCst),
            _ => {}
        }
    }
}

impl Drop for RunPermit {
    fn drop(&mut self) {
        self.set_running(false);
        self.inner.live.fetch_sub(1, Ordering::SeqCst);
        SchedulerInner::pump(&self.inner);
    }
}

/// A start on its way to another node. Until it is dropped, it counts against that node's room.
pub struct RemotePermit(pub(super) Arc<SchedulerInner>, pub(super) NodeId);

impl RemotePermit {
    /// The other node.
    pub fn node(&self) -> NodeId {
        self.1
    }
}

impl Drop for RemotePermit {
    fn drop(&mut self) {
        self.0.views.lock().answered(self.1);
    }
}

/// How many slots of this node a user's calls hold.
#[derive(Debug, Default)]
pub struct UserSlots(pub(super) AtomicUsize);

/// The right to run. Dropping it returns the slot, and starts a call that waits for one.
pub struct SlotPermit {
    pub(super) inner: Arc<SchedulerInner>,
    pub(super) holding: Arc<UserSlots>,
    /// Whether returning the slot starts what waits. It does not when nothing could start with it a
    /// moment ago.
    pub(super) pumps: bool,
}

impl SlotPermit {
    /// The call that holds this slot begins to run.
    pub fn run(&self) -> RunPermit {
        self.inner.live.fetch_add(1, Ordering::SeqCst);
        self.inner.running.fetch_add(1, Ordering::SeqCst);
        RunPermit { inner: self.inner.clone(), running: true }
    }
}

impl Drop for SlotPermit {
    fn drop(&mut self) {
        self.holding.0.fetch_sub(1, Ordering::SeqCst);
        self.inner.slots.give();
        if self.pumps {
            SchedulerInner::pump(&self.inner);
        }
    }
}

/// The right to hold one instance. Dropping it returns the place.
pub struct InstancePermit(pub(super) Arc<SchedulerInner>);

impl Drop for InstancePermit {
    fn drop(&mut self) {
        self.0.places.give();
    }
}
