//! Runs the state machine and performs its effects, on the thread that delivers the event.

use std::cell::Cell;
use std::sync::atomic::Ordering;

use faasm_util::clock;
use faasm_wire::protocol::PROTOCOL_0_4;
use parking_lot::MutexGuard;

use super::claim::saturate;
use super::permits::StartTarget;
use super::{OnPlaced, PlacementState, Scheduler};

pub(super) type LockedState<'a> = MutexGuard<'a, PlacementState<OnPlaced>>;

thread_local! {
    /// Whether this thread is starting a queued call. It prevents recursion through a long queue
    /// of calls that complete, and so release their permits, immediately.
    static DISPATCHING: Cell<bool> = const { Cell::new(false) };
}

struct DispatchGuard;

impl Drop for DispatchGuard {
    fn drop(&mut self) {
        DISPATCHING.set(false);
    }
}

impl Scheduler {
    /// Locks the state, and updates its conditions.
    pub(super) fn lock(&self) -> LockedState<'_> {
        let mut state = self.inner.state.lock();
        self.refresh(&mut state);
        state
    }

    /// Like [`Self::lock`], and also checks the node's session, which only reports need.
    pub(super) fn lock_for_report(&self) -> LockedState<'_> {
        let accepting = (self.inner.parts.accepting)();
        let mut state = self.inner.state.lock();
        state.conditions.accepting = accepting;
        self.refresh(&mut state);
        state
    }

    /// Applies an event that does not depend on the conditions, and performs its effects.
    pub(super) fn apply(&self, event: impl FnOnce(&mut PlacementState<OnPlaced>)) {
        let mut state = self.inner.state.lock();
        event(&mut state);
        if state.may_have_effects() {
            self.refresh(&mut state);
            self.perform_effects(state);
        }
    }

    /// Calls start one at a time, because each may bring its function to its instance limit.
    pub(super) fn perform_effects<'a>(&'a self, mut state: LockedState<'a>) {
        self.inner.queued.store(state.queue_len(), Ordering::Release);
        if DISPATCHING.get() {
            return;
        }
        while let Some((on_placed, placement)) = state.next_start() {
            self.inner.queued.store(state.queue_len(), Ordering::Release);
            drop(state);
            DISPATCHING.set(true);
            let dispatching = DispatchGuard;
            on_placed(placement.map(|placement| StartTarget::new(self, placement)));
            drop(dispatching);
            state = self.inner.state.lock();
            if !state.may_have_effects() {
                return;
            }
            self.refresh(&mut state);
        }
        let (messages, needs_timer) = (state.take_messages(), state.needs_timer());
        drop(state);
        messages.into_iter().for_each(|(node, message)| self.send(node, message));
        if needs_timer {
            self.inner.timer.request();
        }
    }

    fn refresh(&self, state: &mut PlacementState<OnPlaced>) {
        let (inner, conditions) = (&self.inner, &mut state.conditions);
        conditions.now = clock::now();
        conditions.memory = (inner.parts.memory)();
        conditions.free_instance_permits = saturate(inner.instance_permits.free());
        conditions.draining = inner.draining.load(Ordering::SeqCst);
        conditions.accepting &= !conditions.draining && !inner.stopping.load(Ordering::SeqCst);
        conditions.finalized = inner.parts.version.allows(PROTOCOL_0_4);
    }
}
