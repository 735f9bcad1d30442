//! Chooses the worker on which a woken rank runs.
//!
//! A rank that another rank wakes goes into the run-next slot of the waker's worker, where idle
//! workers cannot steal it. If the waker is about to sleep, this direct handoff is by far the
//! fastest choice, because waking another core takes longer than most MPI calls. If the waker
//! continues to compute or busy-polls, the woken rank would be stuck behind it, so it is offered to
//! idle workers. Once two communicating ranks run in parallel, they no longer need to wake each
//! other.

use std::cell::Cell;
use std::task::Waker;
use std::time::Instant;

use faasm_util::busy_poll::BusyPoll;
use tokio::runtime::Handle;

/// For how many calls after a long computation the rank is expected to compute again.
const COMPUTE_MEMORY_CALLS: u8 = 8;

thread_local! {
    /// Whether the rank on this worker has woken a rank that is still in the run-next slot.
    static HAS_WOKEN_RANK: Cell<bool> = const { Cell::new(false) };
}

/// Wakes a rank and records the pending handoff.
pub fn wake(waker: Waker) {
    waker.wake();
    HAS_WOKEN_RANK.set(true);
}

/// Lets idle workers steal the rank that the current rank has woken, if there is one.
pub fn offer_woken_rank(workers: &Handle) {
    if HAS_WOKEN_RANK.replace(false) {
        // The run-next slot holds only the latest task, so an empty task displaces the woken rank
        // into the queue from which workers steal.
        workers.spawn(std::future::ready(()));
    }
}

/// Leaves the woken rank in the run-next slot, because the current rank is about to sleep.
pub fn keep_woken_rank() {
    HAS_WOKEN_RANK.set(false);
}

/// Predicts whether a rank will compute for a long time after its current MPI call.
#[derive(Debug, Default)]
pub struct HandoffPredictor {
    /// When the rank returned from a call in which it woke another rank.
    returned_at: Option<Instant>,
    /// Counts down from `COMPUTE_MEMORY_CALLS` after each long computation.
    compute_score: u8,
}

impl HandoffPredictor {
    pub fn on_call_start(&mut self) {
        if let Some(returned_at) = self.returned_at.take() {
            let long = returned_at.elapsed() >= BusyPoll::current().handoff_cost();
            self.compute_score =
                if long { COMPUTE_MEMORY_CALLS } else { self.compute_score.saturating_sub(1) };
        }
    }

    /// Offers a woken rank to idle workers if this rank is expected to compute for a long time.
    pub fn on_call_end(&mut self, workers: &Handle) {
        if !HAS_WOKEN_RANK.get() {
            return;
        }
        if self.is_compute_bound() {
            offer_woken_rank(workers);
        }
        // Start timing only now, because waking a worker is slow too and is not computation.
        self.returned_at = Some(Instant::now());
    }

    pub fn is_compute_bound(&self) -> bool {
        self.compute_score > 0
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Poll;
    use std::time::{Duration, Instant};

    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_rank_that_computed_between_calls_is_expected_to_do_so_again_for_a_while() {
        let mut predictor = HandoffPredictor::default();
        let gap = |predictor: &mut HandoffPredictor, gap: Duration| {
            HAS_WOKEN_RANK.set(true);
            predictor.on_call_end(&Handle::current());
            assert_eq!(
                HAS_WOKEN_RANK.get(),
                !predictor.is_compute_bound(),
                "the woken rank should be offered only after computation"
            );
            // Simulate a zero gap with a start time in the future, however slowly the test runs.
            predictor.returned_at = predictor.returned_at.and_then(|returned_at| match gap {
                Duration::ZERO => returned_at.checked_add(Duration::from_secs(3600)),
                gap => returned_at.checked_sub(gap),
            });
            predictor.on_call_start();
            predictor.is_compute_bound()
        };
        assert!(!gap(&mut predictor, Duration::ZERO));
        assert!(gap(&mut predictor, BusyPoll::current().handoff_cost()));
        for _ in 1..COMPUTE_MEMORY_CALLS {
            assert!(gap(&mut predictor, Duration::ZERO));
        }
        assert!(!gap(&mut predictor, Duration::ZERO));
        keep_woken_rank();
        assert!(!HAS_WOKEN_RANK.get());
        // A rank that woke no other rank is not timed.
        predictor.on_call_end(&Handle::current());
        assert!(predictor.returned_at.is_none());
    }

    #[test]
    fn a_woken_rank_runs_on_an_idle_worker_while_its_waker_computes() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).build().unwrap();
        let ran = Arc::new(AtomicBool::new(false));
        let (waker, woken) = oneshot::channel();
        let mut waker = Some(waker);
        let seen = ran.clone();
        let woken_one = runtime.spawn(async move {
            std::future::poll_fn(|context| match waker.take() {
                Some(waker) => {
                    waker.send(context.waker().clone()).unwrap();
                    Poll::Pending
                }
                None => Poll::Ready(()),
            })
            .await;
            seen.store(true, Ordering::Release);
        });
        let workers = runtime.handle().clone();
        let timers = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let control = timers.handle().clone();
        let computes = runtime.spawn(async move {
            // The rank has recently computed for a long time.
            let mut predictor =
                HandoffPredictor { returned_at: None, compute_score: COMPUTE_MEMORY_CALLS };
            let woken = woken.await.unwrap();
            // Like a guest, it runs in the context of the runtime that has the timers.
            let _timers = control.enter();
            wake(woken);
            predictor.on_call_end(&workers);
            let start = Instant::now();
            while !ran.load(Ordering::Acquire) {
                assert!(
                    start.elapsed() < std::time::Duration::from_secs(20),
                    "the woken rank is stuck behind its waker"
                );
                std::thread::yield_now();
            }
        });
        runtime.block_on(async move {
            computes.await.unwrap();
            woken_one.await.unwrap();
        });
    }
}
