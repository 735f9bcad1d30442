//! Counts live instances, and runs the epoch ticker while there are any.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::Thread;
use std::time::Duration;

use metrics::Gauge;
use parking_lot::Mutex;
use wasmtime::Engine;

use super::engine;
use super::metrics::INSTANCES;
use crate::quota::MappingQuota;
use crate::telemetry::allocator;

/// The interval between epoch increments, which is a guest's time slice.
pub const TICK: Duration = Duration::from_millis(1);
/// Ticks without an instance before the ticker parks. Unparking it costs a call a few microseconds.
const LINGER: u32 = 100;

/// Mappings are reserved for this many instances at a time. The pool may have used a few more slots
/// than there are live instances.
const STEP: usize = 128;

/// Counts live instances against the capacity.
pub struct InstanceCount {
    live: AtomicUsize,
    /// Adjusted by increments: if it were set, two instances that complete concurrently could each
    /// publish a stale count.
    shown: Gauge,
    capacity: usize,
    /// The peak number of live instances, rounded up to [`RESERVATION_STEP`]. The mappings of their
    /// pool slots are never released.
    lived: AtomicUsize,
    /// The kernel's limit on mappings, which instances share with the windows of values.
    maps: usize,
    windows: Arc<MappingQuota>,
    parked: AtomicBool,
    stop: AtomicBool,
    ticker: Mutex<Option<Thread>>,
}

impl InstanceCount {
    pub fn new(capacity: usize, maps: usize) -> Arc<Self> {
        Arc::new(Self {
            live: AtomicUsize::new(0),
            shown: metrics::gauge!(INSTANCES),
            capacity,
            lived: AtomicUsize::new(STEP),
            maps,
            windows: MappingQuota::new(engine::windows(STEP, maps)),
            parked: AtomicBool::new(false),
            stop: AtomicBool::new(false),
            ticker: Mutex::new(None),
        })
    }

    pub fn live(&self) -> usize {
        self.live.load(Ordering::Relaxed)
    }

    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// The quota of mappings for windows of values in guest memory.
    pub fn windows(&self) -> &Arc<MappingQuota> {
        &self.windows
    }

    /// Shrinks the window quota to leave mappings for `live` instances. Returns `false` if windows
    /// already use too many.
    fn make_room(&self, live: usize) -> bool {
        let live = live.next_multiple_of(STEP);
        let fits = self.windows.shrink(engine::windows(live, self.maps));
        if fits {
            self.lived.fetch_max(live, Ordering::Relaxed);
        }
        fits
    }

    /// Counts a new instance. Returns `false` if the node is at capacity.
    pub fn enter(&self) -> bool {
        let live = self.live.fetch_add(1, Ordering::SeqCst) + 1;
        if live > self.capacity
            || (live > self.lived.load(Ordering::Relaxed) && !self.make_room(live))
        {
            self.live.fetch_sub(1, Ordering::SeqCst);
            return false;
        }
        self.shown.increment(1.0);
        if self.parked.load(Ordering::SeqCst)
            && self.parked.swap(false, Ordering::SeqCst)
            && let Some(ticker) = &*self.ticker.lock()
        {
            ticker.unpark();
        }
        true
    }

    pub fn leave(&self) {
        let previous = self.live.fetch_sub(1, Ordering::SeqCst);
        debug_assert!(previous > 0, "released an instance that was not counted");
        self.shown.decrement(1.0);
    }
}

/// The thread that increments the epoch every [`TICK`]. After this is dropped, the thread runs
/// until the last instance is gone, because a CPU-bound guest would otherwise never notice its
/// termination.
pub struct EpochTicker {
    count: Arc<InstanceCount>,
    thread: Thread,
}

impl EpochTicker {
    pub fn start(engines: Vec<Engine>, count: Arc<InstanceCount>) -> std::io::Result<Self> {
        let counted = count.clone();
        let handle = std::thread::Builder::new()
            .name("faasm-epoch".into())
            .spawn(move || tick(&engines, &counted))?;
        let thread = handle.thread().clone();
        *count.ticker.lock() = Some(thread.clone());
        Ok(Self { count, thread })
    }
}

impl Drop for EpochTicker {
    fn drop(&mut self) {
        self.count.stop.store(true, Ordering::SeqCst);
        self.thread.unpark();
    }
}

fn tick(engines: &[Engine], count: &InstanceCount) {
    let mut idle = 0;
    while !(count.stop.load(Ordering::SeqCst) && count.live() == 0) {
        std::thread::sleep(TICK);
        engines.iter().for_each(Engine::increment_epoch);
        idle = if count.live() == 0 { idle + 1 } else { 0 };
        allocator::note_activity();
        if idle < LINGER {
            continue;
        }
        // `try_acquire` updates the count and then reads `parked`. This side does the reverse, so
        // at least one of the two sees the other's write.
        count.parked.store(true, Ordering::SeqCst);
        while count.parked.load(Ordering::SeqCst)
            && count.live.load(Ordering::SeqCst) == 0
            && !count.stop.load(Ordering::SeqCst)
        {
            std::thread::park();
        }
        count.parked.store(false, Ordering::SeqCst);
        idle = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_end_at_the_capacity() {
        let count = InstanceCount::new(1, 65_530);
        assert!(count.enter());
        assert!(!count.enter());
        assert_eq!(count.live(), 1);
        count.leave();
        assert!(count.enter());
    }

    #[test]
    fn windows_are_many_while_instances_are_few() {
        let count = InstanceCount::new(10_000, 65_530);
        let taken: Vec<_> = std::iter::from_fn(|| count.windows().take("alice")).collect();
        assert!(taken.len() > 5_000, "{}", taken.len());
        let live = (0..10_000).take_while(|_| count.enter()).count();
        assert!((7_000..10_000).contains(&live), "{live}: the windows need what is left");
        drop(taken);
        assert!((live..10_000).all(|_| count.enter()));
        assert!(count.windows().take("alice").is_some());
    }

    #[test]
    fn the_ticker_sleeps_without_instances_and_wakes_for_one() {
        let engine = engine::build(engine::PoolKind::Cold, 1).unwrap();
        let count = InstanceCount::new(1, 65_530);
        let _ticker = EpochTicker::start(vec![engine], count.clone()).unwrap();
        wait_until("the ticker parks", || count.parked.load(Ordering::SeqCst));
        assert!(count.enter());
        assert!(!count.parked.load(Ordering::SeqCst));
        count.leave();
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
