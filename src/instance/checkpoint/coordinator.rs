//! The launcher's side of the protocol that stops the ranks of a job. Pure.
//!
//! This is the collective clock algorithm of MANA: ranks park at their next MPI call, except that
//! each first starts the collectives that another has started. Mattern's four-counter method then
//! detects that no message is in flight: two successive rounds must report the same balanced
//! counts.
//!
//! Unlike in MANA, the counts of collectives serve only progress, because the nodes also report any
//! collective that is still open. And a rank that has yet to stop may wait for a parked one, for a
//! message or a lock. When the job stalls like that, parked ranks are admitted briefly.
//! Parking and admission only change the timing of a program, so neither can make it fail.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use faasm_wire::jobs::stop::{
    CollectiveCount, DelayKind, StopAdmission, StopDelay, StopOrder, StopReport,
};

/// The bounds of the pause between two rounds, which grows while ranks compute.
const MIN_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAUSE: Duration = Duration::from_millis(10);
/// How long the job must be idle at first. That grows with the stalls, because a rank that only
/// waits for a core looks idle too, and needless admissions could keep the job from ever stopping.
const IDLE_STEP: Duration = Duration::from_millis(1);
/// Every so many stalls admit all ranks. Admitting any call must be rare, because a rank that is
/// already ahead then starts another collective.
const ADMIT_PLAIN_PERIOD: u32 = 7;
const ADMIT_ALL_PERIOD: u32 = 63;
/// When a running rank is first suspected of spinning on a parked one. The time then grows by a
/// quarter.
const FIRST_SPIN_TIMEOUT: Duration = Duration::from_millis(500);
/// Only the first of this many parts of a stop's timeout has such admissions. The rank may just be
/// computing, and then they make the parked ranks start another long computation.
const SPIN_PERIOD_DIVISOR: u32 = 8;
/// How long ranks may hold something that cannot be saved. The job is slow meanwhile.
const MAX_HOLDING: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopProgress {
    /// The next round is due after this pause.
    Pending(Duration),
    /// All ranks can be saved, and nothing is in flight.
    Stopped,
    /// A sentence that names a rank and why it cannot be saved.
    Failed(String),
}

/// Times count from the first order.
#[derive(Debug)]
pub struct StopCoordinator {
    order: StopOrder,
    reports: Vec<StopReport>,
    /// When ranks last got new targets or were admitted.
    advanced_at: Duration,
    idle_since: Duration,
    holding_since: Option<Duration>,
    spin_deadline: Duration,
    spin_period: Duration,
    stalls: u32,
    /// What the latest stall admitted, and the reports before that.
    last_stall: Option<(StopAdmission, Vec<StopReport>)>,
}

impl StopCoordinator {
    /// `stop` must exceed that of every earlier stop of the attempt. The caller gives up after
    /// `timeout`.
    pub fn new(stop: u64, timeout: Duration) -> Self {
        Self {
            order: StopOrder {
                stop,
                targets: Vec::new(),
                admission: StopAdmission::None,
                needed: Vec::new(),
                backlogs: Vec::new(),
            },
            reports: Vec::new(),
            advanced_at: Duration::ZERO,
            idle_since: Duration::ZERO,
            holding_since: None,
            spin_deadline: FIRST_SPIN_TIMEOUT,
            spin_period: timeout / SPIN_PERIOD_DIVISOR,
            stalls: 0,
            last_stall: None,
        }
    }

    /// Returns what to send to every node with ranks in the next round.
    pub fn order(&self) -> StopOrder {
        self.order.clone()
    }

    /// Ends a round. The reports must be in the same order in every round.
    pub fn on_reports(&mut self, now: Duration, reports: Vec<StopReport>) -> StopProgress {
        let in_flight =
            |sum: u64, it: &StopReport| sum.wrapping_add(it.begun).wrapping_sub(it.ended);
        let is_quiet = reports == self.reports && reports.iter().fold(0, in_flight) == 0;
        let counts = reports.iter().flat_map(|report| &report.collectives);
        let targets = CollectiveCount::highest(counts.copied().collect());
        if targets != self.order.targets {
            (self.order.targets, self.advanced_at) = (targets, now);
        }
        let backlogs = reports.iter().flat_map(|report| &report.backlogs);
        self.order.backlogs = CollectiveCount::highest(backlogs.copied().collect());
        self.reports = reports;
        self.order.needed.clear();

        let delay = self.greatest_delay().map(|delay| delay.kind);
        let holding_since = self.holding_since.unwrap_or(now);
        self.holding_since = (delay == Some(DelayKind::Holding)).then_some(holding_since);
        self.order.admission = match delay {
            None if is_quiet => return StopProgress::Stopped,
            Some(DelayKind::Unsupported) => return StopProgress::Failed(self.delay()),
            Some(DelayKind::Holding) if now >= holding_since + MAX_HOLDING => {
                return StopProgress::Failed(self.delay());
            }
            Some(DelayKind::Blocked | DelayKind::Holding) if is_quiet => self.on_idle(now),
            Some(_) if (self.spin_deadline..=self.spin_period).contains(&now) => {
                self.spin_deadline = now + now / 4;
                StopAdmission::All
            }
            _ => {
                self.idle_since = now;
                StopAdmission::None
            }
        };
        let is_running = delay == Some(DelayKind::Running);
        let pause = if is_running { (now - self.advanced_at) / 32 } else { MIN_PAUSE };
        StopProgress::Pending(pause.clamp(MIN_PAUSE, MAX_PAUSE))
    }

    /// Says why the job had not stopped in the latest round.
    pub fn delay(&self) -> String {
        let cause = self.greatest_delay().map(|delay| delay.cause.as_str());
        cause.unwrap_or("messages between the ranks are still in flight").to_owned()
    }

    fn greatest_delay(&self) -> Option<&StopDelay> {
        let delays = self.reports.iter().filter_map(|report| report.delay.as_ref());
        delays.rev().max_by_key(|delay| delay.kind)
    }

    /// Admitting a rank can cause the next stall, so this admits as little as it can: the ranks that
    /// are known to be needed; if that had no effect, the plain calls of all ranks, which drains the
    /// queue of a lock; and then any call. An effect need not be progress, so it sometimes admits
    /// more regardless.
    fn on_idle(&mut self, now: Duration) -> StopAdmission {
        if now < self.idle_since + IDLE_STEP * (self.stalls / 4 + 1).isqrt() {
            return StopAdmission::None;
        }
        (self.stalls, self.idle_since, self.advanced_at) = (self.stalls + 1, now, now);
        let ineffective = self.last_stall.take().filter(|(_, reports)| *reports == self.reports);
        let admission = match ineffective.map(|(admission, _)| admission) {
            Some(StopAdmission::None) => StopAdmission::Plain,
            Some(_) => StopAdmission::All,
            None if self.stalls.is_multiple_of(ADMIT_ALL_PERIOD) => StopAdmission::All,
            None if self.stalls.is_multiple_of(ADMIT_PLAIN_PERIOD) => StopAdmission::Plain,
            None => StopAdmission::None,
        };
        self.order.needed = self.needed_ranks();
        self.last_stall = Some((admission, self.reports.clone()));
        admission
    }

    /// Returns the delayed ranks, and those that they may be waiting for, directly or indirectly.
    fn needed_ranks(&self) -> Vec<u32> {
        let (mut awaited, mut pending) = (BTreeMap::<u32, Vec<u32>>::new(), Vec::new());
        for report in &self.reports {
            pending.extend(&report.delayed);
            report
                .dependencies
                .iter()
                .for_each(|it| awaited.entry(it.from).or_default().push(it.to));
        }
        let mut needed = BTreeSet::new();
        while let Some(rank) = pending.pop() {
            needed.insert(rank);
            pending.extend(awaited.remove(&rank).into_iter().flatten());
        }
        needed.into_iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_that_compute_are_undisturbed_for_most_of_the_timeout() {
        let mut coordinator = StopCoordinator::new(1, Duration::from_secs(10));
        let delay = Some(StopDelay { kind: DelayKind::Running, cause: "it computes".into() });
        let report = StopReport { delay, ..StopReport::default() };
        let admissions = (0..10_000).step_by(10).filter(|ms| {
            coordinator.on_reports(Duration::from_millis(*ms), vec![report.clone()]);
            coordinator.order().admission == StopAdmission::All
        });
        assert_eq!(Vec::from_iter(admissions), [500, 630, 790, 990, 1240]);
    }
}
