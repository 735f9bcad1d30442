//! Busy-polling by a rank before it sleeps, within the limits of [`crate::busy_poll`]. If its
//! message may come from another node, the rank also reads the network itself.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

use super::world::{LocalRank, RankWorld};
use crate::busy_poll::{BusyPoll, YIELD_INTERVAL};
use crate::instance::offer_woken;
use crate::net::PacketReceiver;

/// The number of polls between two reads of the clock.
const LOOKS_PER_CHECK: u32 = 24;
/// Limits how often a worker moves to another core, because there may be no idle one.
const MOVE_EVERY: Duration = Duration::from_millis(5);

thread_local! {
    /// When this worker last moved to another core.
    static LAST_MIGRATION: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The busy-polling phase of one wait.
pub(super) struct RankSpinner<'a> {
    world: &'a RankWorld,
    place: &'a Arc<LocalRank>,
    packets: Option<&'a PacketReceiver>,
}

impl<'a> RankSpinner<'a> {
    /// Prepares to wait for a message from this world rank, or from any rank if it is `None`.
    pub fn new(world: &'a RankWorld, place: &'a Arc<LocalRank>, source: Option<u32>) -> Self {
        let is_far = source.map_or(world.spread, |source| world.here(source).is_none());
        let packets = world.remote.as_ref().filter(|_| is_far).map(|remote| &remote.packets);
        Self { world, place, packets }
    }

    /// Polls until `done` returns `true` or the time limit expires, and returns which happened. The
    /// outcome feeds the world's backoff.
    pub fn until(&self, mut done: impl FnMut() -> bool) -> bool {
        let found = looks(&mut done) || self.for_long(&mut done);
        self.world.poll_backoff.record(found);
        found
    }

    /// Polls until `done` returns `true` or the deadline passes, without yielding the core.
    pub fn look_until(&self, until: Instant, done: &mut impl FnMut() -> bool) -> bool {
        if let Some(packets) = self.packets {
            return packets.receive_until(until, || {
                // The packets may have woken other guests.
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

    /// Polls up to the time limit, and yields the core between polls after the first interval.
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

/// Moves this thread to another core, unless it has moved recently, and returns whether it did.
/// Ranks are not pinned, and the kernel takes milliseconds to separate two threads that poll on one
/// core.
fn leave_core() -> bool {
    let now = Instant::now();
    if LAST_MIGRATION.get().is_some_and(|moved| now - moved < MOVE_EVERY) {
        return false;
    }
    LAST_MIGRATION.set(Some(now));
    let Ok(allowed) = sched_getaffinity(None) else { return false };
    let mut others = allowed;
    others.unset(sched_getcpu().min(CpuSet::MAX_CPU - 1));
    // This fails if there is no other core.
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
        LAST_MIGRATION.set(Instant::now().checked_add(Duration::from_secs(3600)));
        assert!(!leave_core());
    }
}
