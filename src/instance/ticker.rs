//! The thread that ends time slices, so that CPU-bound guests are preempted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Thread;
use std::time::Duration;

use faasm_telemetry::allocator;

use super::count::InstanceCount;
use super::memory::native_stack;
use super::time_slicing::TickClock;

/// The interval between ticks, which is a guest's time slice.
pub const TICK: Duration = Duration::from_millis(1);
/// Ticks without an instance before the ticker parks. Unparking it costs a call a few microseconds.
const IDLE_TICKS: u32 = 100;
/// The interval between sweeps of the reusable instances.
const SWEEP_TICKS: u32 = 100;

/// The thread that advances the clock every [`TICK`]. After this is dropped, the thread runs
/// until the last instance is gone, because a CPU-bound guest would otherwise never notice its
/// termination.
pub struct Ticker {
    stop: Arc<AtomicBool>,
    thread: Thread,
}

impl Ticker {
    /// `sweep` drops the reusable instances that have been unused since its previous call.
    pub fn start(
        clock: Arc<TickClock>,
        count: Arc<InstanceCount>,
        sweep: impl Fn() + Send + 'static,
    ) -> std::io::Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let handle = std::thread::Builder::new()
            .name("faasm-ticker".into())
            .spawn(move || tick(&clock, &count, sweep, &stopped))?;
        Ok(Self { stop, thread: handle.thread().clone() })
    }
}

impl Drop for Ticker {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.unpark();
    }
}

fn tick(clock: &TickClock, count: &InstanceCount, sweep: impl Fn(), stop: &AtomicBool) {
    let mut idle = 0;
    let mut since_sweep = 0;
    while !(stop.load(Ordering::SeqCst) && count.live() == 0) {
        std::thread::sleep(TICK);
        native_stack::note_tick();
        clock.advance();
        idle = if count.live() == 0 { idle + 1 } else { 0 };
        allocator::note_activity();
        since_sweep += 1;
        if since_sweep >= SWEEP_TICKS {
            sweep();
            since_sweep = 0;
        }
        if idle >= IDLE_TICKS {
            // The first sweep marks the instances, and the second drops them.
            sweep();
            sweep();
            count.park_while_idle(stop);
            idle = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ticker_sleeps_without_instances_and_wakes_for_one() {
        let count = InstanceCount::new(1, 65_530);
        let _ticker = Ticker::start(Arc::default(), count.clone(), || {}).unwrap();
        wait_until("the ticker parks", || count.parked.load(Ordering::SeqCst));
        assert!(count.try_acquire());
        assert!(!count.parked.load(Ordering::SeqCst));
        count.release();
        wait_until("the ticker parks again", || count.parked.load(Ordering::SeqCst));
    }

    fn wait_until(what: &str, reached: impl Fn() -> bool) {
        let start = std::time::Instant::now();
        while !reached() {
            assert!(start.elapsed() < Duration::from_secs(10), "timed out waiting until {what}");
            std::thread::sleep(TICK);
        }
    }
}
