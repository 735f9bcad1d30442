//! Deadlock detection for local locks, using a wait-for graph. A wait that would deadlock fails
//! with `FAASM_EDEADLK`. Cycles among the calls on this node are found immediately. Cycles that
//! involve global locks are found by polling, within a few tenths of a second.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::LocalTierShared;
use super::locks::{LockAttempt, LockHolder};
use super::table::CopySlot;
use crate::errno::Errno;
use crate::id::CallId;
use crate::wire::locks::LockMode;

/// How often to check for cycles that involve global locks. A cycle must be seen twice, because one
/// check can count a lock as held while its release is in flight.
const LOOK: Duration = Duration::from_millis(100);

/// What a call waits for.
enum WaitEdge {
    /// A local lock, with the waiter's ticket.
    Lock(Arc<CopySlot>, u64),
    Child(CallId),
}

/// Which calls of this node wait for which others.
#[derive(Default)]
pub struct WaitGraph {
    graph: Mutex<WaitEdges>,
    /// Whether a task is polling for cycles.
    watched: AtomicBool,
}

#[derive(Default)]
struct WaitEdges {
    edges: HashMap<LockHolder, WaitEdge>,
    calls: HashMap<CallId, LockHolder>,
    numbers: u64,
}

impl WaitEdges {
    fn next(&self, who: LockHolder) -> Vec<LockHolder> {
        match self.edges.get(&who) {
            Some(WaitEdge::Lock(slot, number)) => slot.lock.blockers(*number),
            Some(WaitEdge::Child(child)) => self.calls.get(child).copied().into_iter().collect(),
            None => Vec::new(),
        }
    }

    /// Whether any call in `from` is or transitively waits for `target`.
    fn leads(&self, from: Vec<LockHolder>, wanted: LockHolder) -> bool {
        let mut seen: HashSet<LockHolder> = from.iter().copied().collect();
        let mut open = from;
        while let Some(who) = open.pop() {
            if who == wanted {
                return true;
            }
            open.extend(self.next(who).into_iter().filter(|next| seen.insert(*next)));
        }
        false
    }

    /// Follows a chain of awaited children to the first wait for a lock.
    fn first_in_line(&self, mut who: LockHolder) -> Option<(Arc<CopySlot>, u64)> {
        // The bound guards against a cycle of awaits.
        for _ in 0..self.calls.len() {
            match self.edges.get(&who)? {
                WaitEdge::Lock(slot, number) => return Some((slot.clone(), *number)),
                WaitEdge::Child(child) => who = *self.calls.get(child)?,
            }
        }
        None
    }
}

impl WaitGraph {
    /// Registers a call, so that waits for it can be followed.
    pub fn enter(&self, call: CallId, who: LockHolder) {
        self.graph.lock().calls.insert(call, who);
    }

    /// Removes a call that has terminated.
    pub fn exit(&self, call: CallId, who: LockHolder) {
        let mut graph = self.graph.lock();
        graph.edges.remove(&who);
        if graph.calls.get(&call) == Some(&who) {
            graph.calls.remove(&call);
        }
    }

    /// Records which child a call is awaiting, if any. If the child transitively waits for a lock
    /// that this call holds, the child's wait fails.
    pub fn awaits(&self, who: LockHolder, child: Option<CallId>) {
        let mut graph = self.graph.lock();
        let Some(child) = child else {
            graph.edges.remove(&who);
            return;
        };
        graph.edges.insert(who, WaitEdge::Child(child));
        if let Some(first) = graph.calls.get(&child).copied()
            && graph.leads(vec![first], who)
            && let Some((slot, number)) = graph.first_in_line(first)
        {
            slot.lock.fail(number);
        }
    }

    fn stand_in_line<'a>(
        &'a self,
        slot: &'a Arc<CopySlot>,
        who: LockHolder,
        mode: LockMode,
    ) -> Result<Option<WaitPlace<'a>>, Errno> {
        // The graph's lock keeps other calls from starting to wait. A concurrent release can only
        // break a cycle.
        let mut graph = self.graph.lock();
        graph.numbers += 1;
        let number = graph.numbers;
        let LockAttempt::InLine(told) = slot.lock.ask(who, mode, number)? else { return Ok(None) };
        graph.edges.insert(who, WaitEdge::Lock(slot.clone(), number));
        let waiting = WaitPlace { waits: self, slot, who, mode, number, told, over: false };
        let cycle = graph.leads(slot.lock.blockers(number), who);
        drop(graph);
        // Dropping `waiting` leaves the queue.
        if cycle { Err(Errno::DeadLk) } else { Ok(Some(waiting)) }
    }

    /// Returns the wait-for graph, or an empty one if no call is waiting for a lock.
    fn all(&self) -> BTreeMap<CallId, Vec<CallId>> {
        let graph = self.graph.lock();
        if !graph.edges.values().any(|edge| matches!(edge, WaitEdge::Lock(..))) {
            return BTreeMap::new();
        }
        let calls: HashMap<LockHolder, CallId> =
            graph.calls.iter().map(|(call, who)| (*who, *call)).collect();
        let call = |who: &LockHolder| calls.get(who).copied();
        let waits = graph.edges.keys().filter_map(|who| {
            let others: Vec<CallId> = graph.next(*who).iter().filter_map(call).collect();
            // Waits for calls on other nodes are known to the cluster.
            (!others.is_empty()).then_some((call(who)?, others))
        });
        waits.collect()
    }

    /// Returns the waits of these calls for local locks.
    fn for_locks(&self, calls: &[CallId]) -> Vec<(Arc<CopySlot>, u64)> {
        let graph = self.graph.lock();
        let wait = |call: &CallId| match graph.edges.get(graph.calls.get(call)?)? {
            WaitEdge::Lock(slot, number) => Some((slot.clone(), *number)),
            WaitEdge::Child(_) => None,
        };
        calls.iter().filter_map(wait).collect()
    }
}

impl LocalTierShared {
    /// Acquires a local lock. Dropping the future cancels the wait.
    pub async fn take(
        self: &Arc<Self>,
        slot: &Arc<CopySlot>,
        who: LockHolder,
        mode: LockMode,
    ) -> Result<(), Errno> {
        let Some(mut waiting) = self.waits.stand_in_line(slot, who, mode)? else { return Ok(()) };
        if !self.waits.watched.swap(true, Ordering::AcqRel) {
            self.runtime.spawn(self.clone().watch());
        }
        let told = (&mut waiting.told).await.unwrap_or(Err(Errno::DeadLk));
        waiting.over = true;
        self.waits.graph.lock().edges.remove(&who);
        told
    }

    /// Polls for cycles that involve global locks, for as long as calls wait for local locks.
    async fn watch(self: Arc<Self>) {
        let mut seen = Vec::new();
        loop {
            tokio::time::sleep(LOOK).await;
            let mut waits = self.waits.all();
            if waits.is_empty() {
                self.waits.watched.store(false, Ordering::Release);
                // A call that has just started to wait may be relying on this task.
                waits = self.waits.all();
                if waits.is_empty() || self.waits.watched.swap(true, Ordering::AcqRel) {
                    return;
                }
            }
            let circle = self.waits.for_locks(&self.locks.circle(waits).await);
            let numbers: Vec<u64> = circle.iter().map(|(_, number)| *number).collect();
            if let Some((slot, number)) = circle.first()
                && numbers == seen
            {
                slot.lock.fail(*number);
            }
            seen = numbers;
        }
    }
}

/// A position in a lock's queue. Dropping it leaves the queue.
struct WaitPlace<'a> {
    waits: &'a WaitGraph,
    slot: &'a Arc<CopySlot>,
    who: LockHolder,
    mode: LockMode,
    number: u64,
    told: oneshot::Receiver<Result<(), Errno>>,
    over: bool,
}

impl Drop for WaitPlace<'_> {
    fn drop(&mut self) {
        if self.over {
            return;
        }
        // A cycle check must see both the queue entry and the edge, or neither.
        let mut graph = self.waits.graph.lock();
        graph.edges.remove(&self.who);
        // The lock may have been granted just now.
        self.told.close();
        let granted = matches!(self.told.try_recv(), Ok(Ok(())));
        self.slot.lock.leave(self.who, self.mode, self.number, granted);
    }
}
