//! Counts live instances, and wakes the ticker for the first one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::Thread;

use faasm_util::quota::MappingQuota;
use metrics::Gauge;
use parking_lot::Mutex;

use super::engine;
use super::metrics::INSTANCES;

/// Mappings are reserved for this many instances at a time.
const RESERVATION_STEP: usize = 128;
/// The reservation that remains after a peak, beyond that of the live instances. The slots of both
/// pools keep their mappings, and one more step prevents frequent changes.
const RETAINED_RESERVATION: usize = 2 * engine::MAX_POOL_SLOTS + RESERVATION_STEP;

/// Counts live instances against the capacity.
pub struct InstanceCount {
    live: AtomicUsize,
    /// Adjusted by increments: if it were set, two instances that complete concurrently could each
    /// publish a stale count.
    gauge: Gauge,
    capacity: usize,
    /// The number of instances for which mappings are reserved: a multiple of [`RESERVATION_STEP`].
    reserved: AtomicUsize,
    /// Held while `reserved` and the limit of `windows` change.
    resizing: Mutex<()>,
    /// The kernel's limit on mappings, which instances share with the windows of values.
    max_map_count: usize,
    windows: Arc<MappingQuota>,
    pub(super) parked: AtomicBool,
    ticker: Mutex<Option<Thread>>,
}

impl InstanceCount {
    pub fn new(capacity: usize, maps: usize) -> Arc<Self> {
        Arc::new(Self {
            live: AtomicUsize::new(0),
            gauge: metrics::gauge!(INSTANCES),
            capacity,
            reserved: AtomicUsize::new(RESERVATION_STEP),
            resizing: Mutex::new(()),
            max_map_count: maps,
            windows: MappingQuota::new(engine::max_windows(RESERVATION_STEP, maps)),
            parked: AtomicBool::new(false),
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
    fn reserve_mappings(&self, live: usize) -> bool {
        let _resizing = self.resizing.lock();
        let live = live.next_multiple_of(RESERVATION_STEP);
        let fits = self.windows.shrink(engine::max_windows(live, self.max_map_count));
        if fits {
            self.reserved.fetch_max(live, Ordering::Relaxed);
        }
        fits
    }

    /// Returns to the window quota the mappings that a peak of instances no longer needs.
    fn release_mappings(&self) {
        let needed = || (self.live() + RETAINED_RESERVATION).next_multiple_of(RESERVATION_STEP);
        if needed() >= self.reserved.load(Ordering::Relaxed) {
            return;
        }
        let _resizing = self.resizing.lock();
        let needed = needed();
        if self.reserved.fetch_min(needed, Ordering::Relaxed) > needed {
            self.windows.grow(engine::max_windows(needed, self.max_map_count));
        }
    }

    /// Counts a new instance. Returns `false` if the node is at capacity.
    pub fn try_acquire(&self) -> bool {
        let live = self.live.fetch_add(1, Ordering::SeqCst) + 1;
        if live > self.capacity
            || (live > self.reserved.load(Ordering::Relaxed) && !self.reserve_mappings(live))
        {
            self.live.fetch_sub(1, Ordering::SeqCst);
            return false;
        }
        self.gauge.increment(1.0);
        if self.parked.load(Ordering::SeqCst)
            && self.parked.swap(false, Ordering::SeqCst)
            && let Some(ticker) = &*self.ticker.lock()
        {
            ticker.unpark();
        }
        true
    }

    /// Parks the ticker's thread until there is an instance, or it is unparked with `stop` set.
    pub fn park_while_idle(&self, stop: &AtomicBool) {
        *self.ticker.lock() = Some(std::thread::current());
        // `try_acquire` updates the count and then reads `parked`. This side does the reverse, so
        // at least one of the two sees the other's write.
        self.parked.store(true, Ordering::SeqCst);
        while self.parked.load(Ordering::SeqCst)
            && self.live.load(Ordering::SeqCst) == 0
            && !stop.load(Ordering::SeqCst)
        {
            std::thread::park();
        }
        self.parked.store(false, Ordering::SeqCst);
    }

    pub fn release(&self) {
        let previous = self.live.fetch_sub(1, Ordering::SeqCst);
        debug_assert!(previous > 0, "released an instance that was not counted");
        self.gauge.decrement(1.0);
        self.release_mappings();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instances_are_limited_to_the_capacity() {
        let count = InstanceCount::new(1, 65_530);
        assert!(count.try_acquire());
        assert!(!count.try_acquire());
        assert_eq!(count.live(), 1);
        count.release();
        assert!(count.try_acquire());
    }

    #[test]
    fn a_peak_of_instances_does_not_lower_the_window_quota_for_good() {
        let count = InstanceCount::new(10_000, 65_530);
        let windows = || {
            let taken = std::iter::from_fn(|| count.windows().try_acquire("alice"));
            taken.collect::<Vec<_>>().len()
        };
        let before = windows();
        assert!((0..10_000).all(|_| count.try_acquire()));
        assert!(windows() < before / 5);
        (0..10_000).for_each(|_| count.release());
        assert_eq!(windows(), before);
    }

    #[test]
    fn windows_and_instances_share_the_mapping_limit() {
        let count = InstanceCount::new(10_000, 65_530);
        let taken: Vec<_> = std::iter::from_fn(|| count.windows().try_acquire("alice")).collect();
        assert!(taken.len() > 5_000, "{}", taken.len());
        let live = (0..10_000).take_while(|_| count.try_acquire()).count();
        assert!((7_000..10_000).contains(&live), "{live}: the windows need what is left");
        drop(taken);
        assert!((live..10_000).all(|_| count.try_acquire()));
        assert!(count.windows().try_acquire("alice").is_some());
    }
}
