//! A node's estimate of the time, from its system clock, its boot clock and its peers. Pure.
//!
//! Every clock is represented by its offset from the boot clock, which is constant unless the clock
//! steps. The *vote* is the system clock without its recent steps. It never depends on the votes of
//! others, so nodes cannot confirm each other in a circle. The *time* is the vote if the majority
//! agrees with that, and otherwise the majority's.

use faasm_net::ClockReport;
use faasm_util::clock::{ExpiryTime, MAX_TIME_MS, TOLERANCE_MS};
use serde::{Deserialize, Serialize};

use crate::leaps::UnverifiedLeaps;
use crate::problem::ClockProblem;
use crate::survey::{ClockSurvey, agree};

/// A step is accepted once it has persisted for its own length, but at the latest after this time.
/// An operator can respond to an alert within it, and a correct step costs no more delay.
const MAX_HOLDOVER_MS: i64 = 3_600_000;
/// A node that is a quorum by itself gives the other members this long to connect.
const PEER_WAIT_MS: i64 = 15_000;

/// Both clocks at one instant.
#[derive(Serialize, Deserialize, Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockReading {
    pub boot_ms: i64,
    pub system_ms: i64,
}

impl ClockReading {
    fn offset_ms(self) -> i64 {
        self.system_ms - self.boot_ms
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Confirmation {
    /// Too few peers have answered since the node started.
    #[default]
    Pending,
    /// As `Pending`, and some peer contradicts this node.
    Disputed,
    Confirmed,
}

#[derive(Serialize, Deserialize, Debug, Clone, PartialEq, Eq)]
pub struct TimeEstimate {
    reading: ClockReading,
    vote_offset_ms: i64,
    time_offset_ms: i64,
    /// Whether the vote continues from before a reboot, and so lacks the downtime.
    is_lower_bound: bool,
    /// When the system clock stepped away from the vote, by the boot clock.
    stepped_at_ms: Option<i64>,
    leaps: UnverifiedLeaps,
    #[serde(skip)]
    confirmation: Confirmation,
    /// Since when the node has been a quorum by itself, by the boot clock.
    #[serde(skip)]
    alone_since_ms: Option<i64>,
}

impl TimeEstimate {
    /// The estimate of a node that has saved none. `last_ran_ms` is when it last ran, if ever.
    pub fn new(reading: ClockReading, last_ran_ms: Option<i64>) -> Self {
        let mut leaps = UnverifiedLeaps::default();
        if let Some(last_ran_ms) = last_ran_ms.filter(|ms| ms + TOLERANCE_MS < reading.system_ms) {
            leaps.on_move(last_ran_ms, reading.system_ms);
        }
        Self {
            reading,
            vote_offset_ms: reading.offset_ms(),
            time_offset_ms: reading.offset_ms(),
            is_lower_bound: false,
            stepped_at_ms: None,
            leaps,
            confirmation: Confirmation::Pending,
            alone_since_ms: None,
        }
    }

    /// Continues a saved estimate after a restart of the node.
    pub fn resume(mut self, reading: ClockReading, is_same_boot: bool) -> Self {
        self.confirmation = Confirmation::Pending;
        self.alone_since_ms = None;
        if !is_same_boot || reading.boot_ms < self.reading.boot_ms {
            self.time_offset_ms = self.now_ms() - reading.boot_ms;
            self.vote_offset_ms = self.time_offset_ms;
            self.is_lower_bound = true;
            self.stepped_at_ms = None;
        }
        // Nobody could have noticed a wrong clock while the node was down, so that time neither
        // verifies a leap nor confirms a step.
        let downtime_ms = reading.boot_ms - self.reading.boot_ms;
        self.stepped_at_ms = self.stepped_at_ms.map(|at_ms| at_ms + downtime_ms);
        self.reading.boot_ms += downtime_ms;
        self.reading.system_ms += downtime_ms;
        self.on_reading(reading);
        self
    }

    pub fn on_reading(&mut self, reading: ClockReading) {
        self.leaps.on_elapsed(reading.boot_ms - self.reading.boot_ms);
        if !agree(reading.offset_ms(), self.reading.offset_ms()) {
            self.stepped_at_ms = None;
        }
        self.reading = reading;
        let stepped_at_ms = *self.stepped_at_ms.get_or_insert(reading.boot_ms);
        let step_ms = reading.offset_ms() - self.vote_offset_ms;
        let has_persisted = reading.boot_ms - stepped_at_ms >= step_ms.abs().min(MAX_HOLDOVER_MS);
        if has_persisted || self.is_plausible(step_ms) {
            self.accept_system_clock();
        }
    }

    /// Whether the system clock, which is `step_ms` ahead of the vote, needs no further evidence.
    fn is_plausible(&self, step_ms: i64) -> bool {
        let unverified_ms = self.leaps.total_ms();
        // Such a step back corrects a clock that was wrong when the machine booted.
        let undoes_leaps = (unverified_ms / 2..=unverified_ms + TOLERANCE_MS).contains(&-step_ms);
        step_ms.abs() <= TOLERANCE_MS
            || agree(self.reading.offset_ms(), self.time_offset_ms)
            || (self.is_lower_bound && step_ms > 0)
            || undoes_leaps
    }

    /// Makes the system clock this node's vote. A confirmed time leaps only with the majority.
    pub fn accept_system_clock(&mut self) {
        let offset_ms = self.reading.offset_ms();
        let may_follow =
            agree(offset_ms, self.time_offset_ms) || self.confirmation != Confirmation::Confirmed;
        let has_returned = is_close(offset_ms, self.time_offset_ms);
        if has_returned || (may_follow && self.time_offset_ms == self.vote_offset_ms) {
            self.set_time(offset_ms);
        }
        self.vote_offset_ms = offset_ms;
        self.is_lower_bound = false;
        self.stepped_at_ms = None;
    }

    pub fn on_survey(&mut self, survey: &ClockSurvey) {
        let vote_ms = self.vote_offset_ms;
        let majority = survey.majority(vote_ms);
        if majority.is_none() && self.confirmation == Confirmation::Confirmed {
            return;
        }
        let boot_ms = self.reading.boot_ms;
        self.alone_since_ms = survey.is_alone().then(|| self.alone_since_ms.unwrap_or(boot_ms));
        let has_waited = self.alone_since_ms.is_some_and(|since| boot_ms - since >= PEER_WAIT_MS);
        let agreed_ms = majority.or_else(|| survey.confirmed_time());
        let Some(agreed_ms) = agreed_ms.or(has_waited.then_some(vote_ms)) else {
            self.confirmation = if survey.contradicts(vote_ms) {
                Confirmation::Disputed
            } else {
                Confirmation::Pending
            };
            return;
        };
        if is_close(vote_ms, agreed_ms) {
            self.set_time(vote_ms);
        } else if !agree(self.time_offset_ms, agreed_ms) {
            self.set_time(agreed_ms);
        }
        self.confirmation = Confirmation::Confirmed;
    }

    fn set_time(&mut self, offset_ms: i64) {
        if !agree(offset_ms, self.time_offset_ms) {
            self.leaps.on_move(self.now_ms(), self.reading.boot_ms + offset_ms);
        }
        self.time_offset_ms = offset_ms;
    }

    /// The node's time at the last reading.
    fn now_ms(&self) -> i64 {
        self.reading.boot_ms + self.time_offset_ms
    }

    /// How far the system clock is ahead of the node's time. It is 0 if the node follows it.
    pub fn system_error_ms(&self) -> i64 {
        self.reading.offset_ms() - self.time_offset_ms
    }

    pub fn report(&self) -> ClockReport {
        ClockReport {
            vote_offset_ms: self.vote_offset_ms,
            time_offset_ms: self.time_offset_ms,
            is_confirmed: self.confirmation == Confirmation::Confirmed,
        }
    }

    pub fn expiry_time(&self) -> ExpiryTime {
        self.leaps.expiry_time(self.now_ms())
    }

    pub fn problem(&self) -> Option<ClockProblem> {
        let error_ms = self.system_error_ms();
        if self.confirmation == Confirmation::Disputed {
            Some(ClockProblem::Disputed)
        } else if error_ms == 0 {
            None
        } else if self.stepped_at_ms.is_some() {
            Some(ClockProblem::Stepped { error_ms })
        } else {
            Some(ClockProblem::Outvoted { error_ms })
        }
    }

    /// Whether a restart from `saved` would lose more than some elapsed time.
    pub fn differs_from(&self, saved: &Self) -> bool {
        !agree(self.vote_offset_ms, saved.vote_offset_ms)
            || !agree(self.time_offset_ms, saved.time_offset_ms)
            || self.is_lower_bound != saved.is_lower_bound
    }

    /// Whether values that were read from a file are within their ranges.
    pub fn is_valid(&self) -> bool {
        let ClockReading { boot_ms, system_ms } = self.reading;
        let values = [boot_ms, system_ms, self.vote_offset_ms, self.time_offset_ms];
        let is_valid = |ms: i64| (-MAX_TIME_MS..MAX_TIME_MS).contains(&ms);
        values.into_iter().chain(self.stepped_at_ms).all(is_valid) && self.leaps.is_valid()
    }
}

/// Whether a clock that was ignored is followed again. This is stricter than [`agree`], so that a
/// clock near the tolerance does not switch back and forth.
fn is_close(a_ms: i64, b_ms: i64) -> bool {
    (a_ms - b_ms).abs() <= TOLERANCE_MS / 2
}

#[cfg(test)]
#[path = "estimate_tests.rs"]
mod tests;
