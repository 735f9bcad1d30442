//! How a rank waits before it sleeps: it looks again and again, and reads the network by itself if
//! its message may come from there.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

use super::world::{LocalRank, RankWorld};
use crate::busy_poll::{BusyPoll, YIELD_INTERVAL};
use crate::instance::offer_woken;
use crate::net::PacketReceiver;

/// Looks between two checks of the clock.
const LOOKS_PER_CHECK: u32 = 24;
/// How often a worker may move to another core: there may be no free one.
const MOVE_EVERY: Duration = Duration::from_millis(5);

thread_local! {
    /// When this worker did so.
    static MOVED: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// One wait of a rank.
pub(super) struct RankSpinner<'a> {
    world: &'a RankWorld,
    place: &'a Arc<LocalRank>,
    packets: Option<&'a PacketReceiver>,
}

impl<'a> RankSpinner<'a> {
    /// For something of this rank of the world, or of any.
    pub fn new(world: &'a RankWorld, place: &'a Arc<LocalRank>, source: Option<u32>) -> Self {
        let is_far = source.map_or(world.spread, |source| world.here(source).is_none());
        let packets = world.remote.as_ref().filter(|_| is_far).map(|remote| &remote.packets);
        Self { world, place, packets }
    }

    /// Spins until `done` says so, as long as a running rank may need to send; returns whether it did.
    pub fn until(&self, mut done: impl FnMut() -> bool) -> bool {
        let found = looks(&mut done) || self.for_long(&mut done);
        self.world.poll_backoff.record(found);
        found
    }

    /// Looks until this time at most.
    pub fn look_until(&self, until: Instant, done: &mut impl FnMut() -> bool) -> bool {
        if let Some(packets) = self.packets {
            return packets.receive_until(until, || {
                // Packets may be for other guests.
                offer_woken();
                done()
            });
        }
        while !looks(done) {
            if Instant::now() >= until {
                return false;
            }
        }
        true
    }

    fn for_long(&self, done: &mut impl FnMut() -> bool) -> bool {
        let (begun, limit) = (Instant::now(), BusyPoll::current().remote());
        let interval = YIELD_INTERVAL.min(limit);
        let between_offers = if self.packets.is_some() { interval } else { Duration::ZERO };
        let mut found = self.look_until(begun + interval, done);
        while !found && begun.elapsed() < limit {
            if self.world.shares_core(self.place) {
                self.place.core.store(0, Ordering::Relaxed);
                found = leave_core() && self.look_until(Instant::now() + interval, done);
                break;
            }
            std::thread::yield_now();
            found = self.look_until(Instant::now() + between_offers, done);
        }
        self.place.core.store(0, Ordering::Relaxed);
        found
    }
}

/// Moves this thread to another core, unless it has done so lately; returns whether it did. The
/// kernel takes milliseconds to part two threads that spin on one core, and ranks are not bound.
fn leave_core() -> bool {
    let now = Instant::now();
    if MOVED.get().is_some_and(|moved| now - moved < MOVE_EVERY) {
        return false;
    }
    MOVED.set(Some(now));
    let Ok(allowed) = sched_getaffinity(None) else { return false };
    let mut others = allowed;
    others.unset(sched_getcpu().min(CpuSet::MAX_CPU - 1));
    // It fails if there is no other core.
    sched_setaffinity(None, &others).is_ok() && sched_setaffinity(None, &allowed).is_ok()
}

fn looks(done: &mut impl FnMut() -> bool) -> bool {
    (0..LOOKS_PER_CHECK).any(|_| {
        let found = done();
        if !found {
            std::hint::spin_loop();
        }
        found
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_leaves_its_core_may_run_on_all_as_before_and_stays_for_a_while() {
        let allowed = sched_getaffinity(None).unwrap();
        assert_eq!(leave_core(), allowed.count() > 1);
        assert_eq!(sched_getaffinity(None).unwrap(), allowed);
        MOVED.set(Instant::now().checked_add(Duration::from_secs(3600)));
        assert!(!leave_core());
    }
}
