//! Decides which MPI calls of a rank may proceed during a stop, and whether the rank has stopped.

use std::collections::BTreeMap;

use faasm_wire::jobs::stop::{CollectiveCount, DelayKind, StopAdmission, StopOrder, StopReport};

/// For how many calls after an unsuccessful test a rank counts as waiting for another.
const POLLING_CALLS: u64 = 4;
/// A rank that is this many collectives behind has a backlog.
const MIN_BACKLOG: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallClass {
    Plain,
    /// It may make a rank wait for another at a point where it cannot be saved.
    Synchronizing,
    /// It creates state that cannot be saved.
    Unsupported,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallPhase {
    /// It waits for permission to start, or to continue after [`Self::Waiting`].
    Parked(CallClass),
    /// It was parked when an order admitted it, and has not run yet.
    Admitted,
    Active,
    /// It waits for requests, and can be abandoned and repeated.
    Waiting,
}

/// An MPI call in progress. Threads and callbacks let a rank have several.
#[derive(Debug)]
pub struct OpenCall {
    id: u64,
    function: &'static str,
    pub phase: CallPhase,
    /// Whether only another rank can wake it.
    is_asleep: bool,
}

#[derive(Debug, Default)]
struct CollectiveClock {
    started: u64,
    target: u64,
}

#[derive(Debug, Default)]
pub struct RankStop {
    /// The admission of the latest order, during a stop.
    admission: Option<StopAdmission>,
    /// By the context of each communicator that the rank has.
    clocks: BTreeMap<u64, CollectiveClock>,
    /// The number of clocks that are behind their targets.
    lagging_clocks: usize,
    /// The calls that it may still make for the sake of another rank's backlog.
    allowance: u64,
    calls: Vec<OpenCall>,
    last_call: u64,
    /// The rank counts as polling before the call with this id.
    polling_until: u64,
    /// How often calls have proceeded, and how often they have woken.
    passes: u64,
    wakeups: u64,
    /// Whether the latest report said that the rank had stopped, and no call has proceeded since.
    is_stopped: bool,
    /// Why the rank could not be saved at its latest call.
    obstacle: Option<String>,
    unsupported: Option<&'static str>,
}

impl RankStop {
    pub fn is_stopping(&self) -> bool {
        self.admission.is_some()
    }

    pub fn is_stoppable(&self) -> bool {
        self.is_stopping() && self.obstacle.is_none()
    }

    pub fn is_stopped(&self) -> bool {
        self.is_stopped
    }

    /// Starts a stop without an order.
    pub fn begin(&mut self) {
        self.admission.get_or_insert(StopAdmission::None);
    }

    pub fn on_order(&mut self, rank: u32, order: &StopOrder) {
        let is_needed = order.needed.binary_search(&rank).is_ok();
        // The others are admitted for the sake of a rank with an obstacle, which must park soon.
        let (parked, later) = match self.obstacle {
            Some(_) => (StopAdmission::None, StopAdmission::None),
            None if is_needed => (StopAdmission::All, order.admission),
            None => (order.admission, order.admission),
        };
        self.admission = Some(later);
        for target in &order.targets {
            if let Some(clock) = self.clocks.get_mut(&target.context) {
                clock.target = clock.target.max(target.started);
            }
        }
        self.lagging_clocks = self.clocks.values().filter(|it| it.started < it.target).count();
        self.update_allowance(order, is_needed || self.lagging_clocks > 0);
        for call in &mut self.calls {
            if let (CallPhase::Parked(_), StopAdmission::All)
            | (CallPhase::Parked(CallClass::Plain), StopAdmission::Plain) = (call.phase, parked)
            {
                call.phase = CallPhase::Admitted;
            }
        }
    }

    /// A rank with a backlog may need the help of this one for each of its collectives, and a round
    /// for each would take too long. So this rank runs ahead whenever it is needed, but only by half
    /// of the backlog, so that any backlog that it causes is smaller.
    fn update_allowance(&mut self, order: &StopOrder, is_needed: bool) {
        let would_add = order.backlogs.iter().any(|it| self.clocks.contains_key(&it.context));
        let largest = order.backlogs.iter().map(|it| it.started).max();
        let limit = largest.filter(|_| !would_add).map_or(0, |backlog| backlog / 2);
        self.allowance = if is_needed { limit } else { self.allowance.min(limit) };
    }

    pub fn release(&mut self) {
        self.allowance = 0;
        (self.admission, self.obstacle, self.is_stopped) = (None, None, false);
    }

    pub fn add_communicator(&mut self, count: CollectiveCount) {
        self.remove_communicator(count.context);
        self.clocks.insert(count.context, CollectiveClock { started: count.started, target: 0 });
    }

    pub fn remove_communicator(&mut self, context: u64) {
        let removed = self.clocks.remove(&context);
        self.lagging_clocks -= usize::from(removed.is_some_and(|it| it.started < it.target));
    }

    pub fn on_collective(&mut self, context: u64) {
        // A persistent collective can outlive the handle of its communicator.
        if let Some(clock) = self.clocks.get_mut(&context) {
            clock.started += 1;
            self.lagging_clocks -= usize::from(clock.started == clock.target);
        }
    }

    pub fn collectives(&self) -> impl Iterator<Item = CollectiveCount> {
        self.clocks.iter().map(|(&context, it)| CollectiveCount { context, started: it.started })
    }

    /// Adds a parked call, and returns its id.
    pub fn enter(&mut self, function: &'static str, class: CallClass) -> u64 {
        if class == CallClass::Unsupported {
            self.unsupported.get_or_insert(function);
        }
        self.last_call += 1;
        let (id, phase) = (self.last_call, CallPhase::Parked(class));
        self.calls.push(OpenCall { id, function, phase, is_asleep: false });
        id
    }

    pub fn leave(&mut self, id: u64) {
        self.calls.retain(|call| call.id != id);
    }

    pub fn call(&mut self, id: u64) -> &mut OpenCall {
        self.calls.iter_mut().find(|call| call.id == id).expect("a call is open until it leaves")
    }

    pub fn is_catching_up(&self) -> bool {
        self.lagging_clocks > 0 || self.allowance > 0
    }

    /// Whether a call need not stay parked.
    pub fn may_proceed(&self, phase: CallPhase) -> bool {
        match (phase, self.admission) {
            (CallPhase::Active | CallPhase::Admitted, _) | (_, None) => true,
            _ if self.is_catching_up() => true,
            (CallPhase::Parked(CallClass::Plain) | CallPhase::Waiting, Some(admission)) => {
                admission != StopAdmission::None
            }
            (CallPhase::Parked(_), Some(_)) => false,
        }
    }

    /// Makes a parked call active, if it may proceed.
    pub fn try_proceed(&mut self, id: u64) -> bool {
        let phase = self.call(id).phase;
        let may_proceed = self.may_proceed(phase);
        if may_proceed {
            self.proceed(id);
        }
        may_proceed
    }

    /// `obstacle` completes a sentence whose subject is the rank.
    pub fn set_obstacle(&mut self, obstacle: Option<String>) {
        self.obstacle = obstacle.filter(|_| self.is_stopping());
    }

    /// Makes a call active, even if the rank is to park.
    pub fn proceed(&mut self, id: u64) {
        self.call(id).phase = CallPhase::Active;
        self.allowance = self.allowance.saturating_sub(1);
        (self.passes, self.is_stopped) = (self.passes + 1, false);
    }

    pub fn set_asleep(&mut self, id: u64, is_asleep: bool) {
        self.call(id).is_asleep = is_asleep;
        self.wakeups += u64::from(!is_asleep);
    }

    /// Records that a test or a probe has found nothing.
    pub fn on_miss(&mut self) {
        self.polling_until = self.last_call + POLLING_CALLS;
    }

    /// Adds the state of this rank to the report of its node.
    pub fn report(&mut self, rank: u32, report: &mut StopReport) {
        let is_idle = |it: &OpenCall| match it.phase {
            CallPhase::Active | CallPhase::Waiting => it.is_asleep,
            phase => !self.may_proceed(phase),
        };
        let unstopped = self.calls.iter().find(|call| self.may_proceed(call.phase));
        let mut add = |kind, cause: [&str; 2]| {
            report.add_delay(kind, || format!("rank {rank} {}", cause.concat()));
            false
        };
        self.is_stopped = match (self.unsupported, &self.obstacle, unstopped) {
            (Some(function), ..) => add(DelayKind::Unsupported, ["called ", function]),
            (_, _, None) if !self.calls.is_empty() => true,
            (_, Some(obstacle), _) => add(DelayKind::Holding, [obstacle, ""]),
            (_, _, Some(call)) if self.calls.iter().all(is_idle) => {
                add(DelayKind::Blocked, ["waits for other ranks in ", call.function])
            }
            _ if self.is_catching_up() => {
                let is_polling = self.last_call < self.polling_until;
                let kind = if is_polling { DelayKind::Blocked } else { DelayKind::Running };
                add(kind, ["has not reached a collective that other ranks have started", ""])
            }
            (_, _, Some(call)) => add(DelayKind::Running, ["is still in ", call.function]),
            (_, _, None) => add(DelayKind::Running, ["has not reached an MPI call", ""]),
        };
        report.delayed.extend((!self.is_stopped).then_some(rank));
        report.activity += self.wakeups + if self.is_stopped { self.passes } else { 0 };
        report.collectives.extend(self.collectives().filter(|count| count.started > 0));
        report.backlogs.extend(self.clocks.iter().filter_map(|(&context, clock)| {
            let started = clock.target.saturating_sub(clock.started);
            (started >= MIN_BACKLOG).then_some(CollectiveCount { context, started })
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts the calls that rank 0, which has only the context 2, makes after an order.
    fn calls_after(needed: &[u32], backlogs: &[(u64, u64)]) -> usize {
        let count = |&(context, started): &_| CollectiveCount { context, started };
        let mut rank = RankStop::default();
        rank.add_communicator(count(&(2, 0)));
        let mut call = rank.enter("MPI_Win_lock", CallClass::Synchronizing);
        let order = StopOrder {
            stop: 1,
            targets: Vec::new(),
            admission: StopAdmission::None,
            needed: needed.to_vec(),
            backlogs: backlogs.iter().map(count).collect(),
        };
        rank.on_order(0, &order);
        let mut calls = 0;
        while calls < 1000 && rank.try_proceed(call) {
            rank.leave(call);
            (call, calls) = (rank.enter("MPI_Send", CallClass::Plain), calls + 1);
        }
        calls
    }

    #[test]
    fn a_needed_rank_makes_one_call_or_runs_ahead_by_half_of_a_backlog() {
        assert_eq!(calls_after(&[0], &[]), 1);
        assert_eq!(calls_after(&[0], &[(4, 100)]), 50);
        assert_eq!(calls_after(&[1], &[(4, 100)]), 0);
    }

    #[test]
    fn a_rank_that_has_caused_a_backlog_does_not_run_ahead() {
        assert_eq!(calls_after(&[0], &[(2, 10), (4, 100)]), 1);
    }
}
