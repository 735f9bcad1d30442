//! Fairness between guests that compute: who runs long takes turns with its like, so that a start
//! never queues behind all of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::coop::yield_now;

/// A call that used this many slices of [`TICK`](super::count::TICK) without waiting runs long.
/// Slices, not time: one that only stood in the queue behind others must not be taken for them.
const LONG: u32 = 20;

/// What to do with a guest at the end of a slice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SliceVerdict {
    /// Let the others have theirs.
    Yield,
    /// It has just become long-running: say so, then wait for a permit.
    BecomesLong,
    /// Wait for a permit.
    Queue,
}

/// How long a call has been computing. Pure.
#[derive(Debug, Default)]
pub struct ComputePace {
    slices: u32,
    long: bool,
}

impl ComputePace {
    /// A slice ended.
    pub fn slice_ended(&mut self) -> SliceVerdict {
        self.slices = self.slices.saturating_add(1);
        if self.long {
            SliceVerdict::Queue
        } else if self.slices >= LONG {
            self.long = true;
            SliceVerdict::BecomesLong
        } else {
            SliceVerdict::Yield
        }
    }

    /// A wait ended.
    pub fn waited(&mut self) {
        self.slices = 0;
    }
}

/// The permits of long-running calls: as many as workers, first come, first served.
pub struct LongCallTurns {
    permits: Arc<Semaphore>,
    workers: usize,
    /// Long-running calls that compute now, and the workers that they want.
    claimants: AtomicUsize,
    claimed: AtomicUsize,
    /// Turns given.
    #[cfg(test)]
    pub turns: std::sync::atomic::AtomicU64,
}

impl LongCallTurns {
    /// A gate for this many workers.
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

    /// How many workers there are.
    pub fn workers(&self) -> usize {
        self.workers
    }

    /// Whether a call with this claim may use so many workers: one always, those that no long-running call wants,
    /// and as many as each of those could have.
    pub fn allows(&self, own: Option<&WorkerClaim>, wanted: usize) -> bool {
        let own = own.map_or(0, |claim| claim.workers);
        let claimed = self.claimed.load(Ordering::Relaxed).saturating_sub(own);
        let calls = self.claimants.load(Ordering::Relaxed) + usize::from(own == 0);
        wanted <= 1 || claimed + wanted <= self.workers || wanted * calls <= self.workers
    }
}

/// How many workers a long-running call wants now.
pub struct WorkerClaim {
    gate: Arc<LongCallTurns>,
    workers: usize,
}

impl WorkerClaim {
    /// For so many.
    pub fn new(gate: Arc<LongCallTurns>, workers: usize) -> Self {
        let mut claim = Self { gate, workers: 0 };
        claim.set(workers);
        claim
    }

    /// So many from now on; 0 while the call waits.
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

/// The permit of one call, while it holds one.
#[derive(Default)]
pub struct LongCallPermit {
    held: Mutex<Option<OwnedSemaphorePermit>>,
}

impl LongCallPermit {
    /// Gives it back: the call waits, or its slice ended.
    pub fn release(&self) {
        self.held.lock().take();
    }

    /// Lets the others run, gives it back, and takes the next one that is free. Dropping the
    /// future leaves the queue.
    pub async fn next(self: Arc<Self>, gate: Arc<LongCallTurns>) {
        // In this order: the one who gets the permit runs at once, before all that this worker
        // has queued, so they must have had their turn.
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
    fn a_call_is_long_running_once_and_from_then_on() {
        let mut pace = ComputePace::default();
        let mut turns = |count: u32| (0..count).map(|_| pace.slice_ended()).collect::<Vec<_>>();
        assert_eq!(turns(LONG - 1), vec![SliceVerdict::Yield; LONG as usize - 1]);
        assert_eq!(turns(3), [SliceVerdict::BecomesLong, SliceVerdict::Queue, SliceVerdict::Queue]);
        pace.waited();
        assert_eq!(pace.slice_ended(), SliceVerdict::Queue);
    }

    #[test]
    fn a_call_that_waits_now_and_then_is_not_long_running() {
        let mut pace = ComputePace::default();
        for _ in 0..5 {
            for _ in 0..LONG - 1 {
                assert_eq!(pace.slice_ended(), SliceVerdict::Yield);
            }
            pace.waited();
        }
    }

    #[test]
    fn a_call_may_use_the_workers_that_others_leave_and_an_equal_part_of_all() {
        let gate = LongCallTurns::new(8);
        let most = |own| (1..99).take_while(|wanted| gate.allows(own, *wanted)).count();
        let threaded = WorkerClaim::new(gate.clone(), 8);
        assert_eq!((most(Some(&threaded)), most(None)), (8, 4));
        let mut other = WorkerClaim::new(gate.clone(), 1);
        assert_eq!(most(Some(&threaded)), 7);
        other.set(8);
        assert_eq!(most(Some(&threaded)), 4);
        let crowd: Vec<_> = (0..20).map(|_| WorkerClaim::new(gate.clone(), 1)).collect();
        assert_eq!(most(Some(&threaded)), 1);
        drop((crowd, other));
        assert_eq!(most(Some(&threaded)), 8);
    }

    #[test]
    fn permits_go_round_in_order() {
        let gate = LongCallTurns::new(1);
        let calls: Vec<Arc<LongCallPermit>> = (0..3).map(|_| Arc::default()).collect();
        let mut waits: Vec<_> =
            calls.iter().map(|call| Box::pin(call.clone().next(gate.clone()))).collect();
        for _ in 0..2 {
            for wait in &mut waits {
                wait.as_mut().now_or_never();
            }
        }
        let holders = || calls.iter().map(|c| c.held.lock().is_some()).collect::<Vec<_>>();
        assert_eq!(holders(), [true, false, false]);
        waits[0] = Box::pin(calls[0].clone().next(gate.clone()));
        assert!(waits[0].as_mut().now_or_never().is_none());
        assert!(waits[0].as_mut().now_or_never().is_none());
        assert!(waits[1].as_mut().now_or_never().is_some());
        assert_eq!(holders(), [false, true, false]);
        calls[1].release();
        assert!(waits[2].as_mut().now_or_never().is_some());
        assert_eq!(holders(), [false, false, true]);
    }
}
