//! Decides when a job takes a checkpoint, and whether it continues afterwards. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use faasm_types::id::NodeId;
use faasm_wire::jobs::checkpoints::{CheckpointError, Departure};

/// How long ranks may take to stop. It doubles whenever a try has used it up, and stays so, because
/// the program's later phases are likely to be as long.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The least pause after a failure. It doubles with each failure in a row.
const FAILURE_DELAY: Duration = Duration::from_secs(1);
const MAX_DOUBLINGS: u32 = 6;
/// After a failed try, the job runs this many times as long as it was stopped. A job that can never
/// be saved is therefore stopped for at most a fifth of the time.
const RUNNING_FACTOR: u32 = 4;
/// A node repeats that it is leaving, so a drain that was cancelled expires after this time.
const DEPARTURE_LEASE: Duration = Duration::from_secs(2);
/// The number of requests to suspend, and to save, that are remembered. A forgotten one counts as new.
const MAX_REQUESTS: usize = 64;
/// A last checkpoint starts when a tenth of the job's time is left, within these bounds.
const LAST_CHECKPOINT_LEAD: (Duration, Duration) =
    (Duration::from_secs(2), Duration::from_secs(300));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckpointCause {
    /// The interval is over, the deadline is near, or a client has asked. The ranks continue afterwards.
    Interval,
    Suspension,
    Departure(NodeId, Departure),
}

/// How long a try kept the ranks from running.
#[derive(Debug, Clone, Copy, Default)]
pub struct RankPauseTimes {
    /// Stopping and copying them, which the stop timeout limits.
    pub stopping: Duration,
    /// The time after that, which for a move includes storing the images.
    pub held: Duration,
}

/// A client's request for a checkpoint.
#[derive(Debug)]
enum SaveRequest {
    Waiting,
    /// A try has started after the request.
    Saving,
    Finished(Result<(), CheckpointError>),
}

#[derive(Debug, Default)]
pub struct CheckpointSchedule {
    every: Option<Duration>,
    /// When the ranks started, or the last try ended.
    since: Option<Instant>,
    failures: u32,
    timeouts: u32,
    /// After a failure, only a request or a new departure causes a try before this time.
    delayed_until: Option<Instant>,
    departures: BTreeMap<NodeId, (Departure, Instant)>,
    /// Each request, and its error once it has failed.
    suspensions: VecDeque<(u64, Option<CheckpointError>)>,
    saves: VecDeque<(u64, SaveRequest)>,
    /// When the last checkpoint before the job's deadline is due, until it has been tried.
    last_due: Option<Instant>,
}

impl CheckpointSchedule {
    /// An interval of 0 means none.
    pub fn new(every_ms: u64) -> Self {
        Self { every: (every_ms > 0).then(|| Duration::from_millis(every_ms)), ..Self::default() }
    }

    /// Records that the ranks start, and will time out after `timeout`.
    pub fn on_started(&mut self, now: Instant, timeout: Duration) {
        let (least, most) = LAST_CHECKPOINT_LEAD;
        let lead = (timeout / 10).clamp(least, most).min(timeout / 2);
        self.since = Some(now);
        self.last_due = Some(now + timeout - lead);
    }

    /// Adds a request for a checkpoint unless it is known, and returns its result once it has one. Before
    /// the ranks have started, there is nothing to save.
    pub fn save(&mut self, request: u64) -> Option<Result<(), CheckpointError>> {
        if self.since.is_none() {
            return Some(Ok(()));
        }
        match self.saves.iter().find(|(id, _)| *id == request) {
            Some((_, SaveRequest::Finished(result))) => return Some(result.clone()),
            Some(_) => {}
            None => {
                self.saves.truncate(MAX_REQUESTS - 1);
                self.saves.push_front((request, SaveRequest::Waiting));
            }
        }
        None
    }

    /// Records the start of a try.
    pub fn on_trying(&mut self, now: Instant) {
        self.last_due.take_if(|due| *due <= now);
        for (_, request) in &mut self.saves {
            if matches!(request, SaveRequest::Waiting) {
                *request = SaveRequest::Saving;
            }
        }
    }

    pub fn on_departure(&mut self, node: NodeId, departure: Departure, now: Instant) {
        let known = self.departures.insert(node, (departure, now + DEPARTURE_LEASE));
        if known.is_none_or(|(known, until)| known != departure || until <= now) {
            (self.failures, self.delayed_until) = (0, None);
        }
    }

    /// Adds a request unless it is known. Returns its error if it has failed.
    pub fn suspend(&mut self, request: u64) -> Option<CheckpointError> {
        if let Some((_, error)) = self.suspensions.iter().find(|(id, _)| *id == request) {
            return error.clone();
        }
        self.suspensions.truncate(MAX_REQUESTS - 1);
        self.suspensions.push_front((request, None));
        None
    }

    /// Records the end of a try.
    pub fn on_finished(
        &mut self,
        cause: CheckpointCause,
        error: Option<&CheckpointError>,
        RankPauseTimes { stopping, held }: RankPauseTimes,
        now: Instant,
    ) {
        self.since = Some(now);
        self.failures = error.map_or(0, |_| (self.failures + 1).min(MAX_DOUBLINGS));
        let delay = (FAILURE_DELAY * (1 << self.failures)).max((stopping + held) * RUNNING_FACTOR);
        self.delayed_until = error.map(|_| now + delay);
        if error.is_some() && stopping >= self.stop_timeout() {
            self.timeouts = (self.timeouts + 1).min(MAX_DOUBLINGS);
        }
        for (_, request) in &mut self.saves {
            if matches!(request, SaveRequest::Saving) {
                *request = SaveRequest::Finished(error.cloned().map_or(Ok(()), Err));
            }
        }
        if let (CheckpointCause::Suspension, Some(error)) = (cause, error) {
            self.suspensions
                .iter_mut()
                .for_each(|it| _ = it.1.get_or_insert_with(|| error.clone()));
        }
    }

    pub fn stop_timeout(&self) -> Duration {
        STOP_TIMEOUT * (1 << self.timeouts)
    }

    pub fn is_leaving(&self, node: NodeId, now: Instant) -> bool {
        self.departures.get(&node).is_some_and(|(_, until)| now < *until)
    }

    pub fn due(&self, now: Instant) -> Option<CheckpointCause> {
        if self.suspensions.iter().any(|(_, error)| error.is_none()) {
            return Some(CheckpointCause::Suspension);
        }
        let is_delayed = self.delayed_until.is_some_and(|until| now < until);
        let leaving = self.departures.iter().filter(|(node, _)| self.is_leaving(**node, now));
        match leaving.max_by_key(|(_, (departure, _))| *departure == Departure::Shutdown) {
            _ if is_delayed => self.is_requested(now).then_some(CheckpointCause::Interval),
            Some((node, (departure, _))) => Some(CheckpointCause::Departure(*node, *departure)),
            None => self.is_due_in_place(now).then_some(CheckpointCause::Interval),
        }
    }

    /// Whether a checkpoint is due after which the ranks continue where they are.
    pub fn is_due_in_place(&self, now: Instant) -> bool {
        let is_over = |(since, every)| now.saturating_duration_since(since) >= every;
        self.since.zip(self.every).is_some_and(is_over) || self.is_requested(now)
    }

    /// Whether a client or the job's deadline asks for a checkpoint.
    fn is_requested(&self, now: Instant) -> bool {
        self.last_due.is_some_and(|due| due <= now)
            || self.saves.iter().any(|(_, request)| matches!(request, SaveRequest::Waiting))
    }
}

#[cfg(test)]
mod tests {
    use super::CheckpointCause::{Interval, Suspension};
    use super::*;

    fn stopped(seconds: u64) -> RankPauseTimes {
        RankPauseTimes { stopping: Duration::from_secs(seconds), held: Duration::ZERO }
    }

    #[test]
    fn a_slow_failure_after_the_stop_delays_the_next_try_but_keeps_the_timeout() {
        let (start, mut schedule) = (Instant::now(), CheckpointSchedule::new(100));
        let at = |seconds| start + Duration::from_secs(seconds);
        let pause = RankPauseTimes { held: Duration::from_secs(99), ..stopped(1) };
        schedule.on_finished(Interval, Some(&CheckpointError("no".into())), pause, at(100));
        assert_eq!([499, 500].map(|seconds| schedule.due(at(seconds))), [None, Some(Interval)]);
        assert_eq!(schedule.stop_timeout(), STOP_TIMEOUT);
    }

    #[test]
    fn a_failure_delays_the_next_try_unless_a_node_begins_to_leave() {
        let (start, mut schedule) = (Instant::now(), CheckpointSchedule::new(100));
        let at = |ms| start + Duration::from_millis(ms);
        assert_eq!(schedule.due(at(500)), None, "the job is queued");
        schedule.on_started(at(500), Duration::from_secs(3600));
        assert_eq!([599, 600].map(|ms| schedule.due(at(ms))), [None, Some(Interval)]);
        schedule.on_finished(
            Interval,
            Some(&CheckpointError("no".into())),
            RankPauseTimes::default(),
            at(1000),
        );
        assert_eq!([2999, 3000].map(|ms| schedule.due(at(ms))), [None, Some(Interval)]);
        assert_eq!(schedule.stop_timeout(), STOP_TIMEOUT);
        schedule.on_departure(NodeId(2), Departure::Drain, at(1001));
        let drain = CheckpointCause::Departure(NodeId(2), Departure::Drain);
        assert_eq!([1001, 3001].map(|ms| schedule.due(at(ms))), [Some(drain), Some(Interval)]);
    }

    #[test]
    fn a_job_that_does_not_stop_in_time_mostly_runs_and_keeps_a_longer_timeout() {
        let (start, mut schedule) = (Instant::now(), CheckpointSchedule::new(100));
        let at = |seconds| start + Duration::from_secs(seconds);
        schedule.on_finished(Interval, Some(&CheckpointError("no".into())), stopped(10), at(10));
        assert_eq!([49, 50].map(|seconds| schedule.due(at(seconds))), [None, Some(Interval)]);
        schedule.on_finished(Interval, None, stopped(15), at(65));
        assert_eq!(schedule.due(at(66)), Some(Interval));
        assert_eq!(schedule.stop_timeout(), 2 * STOP_TIMEOUT);
    }

    #[test]
    fn one_last_checkpoint_precedes_the_deadline() {
        for (timeout, due) in [(2, 1), (10, 8), (100, 90), (86_400, 86_100)] {
            let (start, mut schedule) = (Instant::now(), CheckpointSchedule::new(0));
            let due = start + Duration::from_secs(due);
            schedule.on_started(start, Duration::from_secs(timeout));
            assert_eq!(schedule.due(due - Duration::from_millis(1)), None);
            assert_eq!(schedule.due(due), Some(Interval));
            schedule.on_trying(due);
            schedule.on_finished(Interval, None, stopped(0), due);
            assert_eq!(schedule.due(due + Duration::from_secs(1)), None);
        }
    }

    #[test]
    fn a_request_to_save_needs_a_try_that_starts_after_it() {
        let (now, mut schedule) = (Instant::now(), CheckpointSchedule::new(0));
        assert_eq!(schedule.save(1), Some(Ok(())), "the ranks have not started");
        schedule.on_started(now, Duration::from_secs(3600));
        schedule.on_trying(now);
        assert_eq!(schedule.save(2), None);
        schedule.on_finished(Interval, Some(&CheckpointError("no".into())), stopped(1), now);
        assert_eq!((schedule.save(2), schedule.due(now)), (None, Some(Interval)));
        schedule.on_trying(now);
        schedule.on_finished(Interval, None, stopped(1), now);
        assert_eq!((schedule.save(2), schedule.due(now)), (Some(Ok(())), None));
    }

    #[test]
    fn a_failed_suspension_is_reported_and_not_repeated() {
        let (now, mut schedule) = (Instant::now(), CheckpointSchedule::new(0));
        let error = CheckpointError::of_rank(3, "has an open socket");
        assert_eq!((schedule.suspend(1), schedule.due(now)), (None, Some(Suspension)));
        schedule.on_finished(Suspension, Some(&error), RankPauseTimes::default(), now);
        assert_eq!((schedule.suspend(1), schedule.due(now)), (Some(error), None));
        assert_eq!((schedule.suspend(2), schedule.due(now)), (None, Some(Suspension)));
    }
}
