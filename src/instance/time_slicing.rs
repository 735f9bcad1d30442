//! Fairness between CPU-bound guests, as in a two-level feedback queue. Long-running calls take
//! turns with a fixed number of permits, so that a new call never queues behind all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use faasm_util::coop::yield_now;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A call becomes long-running after this many slices of [`TICK`](super::ticker::TICK) without
/// blocking. Slices are counted instead of elapsed time, so that queueing does not count.
const LONG_RUNNING_SLICES: u32 = 20;

/// Counts a node's ticks, each of which ends the current time slices. The count wraps around.
#[derive(Default)]
pub struct TickClock(AtomicU32);

impl TickClock {
    pub fn now(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    pub fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// What to do with a guest at the end of a slice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SliceAction {
    /// Yield to other guests.
    Yield,
    /// Report that the call has become long-running, then wait for a permit.
    BecomeLongRunning,
    WaitForPermit,
}

/// Counts the time slices that a call has used since it last blocked. Pure.
#[derive(Debug, Default)]
pub struct SliceCounter {
    slices: u32,
    is_long_running: bool,
}

impl SliceCounter {
    pub fn on_slice_end(&mut self) -> SliceAction {
        self.slices = self.slices.saturating_add(1);
        if self.is_long_running {
            SliceAction::WaitForPermit
        } else if self.slices >= LONG_RUNNING_SLICES {
            self.is_long_running = true;
            SliceAction::BecomeLongRunning
        } else {
            SliceAction::Yield
        }
    }

    /// Restarts the count after a wait. A long-running call stays long-running.
    pub fn reset(&mut self) {
        self.slices = 0;
    }
}

/// The permits for long-running calls: one per worker, granted in FIFO order.
pub struct LongCallGate {
    permits: Arc<Semaphore>,
    workers: usize,
    /// The number of long-running calls that are not blocked, and the total of their claims.
    claimants: AtomicUsize,
    claimed: AtomicUsize,
    /// The number of permits granted so far.
    #[cfg(test)]
    pub turns: std::sync::atomic::AtomicU64,
}

impl LongCallGate {
    pub fn new(workers: usize) -> Arc<Self> {
        Arc::new(Self {
            permits: Arc::new(Semaphore::new(workers)),
            workers,
            claimants: AtomicUsize::new(0),
            claimed: AtomicUsize::new(0),
            #[cfg(test)]
            turns: Default::default(),
        })
    }

    pub fn workers(&self) -> usize {
        self.workers
    }

    /// Whether a call with the claim `own` may use `requested` workers. It may always use one, any
    /// that other long-running calls do not claim, or an equal share of all workers.
    pub fn allows(&self, own: Option<&WorkerClaim>, requested: usize) -> bool {
        let own = own.map_or(0, |claim| claim.workers);
        let claimed = self.claimed.load(Ordering::Relaxed).saturating_sub(own);
        let calls = self.claimants.load(Ordering::Relaxed) + usize::from(own == 0);
        requested <= 1 || claimed + requested <= self.workers || requested * calls <= self.workers
    }
}

/// The number of workers that a long-running call currently wants.
pub struct WorkerClaim {
    gate: Arc<LongCallGate>,
    workers: usize,
}

impl WorkerClaim {
    pub fn new(gate: Arc<LongCallGate>, workers: usize) -> Self {
        let mut claim = Self { gate, workers: 0 };
        claim.set(workers);
        claim
    }

    /// Updates the claim, which is 0 while the call is blocked.
    pub fn set(&mut self, workers: usize) {
        let before = std::mem::replace(&mut self.workers, workers);
        if before != workers {
            let calls = usize::from(workers > 0).wrapping_sub(usize::from(before > 0));
            self.gate.claimants.fetch_add(calls, Ordering::Relaxed);
            self.gate.claimed.fetch_add(workers.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for WorkerClaim {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Holds a long-running call's permit, when it has one.
#[derive(Default)]
pub struct LongCallPermit {
    held: Mutex<Option<OwnedSemaphorePermit>>,
}

impl LongCallPermit {
    /// Releases the permit, when the call blocks or its slice ends.
    pub fn release(&self) {
        self.held.lock().take();
    }

    /// Yields, releases the permit and waits for the next free one. Dropping the future leaves the
    /// queue.
    pub async fn requeue(self: Arc<Self>, gate: Arc<LongCallGate>) {
        // Yield first: the task that receives the permit runs ahead of everything queued on this
        // worker, so the queued tasks must have had their turn.
        yield_now().await;
        self.release();
        // The semaphore is never closed.
        if let Ok(permit) = gate.permits.clone().acquire_owned().await {
            #[cfg(test)]
            gate.turns.fetch_add(1, Ordering::SeqCst);
            *self.held.lock() = Some(permit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_call_becomes_long_running_once_and_stays_so() {
        let mut counter = SliceCounter::default();
        let mut turns = |count: u32| (0..count).map(|_| counter.on_slice_end()).collect::<Vec<_>>();
        assert_eq!(
            turns(LONG_RUNNING_SLICES - 1),
            vec![SliceAction::Yield; LONG_RUNNING_SLICES as usize - 1]
        );
        assert_eq!(
            turns(3),
            [
                SliceAction::BecomeLongRunning,
                SliceAction::WaitForPermit,
                SliceAction::WaitForPermit
            ]
        );
        counter.reset();
        assert_eq!(counter.on_slice_end(), SliceAction::WaitForPermit);
    }

    #[test]
    fn a_call_that_waits_now_and_then_is_not_long_running() {
        let mut counter = SliceCounter::default();
        for _ in 0..5 {
            for _ in 0..LONG_RUNNING_SLICES - 1 {
                assert_eq!(counter.on_slice_end(), SliceAction::Yield);
            }
            counter.reset();
        }
    }

    #[test]
    fn a_call_may_use_the_workers_that_others_leave_and_an_equal_part_of_all() {
        let gate = LongCallGate::new(8);
        let max_workers =
            |own| (1..99).take_while(|requested| gate.allows(own, *requested)).count();
        let threaded = WorkerClaim::new(gate.clone(), 8);
        assert_eq!((max_workers(Some(&threaded)), max_workers(None)), (8, 4));
        let mut other = WorkerClaim::new(gate.clone(), 1);
        assert_eq!(max_workers(Some(&threaded)), 7);
        other.set(8);
        assert_eq!(max_workers(Some(&threaded)), 4);
        let crowd: Vec<_> = (0..20).map(|_| WorkerClaim::new(gate.clone(), 1)).collect();
        assert_eq!(max_workers(Some(&threaded)), 1);
        drop((crowd, other));
        assert_eq!(max_workers(Some(&threaded)), 8);
    }

    #[test]
    fn permits_are_granted_in_fifo_order() {
        let gate = LongCallGate::new(1);
        let calls: Vec<Arc<LongCallPermit>> = (0..3).map(|_| Arc::default()).collect();
        let mut waits: Vec<_> =
            calls.iter().map(|call| Box::pin(call.clone().requeue(gate.clone()))).collect();
        for _ in 0..2 {
            for wait in &mut waits {
                wait.as_mut().now_or_never();
            }
        }
        let holders = || calls.iter().map(|c| c.held.lock().is_some()).collect::<Vec<_>>();
        assert_eq!(holders(), [true, false, false]);
        waits[0] = Box::pin(calls[0].clone().requeue(gate.clone()));
        assert!(waits[0].as_mut().now_or_never().is_none());
        assert!(waits[0].as_mut().now_or_never().is_none());
        assert!(waits[1].as_mut().now_or_never().is_some());
        assert_eq!(holders(), [false, true, false]);
        calls[1].release();
        assert!(waits[2].as_mut().now_or_never().is_some());
        assert_eq!(holders(), [false, false, true]);
    }
}
