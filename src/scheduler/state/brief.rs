//! Keeps calls on their origin if they take less time than forwarding them would.
//!
//! The durations of a function's earlier calls are only a prediction, and the origin's cores may be
//! taken. A batch therefore stays only while its queue moves quickly, and otherwise spreads as any
//! other does.

use std::time::{Duration, Instant};

use faasm_wire::function::PlacementPolicy;

use super::batch::{BatchKind, CallBatch};
use super::{PlacementState, TIMER_PERIOD};
use crate::requirements::CallRequirements;

/// A queue is slow if its calls start here at longer intervals than this.
const MAX_START_INTERVAL: Duration = Duration::from_micros(250);

/// Measures the rate at which the queued calls of a batch start on this node.
pub(super) struct LocalRate {
    since: Instant,
    starts: u32,
    /// The result of the last complete period.
    is_slow: bool,
}

impl LocalRate {
    pub fn new(now: Instant) -> Self {
        Self { since: now, starts: 0, is_slow: false }
    }

    /// Starts a period, because the queue is no longer empty.
    pub fn restart(&mut self, now: Instant) {
        self.since = now;
        self.starts = 0;
    }

    pub fn on_started(&mut self) {
        self.starts = self.starts.saturating_add(1);
    }

    /// Completes the period, if it is long enough.
    pub fn on_timer(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.since);
        if elapsed >= TIMER_PERIOD {
            self.is_slow = MAX_START_INTERVAL.saturating_mul(self.starts) < elapsed;
            self.restart(now);
        }
    }
}

impl<T> PlacementState<T> {
    /// Whether a call should wait for this node although another one has a free core.
    pub(super) fn keeps_brief_call(&self, batch: &CallBatch<T>, call: &CallRequirements) -> bool {
        call.function.is_brief()
            && !batch.local_rate.is_slow
            && batch.kind == BatchKind::Paced
            && call.constraints.policy == PlacementPolicy::BinPack
            && call.constraints.allows(self.me)
            && call.near.is_none()
            && !call.has_reservation()
            && !self.conditions.draining
    }
}
