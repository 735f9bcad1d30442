//! The time for which an actor has waited for its node or for the cluster's storage. It does not
//! count as run time, because a failover or a neighbour would otherwise fail a correct handler.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_util::clock;
use parking_lot::Mutex;

use crate::{CallControl, InstanceState};

/// This much of each wait still counts. Otherwise an endless loop of writes would hardly age.
const ORDINARY_WAIT: Duration = Duration::from_millis(100);
/// The most time for which storage excuses one message or hook.
const MAX_STORAGE_WAITS: Duration = Duration::from_secs(300);
/// Beyond this number, the oldest waits are merged.
const MAX_REMEMBERED_WAITS: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlatformResource {
    Memory,
    /// Commits, values, files, objects and compiled code.
    Storage,
}

/// The waits for one resource. Those of several threads that overlap count once.
#[derive(Debug, Default)]
struct WaitHistory {
    waiters: u32,
    waiting_since: Option<Instant>,
    /// The end and the exempt part of each long wait, oldest first.
    completed: VecDeque<(Instant, Duration)>,
}

impl WaitHistory {
    fn begin(&mut self, now: Instant) {
        self.waiters += 1;
        self.waiting_since.get_or_insert(now);
    }

    fn end(&mut self, now: Instant) {
        self.waiters -= 1;
        if self.waiters > 0 {
            return;
        }
        let exempt = self.current(now).saturating_sub(ORDINARY_WAIT);
        self.waiting_since = None;
        if exempt.is_zero() {
            return;
        }
        if self.completed.len() == MAX_REMEMBERED_WAITS
            && let Some((_, oldest)) = self.completed.pop_front()
        {
            self.completed[0].1 += oldest;
        }
        self.completed.push_back((now, exempt));
    }

    fn current(&self, now: Instant) -> Duration {
        self.waiting_since.map_or(Duration::ZERO, |since| now.saturating_duration_since(since))
    }

    fn exempt_since(&self, start: Instant, now: Instant) -> Duration {
        let current = (now, self.current(now).saturating_sub(ORDINARY_WAIT));
        let waits = self.completed.iter().copied().chain([current]);
        waits.map(|(end, exempt)| exempt.min(end.saturating_duration_since(start))).sum()
    }
}

#[derive(Debug, Default)]
struct WaitHistories {
    memory: WaitHistory,
    storage: WaitHistory,
}

/// Allocates nothing for a call that is not an actor.
#[derive(Debug, Default)]
pub struct PlatformWaits(Mutex<Option<Box<WaitHistories>>>);

impl PlatformWaits {
    pub fn begin(&self, resource: PlatformResource, now: Instant) {
        self.update(resource, |history| history.begin(now));
    }

    pub fn end(&self, resource: PlatformResource, now: Instant) {
        self.update(resource, |history| history.end(now));
    }

    /// The time since `start` that does not count as run time, including a wait in progress.
    pub fn exempt_since(&self, start: Instant, now: Instant) -> Duration {
        self.0.lock().as_ref().map_or(Duration::ZERO, |waits| {
            let storage = waits.storage.exempt_since(start, now).min(MAX_STORAGE_WAITS);
            storage + waits.memory.exempt_since(start, now)
        })
    }

    /// How long the current wait for memory has lasted.
    pub fn memory_wait(&self, now: Instant) -> Duration {
        self.0.lock().as_ref().map_or(Duration::ZERO, |waits| waits.memory.current(now))
    }

    fn update(&self, resource: PlatformResource, change: impl FnOnce(&mut WaitHistory)) {
        let mut waits = self.0.lock();
        let WaitHistories { memory, storage } = &mut **waits.get_or_insert_default();
        change(match resource {
            PlatformResource::Memory => memory,
            PlatformResource::Storage => storage,
        });
    }
}

/// Records a wait of an actor until it is dropped. The limit of any other call includes its waits.
pub(crate) struct PlatformWaitGuard(Option<Arc<CallControl>>, PlatformResource);

impl PlatformWaitGuard {
    pub fn storage(state: &InstanceState) -> Self {
        Self::begin(state, PlatformResource::Storage)
    }

    pub fn memory(state: &InstanceState) -> Self {
        Self::begin(state, PlatformResource::Memory)
    }

    fn begin(state: &InstanceState, resource: PlatformResource) -> Self {
        let control = state.activation.is_some().then(|| state.control.clone());
        control.iter().for_each(|control| control.platform_waits.begin(resource, clock::now()));
        Self(control, resource)
    }
}

impl Drop for PlatformWaitGuard {
    fn drop(&mut self) {
        if let Some(control) = &self.0 {
            control.platform_waits.end(self.1, clock::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PlatformResource::{Memory, Storage};
    use super::*;

    struct Timeline {
        start: Instant,
        waits: PlatformWaits,
    }

    impl Timeline {
        fn new() -> Self {
            Self { start: clock::now(), waits: PlatformWaits::default() }
        }

        fn at(&self, ms: u64) -> Instant {
            self.start + Duration::from_millis(ms)
        }

        fn wait(&self, resource: PlatformResource, from_ms: u64, to_ms: u64) {
            self.waits.begin(resource, self.at(from_ms));
            self.waits.end(resource, self.at(to_ms));
        }

        fn exempt_ms(&self, from_ms: u64, to_ms: u64) -> u128 {
            self.waits.exempt_since(self.at(from_ms), self.at(to_ms)).as_millis()
        }
    }

    #[test]
    fn a_loop_of_short_waits_ages_like_a_computation() {
        let timeline = Timeline::new();
        (0..100).for_each(|index| timeline.wait(Storage, index * 100, index * 100 + 100));
        assert_eq!(timeline.exempt_ms(0, 10_000), 0);
    }

    #[test]
    fn a_wait_excuses_only_the_messages_that_were_open_and_counts_while_it_lasts() {
        let timeline = Timeline::new();
        timeline.wait(Storage, 0, 3_100);
        timeline.waits.begin(Memory, timeline.at(4_000));
        assert_eq!(timeline.exempt_ms(0, 5_100), 4_000);
        assert_eq!(timeline.exempt_ms(3_000, 5_100), 1_100);
        assert_eq!(timeline.exempt_ms(3_500, 5_100), 1_000);
    }

    #[test]
    fn overlapping_waits_count_once() {
        let timeline = Timeline::new();
        timeline.waits.begin(Storage, timeline.at(0));
        timeline.wait(Storage, 500, 1_500);
        timeline.waits.end(Storage, timeline.at(2_100));
        assert_eq!(timeline.exempt_ms(0, 3_000), 2_000);
    }

    #[test]
    fn many_waits_add_up_and_only_those_for_storage_have_a_limit() {
        for (resource, expected_ms) in [(Storage, 300_000), (Memory, 900_000)] {
            let timeline = Timeline::new();
            (0..1_000)
                .for_each(|index| timeline.wait(resource, index * 1_000, (index + 1) * 1_000));
            assert_eq!(timeline.exempt_ms(0, 1_000_000), expected_ms);
        }
    }
}
