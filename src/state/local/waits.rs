//! Deadlock detection for local locks, using a wait-for graph. A wait that would deadlock fails
//! with `FAASM_EDEADLK`. Cycles among the calls on this node are found immediately. Cycles that
//! involve global locks are found by polling, within a few tenths of a second.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use faasm_types::errno::Errno;
use faasm_types::id::CallId;
use faasm_wire::consensus::locks::LockMode;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::LocalTierShared;
use super::locks::{LocalLockAttempt, LockHolder};
use super::table::CacheKeySlot;

/// How often to check for cycles that involve global locks. A cycle must be seen twice, because one
/// check can count a lock as held while its release is in flight.
const CYCLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// What a call waits for.
enum WaitEdge {
    /// A local lock, with the waiter's ticket.
    Lock(Arc<CacheKeySlot>, u64),
    Child(CallId),
}

/// Which calls of this node wait for which others.
#[derive(Default)]
pub struct WaitGraph {
    graph: Mutex<WaitEdges>,
    /// Whether a task is polling for cycles.
    detector_running: AtomicBool,
}

#[derive(Default)]
struct WaitEdges {
    edges: HashMap<LockHolder, WaitEdge>,
    calls: HashMap<CallId, LockHolder>,
    last_ticket: u64,
}

impl WaitEdges {
    fn blockers(&self, holder: LockHolder) -> Vec<LockHolder> {
        match self.edges.get(&holder) {
            Some(WaitEdge::Lock(slot, ticket)) => slot.lock.blockers(*ticket),
            Some(WaitEdge::Child(child)) => self.calls.get(child).copied().into_iter().collect(),
            None => Vec::new(),
        }
    }

    /// Whether any call in `from` is or transitively waits for `target`.
    fn reaches(&self, from: Vec<LockHolder>, target: LockHolder) -> bool {
        let mut seen: HashSet<LockHolder> = from.iter().copied().collect();
        let mut stack = from;
        while let Some(holder) = stack.pop() {
            if holder == target {
                return true;
            }
            stack.extend(self.blockers(holder).into_iter().filter(|next| seen.insert(*next)));
        }
        false
    }

    /// Follows a chain of awaited children to the first wait for a lock.
    fn first_lock_wait(&self, mut holder: LockHolder) -> Option<(Arc<CacheKeySlot>, u64)> {
        // The bound guards against a cycle of awaits.
        for _ in 0..self.calls.len() {
            match self.edges.get(&holder)? {
                WaitEdge::Lock(slot, ticket) => return Some((slot.clone(), *ticket)),
                WaitEdge::Child(child) => holder = *self.calls.get(child)?,
            }
        }
        None
    }
}

impl WaitGraph {
    /// Registers a call, so that waits for it can be followed.
    pub fn register(&self, call: CallId, holder: LockHolder) {
        self.graph.lock().calls.insert(call, holder);
    }

    /// Removes a call that has terminated.
    pub fn unregister(&self, call: CallId, holder: LockHolder) {
        let mut graph = self.graph.lock();
        graph.edges.remove(&holder);
        if graph.calls.get(&call) == Some(&holder) {
            graph.calls.remove(&call);
        }
    }

    /// Records which child a call is awaiting, if any. If the child transitively waits for a lock
    /// that this call holds, the child's wait fails.
    pub fn set_awaited_child(&self, holder: LockHolder, child: Option<CallId>) {
        let mut graph = self.graph.lock();
        let Some(child) = child else {
            graph.edges.remove(&holder);
            return;
        };
        graph.edges.insert(holder, WaitEdge::Child(child));
        if let Some(first) = graph.calls.get(&child).copied()
            && graph.reaches(vec![first], holder)
            && let Some((slot, ticket)) = graph.first_lock_wait(first)
        {
            slot.lock.fail_waiter(ticket);
        }
    }

    fn enqueue<'a>(
        &'a self,
        slot: &'a Arc<CacheKeySlot>,
        holder: LockHolder,
        mode: LockMode,
    ) -> Result<Option<LocalLockWaitGuard<'a>>, Errno> {
        // The graph's lock keeps other calls from starting to wait. A concurrent release can only
        // break a cycle.
        let mut graph = self.graph.lock();
        graph.last_ticket += 1;
        let ticket = graph.last_ticket;
        let attempt = slot.lock.acquire_or_enqueue(holder, mode, ticket)?;
        let LocalLockAttempt::Queued(result) = attempt else { return Ok(None) };
        graph.edges.insert(holder, WaitEdge::Lock(slot.clone(), ticket));
        let waiting =
            LocalLockWaitGuard { waits: self, slot, holder, mode, ticket, result, finished: false };
        let cycle = graph.reaches(slot.lock.blockers(ticket), holder);
        drop(graph);
        // Dropping `waiting` leaves the queue.
        if cycle { Err(Errno::DeadLk) } else { Ok(Some(waiting)) }
    }

    /// Returns the wait-for graph, or an empty one if no call is waiting for a lock.
    fn snapshot(&self) -> BTreeMap<CallId, Vec<CallId>> {
        let graph = self.graph.lock();
        if !graph.edges.values().any(|edge| matches!(edge, WaitEdge::Lock(..))) {
            return BTreeMap::new();
        }
        let calls: HashMap<LockHolder, CallId> =
            graph.calls.iter().map(|(call, holder)| (*holder, *call)).collect();
        let call = |holder: &LockHolder| calls.get(holder).copied();
        let waits = graph.edges.keys().filter_map(|holder| {
            let others: Vec<CallId> = graph.blockers(*holder).iter().filter_map(call).collect();
            // Waits for calls on other nodes are known to the cluster.
            (!others.is_empty()).then_some((call(holder)?, others))
        });
        waits.collect()
    }

    /// Returns the waits of these calls for local locks.
    fn lock_waits(&self, calls: &[CallId]) -> Vec<(Arc<CacheKeySlot>, u64)> {
        let graph = self.graph.lock();
        let wait = |call: &CallId| match graph.edges.get(graph.calls.get(call)?)? {
            WaitEdge::Lock(slot, ticket) => Some((slot.clone(), *ticket)),
            WaitEdge::Child(_) => None,
        };
        calls.iter().filter_map(wait).collect()
    }
}

impl LocalTierShared {
    /// Acquires a local lock. Dropping the future cancels the wait.
    pub async fn acquire_local_lock(
        self: &Arc<Self>,
        slot: &Arc<CacheKeySlot>,
        holder: LockHolder,
        mode: LockMode,
    ) -> Result<(), Errno> {
        let Some(mut waiting) = self.waits.enqueue(slot, holder, mode)? else { return Ok(()) };
        if !self.waits.detector_running.swap(true, Ordering::AcqRel) {
            self.runtime.spawn(self.clone().detect_cycles());
        }
        let result = (&mut waiting.result).await.unwrap_or(Err(Errno::DeadLk));
        waiting.finished = true;
        self.waits.graph.lock().edges.remove(&holder);
        result
    }

    /// Polls for cycles that involve global locks, for as long as calls wait for local locks.
    async fn detect_cycles(self: Arc<Self>) {
        let mut seen = Vec::new();
        loop {
            tokio::time::sleep(CYCLE_CHECK_INTERVAL).await;
            let mut waits = self.waits.snapshot();
            if waits.is_empty() {
                self.waits.detector_running.store(false, Ordering::Release);
                // A call that has just started to wait may be relying on this task.
                waits = self.waits.snapshot();
                if waits.is_empty() || self.waits.detector_running.swap(true, Ordering::AcqRel) {
                    return;
                }
            }
            let cycle = self.waits.lock_waits(&self.locks.find_cycle(waits).await);
            let tickets: Vec<u64> = cycle.iter().map(|(_, ticket)| *ticket).collect();
            if let Some((slot, ticket)) = cycle.first()
                && tickets == seen
            {
                slot.lock.fail_waiter(*ticket);
            }
            seen = tickets;
        }
    }
}

/// A position in a lock's queue. Dropping it leaves the queue.
struct LocalLockWaitGuard<'a> {
    waits: &'a WaitGraph,
    slot: &'a Arc<CacheKeySlot>,
    holder: LockHolder,
    mode: LockMode,
    ticket: u64,
    result: oneshot::Receiver<Result<(), Errno>>,
    finished: bool,
}

impl Drop for LocalLockWaitGuard<'_> {
    fn drop(&mut self) {
        if self.finished {
            return;
        }
        // A cycle check must see both the queue entry and the edge, or neither.
        let mut graph = self.waits.graph.lock();
        graph.edges.remove(&self.holder);
        // The lock may have been granted just now.
        self.result.close();
        let granted = matches!(self.result.try_recv(), Ok(Ok(())));
        self.slot.lock.cancel_wait(self.holder, self.mode, self.ticket, granted);
    }
}
