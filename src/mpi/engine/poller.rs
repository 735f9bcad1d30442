//! Busy-polling by a rank before it sleeps, within the limits of [`faasm_util::busy_poll`]. If its
//! message may come from another node, the rank also reads the network itself.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use faasm_instance::offer_woken;
use faasm_net::PacketReceiver;
use faasm_util::busy_poll::{BusyPoll, YIELD_INTERVAL};
use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

use super::world::{LocalRank, RankWorld};

/// The number of polls between two reads of the clock.
const POLLS_PER_CLOCK_CHECK: u32 = 24;
/// Limits how often a worker moves to another core, because there may be no idle one.
const MIN_MIGRATION_INTERVAL: Duration = Duration::from_millis(5);

thread_local! {
    /// When this worker last moved to another core.
    static LAST_MIGRATION: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// The busy-polling phase of one wait.
pub(super) struct RankPoller<'a> {
    world: &'a RankWorld,
    local: &'a Arc<LocalRank>,
    packets: Option<&'a PacketReceiver>,
}

impl<'a> RankPoller<'a> {
    /// Prepares to wait for a message from this world rank, or from any rank if it is `None`.
    pub fn new(world: &'a RankWorld, local: &'a Arc<LocalRank>, source: Option<u32>) -> Self {
        let is_remote = match source {
            Some(source) => world.local_rank(source).is_none(),
            None => world.is_distributed.load(Ordering::Relaxed),
        };
        let packets = world.remote.as_ref().filter(|_| is_remote).map(|remote| &remote.packets);
        Self { world, local, packets }
    }

    /// Polls until `done` returns `true` or the time limit expires, and returns which happened. The
    /// outcome feeds the world's backoff.
    pub fn poll(&self, mut done: impl FnMut() -> bool) -> bool {
        let found = poll_burst(&mut done) || self.poll_with_yields(&mut done);
        self.world.poll_backoff.record(found);
        found
    }

    /// Polls until `done` returns `true` or the deadline passes, without yielding the core.
    pub fn poll_until(&self, deadline: Instant, done: &mut impl FnMut() -> bool) -> bool {
        if let Some(packets) = self.packets {
            return packets.receive_until(deadline, || {
                // The packets may have woken other guests.
                offer_woken();
                done()
            });
        }
        while !poll_burst(done) {
            if Instant::now() >= deadline {
                return false;
            }
        }
        true
    }

    /// Polls up to the time limit, and yields the core between polls after the first interval.
    fn poll_with_yields(&self, done: &mut impl FnMut() -> bool) -> bool {
        let (start, limit) = (Instant::now(), BusyPoll::current().remote());
        let interval = YIELD_INTERVAL.min(limit);
        let between_yields = if self.packets.is_some() { interval } else { Duration::ZERO };
        let mut found = self.poll_until(start + interval, done);
        while !found && start.elapsed() < limit {
            if self.world.shares_core(self.local) {
                self.local.polling_core.store(0, Ordering::Relaxed);
                found = migrate_to_other_core() && self.poll_until(Instant::now() + interval, done);
                break;
            }
            std::thread::yield_now();
            found = self.poll_until(Instant::now() + between_yields, done);
        }
        self.local.polling_core.store(0, Ordering::Relaxed);
        found
    }
}

/// Moves this thread to another core, unless it has moved recently, and returns whether it did.
/// Ranks are not pinned, and the kernel takes milliseconds to separate two threads that poll on one
/// core.
fn migrate_to_other_core() -> bool {
    let now = Instant::now();
    if LAST_MIGRATION.get().is_some_and(|moved| now - moved < MIN_MIGRATION_INTERVAL) {
        return false;
    }
    LAST_MIGRATION.set(Some(now));
    let Ok(allowed) = sched_getaffinity(None) else { return false };
    let mut others = allowed;
    others.unset(sched_getcpu().min(CpuSet::MAX_CPU - 1));
    // This fails if there is no other core.
    sched_setaffinity(None, &others).is_ok() && sched_setaffinity(None, &allowed).is_ok()
}

fn poll_burst(done: &mut impl FnMut() -> bool) -> bool {
    (0..POLLS_PER_CLOCK_CHECK).any(|_| {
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
    fn migration_restores_the_affinity_and_is_rate_limited() {
        let allowed = sched_getaffinity(None).unwrap();
        assert_eq!(migrate_to_other_core(), allowed.count() > 1);
        assert_eq!(sched_getaffinity(None).unwrap(), allowed);
        LAST_MIGRATION.set(Instant::now().checked_add(Duration::from_secs(3600)));
        assert!(!migrate_to_other_core());
    }
}
