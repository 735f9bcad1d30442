//! What a call is doing, as far as scheduling is concerned: what it waits for, and whether it may
//! be spinning. Its threads record this, and other threads sample it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

/// A call may be spinning once it has polled in this many time slices. A call that only reads its
/// inputs needs fewer.
const SPIN_SLICES: u32 = 32;
/// A sleep between two polls is much stronger evidence, so it counts as this many slices.
pub const SLICES_PER_SLEEP: u32 = 8;
/// A fetch of this many bytes keeps the call's core.
const LARGE_FETCH_BYTES: u64 = 256 << 10;
/// So do a call's first fetches, which reveal the sizes of its inputs. A node would otherwise admit
/// every call that fetches before it computes.
const INITIAL_FETCHES: u64 = 4;

/// What a blocked call waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitKind {
    /// The node's memory.
    Memory,
    /// Data or code on which it is about to compute, so it should keep its core.
    Data,
    Child,
    /// A lock on a value or a file.
    Lock,
    /// Anything else, such as a sleep or a socket.
    Other,
}

impl WaitKind {
    /// If a call's threads wait for different things, the first of these describes the call.
    const ALL: [Self; 5] = [Self::Memory, Self::Data, Self::Child, Self::Lock, Self::Other];
}

#[derive(Debug, Default)]
pub struct CallActivity {
    /// The number of threads in each kind of wait.
    waits: [AtomicU32; WaitKind::ALL.len()],
    /// Whether a call with threads is running any of them.
    has_lanes: AtomicBool,
    requested_bytes: AtomicU64,
    fetches: AtomicU64,
    has_polled: AtomicBool,
    has_mapped_value: AtomicBool,
    polling_slices: AtomicU32,
    mapped_slices: AtomicU32,
}

impl CallActivity {
    pub fn begin_wait(&self, kind: WaitKind) {
        self.waits[kind as usize].fetch_add(1, Relaxed);
    }

    pub fn end_wait(&self, kind: WaitKind) {
        self.waits[kind as usize].fetch_sub(1, Relaxed);
    }

    /// What the call waits for, assuming that it is blocked.
    pub fn wait_kind(&self) -> WaitKind {
        let is_awaited = |kind: &WaitKind| self.waits[*kind as usize].load(Relaxed) > 0;
        WaitKind::ALL.into_iter().find(is_awaited).unwrap_or(WaitKind::Other)
    }

    pub fn set_has_lanes(&self, has_lanes: bool) {
        self.has_lanes.store(has_lanes, Relaxed);
    }

    /// The kind of the call's wait, if only another call can end it.
    pub fn dependency(&self) -> Option<WaitKind> {
        let kind = self.wait_kind();
        let is_dependent = matches!(kind, WaitKind::Child | WaitKind::Lock);
        (is_dependent && !self.has_lanes.load(Relaxed)).then_some(kind)
    }

    pub fn note_memory_request(&self, bytes: u64) {
        self.requested_bytes.store(bytes, Relaxed);
    }

    pub fn awaited_memory(&self) -> Option<u64> {
        (self.wait_kind() == WaitKind::Memory).then(|| self.requested_bytes.load(Relaxed))
    }

    /// Classifies a fetch of at least `bytes` that has to wait.
    pub fn classify_fetch(&self, bytes: u64) -> WaitKind {
        let is_initial = self.fetches.fetch_add(1, Relaxed) < INITIAL_FETCHES;
        if is_initial || bytes >= LARGE_FETCH_BYTES { WaitKind::Data } else { WaitKind::Other }
    }

    /// The call has looked at something that another call can change.
    pub fn note_poll(&self) {
        self.has_polled.store(true, Relaxed);
    }

    /// A call can poll a mapped value without the host's knowledge.
    pub fn set_has_mapped_value(&self, is_mapped: bool) {
        self.has_mapped_value.store(is_mapped, Relaxed);
    }

    /// Ends a period that counts as `slices` time slices. Returns `true` once, when the call starts
    /// to look as if it were spinning.
    pub fn end_period(&self, slices: u32) -> bool {
        self.has_polled.swap(false, Relaxed) && starts_to_spin(&self.polling_slices, slices)
    }

    /// The same for spinning on a mapped value.
    pub fn end_mapped_period(&self, slices: u32) -> bool {
        self.has_mapped_value.load(Relaxed) && starts_to_spin(&self.mapped_slices, slices)
    }

    /// An actor has made progress, so its earlier polls are no evidence of spinning.
    pub fn forget_polls(&self) {
        if !self.may_spin() {
            self.polling_slices.store(0, Relaxed);
            self.mapped_slices.store(0, Relaxed);
        }
    }

    pub fn may_spin(&self) -> bool {
        self.polling_slices.load(Relaxed).max(self.mapped_slices.load(Relaxed)) >= SPIN_SLICES
    }
}

/// Adds `slices` to a count, and returns whether that made it reach [`SPIN_SLICES`].
fn starts_to_spin(count: &AtomicU32, slices: u32) -> bool {
    let add = |before: u32| (before < SPIN_SLICES).then(|| before + slices);
    count.fetch_update(Relaxed, Relaxed, add).is_ok_and(|before| before + slices >= SPIN_SLICES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_may_spin_only_if_it_keeps_polling_and_is_reported_once() {
        let activity = CallActivity::default();
        let reports = || (0..100).filter(|_| activity.end_period(1)).count();
        activity.note_poll();
        assert_eq!(reports(), 0);
        activity.set_has_mapped_value(true);
        assert_eq!((0..100).filter(|_| activity.end_mapped_period(1)).count(), 1);
        assert_eq!(reports(), 0, "a mapped value is reported separately");
        let polls = (0..100).inspect(|_| activity.note_poll());
        assert_eq!(polls.filter(|_| activity.end_period(1)).count(), 1);
    }

    #[test]
    fn a_call_with_a_running_thread_depends_on_no_other_call() {
        let activity = CallActivity::default();
        activity.begin_wait(WaitKind::Child);
        assert_eq!(activity.dependency(), Some(WaitKind::Child));
        activity.set_has_lanes(true);
        assert_eq!(activity.dependency(), None);
    }

    #[test]
    fn only_initial_and_large_fetches_keep_the_core() {
        let activity = CallActivity::default();
        assert!((0..INITIAL_FETCHES).all(|_| activity.classify_fetch(0) == WaitKind::Data));
        assert_eq!(activity.classify_fetch(8), WaitKind::Other);
        assert_eq!(activity.classify_fetch(LARGE_FETCH_BYTES), WaitKind::Data);
    }
}
