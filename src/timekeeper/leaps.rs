//! The leaps of a node's time: downtime across a reboot, and steps that it has accepted. The node
//! has not seen this time pass, so it is no reason to delete anything until the operator has had
//! the chance to notice a wrong clock.

use faasm_util::clock::{ExpiryTime, MAX_TIME_MS};
use serde::{Deserialize, Serialize};

/// How long the node must run before a leap counts towards retention.
pub const VERIFICATION_MS: i64 = 24 * 3_600_000;
/// Beyond this number, the oldest leaps are merged.
const MAX_LEAPS: usize = 32;

#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
struct TimeLeap {
    length_ms: i64,
    /// How much longer the node must run before the leap counts.
    remaining_ms: i64,
}

#[derive(Serialize, Deserialize, Debug, Clone, Default, PartialEq, Eq)]
pub struct UnverifiedLeaps {
    /// Oldest first.
    leaps: Vec<TimeLeap>,
    /// The time at which the newest leap ended.
    ended_ms: i64,
}

impl UnverifiedLeaps {
    pub fn total_ms(&self) -> i64 {
        self.leaps.iter().fold(0, |total, leap| (total + leap.length_ms).min(MAX_TIME_MS))
    }

    /// Records that the time has moved from `from_ms` to `to_ms`. A move back undoes leaps.
    pub fn on_move(&mut self, from_ms: i64, to_ms: i64) {
        if to_ms > from_ms {
            self.leaps.push(TimeLeap { length_ms: to_ms - from_ms, remaining_ms: VERIFICATION_MS });
            self.ended_ms = to_ms;
            if self.leaps.len() > MAX_LEAPS {
                let oldest = self.leaps.remove(0);
                self.leaps[0].length_ms += oldest.length_ms;
            }
            return;
        }
        let mut undo_ms = from_ms - to_ms;
        for leap in self.leaps.iter_mut().rev() {
            let undone_ms = undo_ms.min(leap.length_ms);
            leap.length_ms -= undone_ms;
            undo_ms -= undone_ms;
        }
        self.leaps.retain(|leap| leap.length_ms > 0);
        self.ended_ms = self.ended_ms.min(to_ms);
    }

    pub fn on_elapsed(&mut self, elapsed_ms: i64) {
        self.leaps.iter_mut().for_each(|leap| leap.remaining_ms -= elapsed_ms);
        self.leaps.retain(|leap| leap.remaining_ms > 0);
    }

    pub fn expiry_time(&self, now_ms: i64) -> ExpiryTime {
        let unsigned = |ms| u64::try_from(ms).unwrap_or(0);
        ExpiryTime {
            now_ms: unsigned(now_ms),
            unverified_ms: unsigned(self.total_ms()),
            verified_since_ms: unsigned(self.ended_ms),
        }
    }

    /// Whether values that were read from a file are within their ranges.
    pub fn is_valid(&self) -> bool {
        let is_valid = |leap: &TimeLeap| {
            (0..MAX_TIME_MS).contains(&leap.length_ms)
                && (0..=VERIFICATION_MS).contains(&leap.remaining_ms)
        };
        self.leaps.len() <= MAX_LEAPS && self.leaps.iter().all(is_valid)
    }
}
