//! The launcher, which drives a job from the queue until its last rank has terminated.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::ending::{AfterRankEnd, EndTally, where_waited};
use super::room::ReservedRoom;
use super::run::JobRun;
use super::tree::JobFiles;
use crate::calls::Calls;
use crate::calls::completion::{CallEnd, Completion};
use crate::calls::live::LiveCall;
use crate::calls::role::{CallRole, JobCall};
use crate::calls::tree::CancelScope;
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::files::{FileError, JobResults};
use crate::id::{Attempt, CallId};
use crate::instance::{CallControl, EndReason, JobOutcome};
use crate::plural::counted;
use crate::wire::bundle;
use crate::wire::calls::{CallEntry, CallTimes, PayloadKind};
use crate::wire::mpi::RankSeat;

/// How long ranks may take to terminate by themselves after a failure or the deadline.
const BY_THEMSELVES: Duration = Duration::from_millis(500);
/// How much later than other nodes the launcher may learn the cause of a failure. Each node takes
/// up to 3 s to detect a lost peer.
const WHY: Duration = Duration::from_secs(3);
/// How long collecting the ranks' output and files may take. It may start after the job's deadline.
const GATHERING: Duration = Duration::from_secs(120);
/// How long a job's files are kept if they do not all fit in its output.
const KEPT: Duration = Duration::from_secs(600);
/// The maximum number of omitted files that the log lists. The output lists more.
const NAMED: usize = 10;
/// How long aborted ranks may take to terminate.
const ENDING: Duration = Duration::from_secs(4);

struct StartedRank {
    rank: u32,
    call: CallId,
    completion: Arc<Completion>,
}

impl StartedRank {
    async fn wait(&self) -> (u32, Arc<CallEnd>) {
        (self.rank, self.completion.wait().await)
    }
}

/// Runs one job. Dropping it finishes the job's call, even after a panic.
pub(super) struct JobLauncher {
    calls: Arc<Calls>,
    run: Arc<JobRun>,
    live: Arc<LiveCall>,
    /// The job's result and output, once known.
    end: Option<(Result<u8, CallError>, Bytes)>,
}

impl Drop for JobLauncher {
    fn drop(&mut self) {
        let (result, output) = self.end.take().unwrap_or_else(|| {
            let detail = "internal error while launching the job; see the node's log";
            (Err(CallError::new(Errno::Failed, detail)), Bytes::new())
        });
        let Self { calls, run, live, .. } = self;
        *run.standing.lock() = None;
        let log = run.output.close();
        let started_us = live.control.started_us();
        let times = CallTimes { accepted_us: 0, started_us, ended_us: clock::now_us() };
        run.jobs.launched.lock().remove(&live.spec.call);
        calls.finish(live, JobOutcome { result, output, log, times });
    }
}

impl JobLauncher {
    pub fn start(run: Arc<JobRun>, live: Arc<LiveCall>) {
        let calls = run.jobs.calls.clone();
        run.jobs.launched.lock().insert(live.spec.call, run.clone());
        let mut launcher = Self { calls: calls.clone(), run, live, end: None };
        calls.node.spawn(async move {
            launcher.end = Some(launcher.tries().await);
            drop(launcher);
        });
    }

    /// Runs the job, and retries it with fresh ranks if a node is lost and the function has
    /// retries. Returns its result and its output, which is collected even if ranks failed.
    async fn tries(&self) -> (Result<u8, CallError>, Bytes) {
        let Self { run, live, .. } = self;
        // The attempt number includes the fencing token, so that these ranks and files are distinct
        // from those of another coordinator.
        let mut epoch = live.attempt.0;
        loop {
            let files = match JobFiles::give(&live.spec, run, epoch).await {
                Ok(files) => files,
                Err(error) => return (Err(error), Bytes::new()),
            };
            let room = tokio::select! {
                biased;
                reason = ended(&live.control) => return (Err(gave_up(run, reason)), Bytes::new()),
                room = ReservedRoom::wait_for(run, &live.spec) => room,
            };
            *run.standing.lock() = None;
            run.begins(epoch, &room.nodes);
            live.ranks_started();
            let ranks = self.start_ranks(epoch, &room);
            let stopped = self.watch_ranks(&ranks).await;
            drop(room);
            let late = || run.tally(|tally| tally.is_late());
            if let Some(reason) = stopped.or_else(|| late().then_some(EndReason::TimedOut)) {
                let error = Err(stopped_error(reason, &ranks));
                return self.left_by(&ranks, files, error).await;
            }
            let lost = run.tally(|tally| tally.lost_a_node());
            let says = run.tally(|tally| tally.says());
            let has_retries = Attempt(epoch).tries() < live.spec.entry.options.retries;
            // Stdin that rank 0 has consumed cannot be replayed.
            let may_retry = lost
                && has_retries
                && run.typed.lock().is_whole()
                && live.control.ended().is_none();
            if may_retry && live.spec.record_retry(Attempt(epoch + 1)).await {
                epoch += 1;
                run.output.says(&format!("{says}; retrying the job"));
                continue;
            }
            if !says.is_empty() {
                run.output.says(&says);
                run.says(says);
            }
            let result = run.tally(|tally| tally.result());
            return self.left_by(&ranks, files, result).await;
        }
    }

    /// Collects the output and files of the ranks, including aborted ones. If they cannot be
    /// fetched, a job that succeeded fails.
    async fn left_by(
        &self,
        ranks: &[StartedRank],
        files: Option<JobFiles>,
        mut result: Result<u8, CallError>,
    ) -> (Result<u8, CallError>, Bytes) {
        let Self { calls, run, live, .. } = self;
        let until = clock::now() + GATHERING;
        let mut output = Bytes::new();
        // The job's output is that of rank 0.
        if let Some(StartedRank { call, completion, .. }) = ranks.first()
            && let Some(ended) = completion.ended()
        {
            match calls.payloads.get(*call, PayloadKind::Output, &ended.output, until).await {
                Ok(bytes) => output = bytes,
                Err(error) => result = result.and(Err(error)),
            }
        }
        let Some(files) = files else { return (result, output) };
        // A larger output would be evicted from the payload store before anyone could request it.
        let most = live.spec.entry.limits.output.min(calls.payloads.capacity());
        let left = tokio::time::timeout_at(clock::at(until), files.results(output, most)).await;
        match left.unwrap_or(Err(FileError::Unavailable)) {
            Ok(JobResults { output, left_out, .. }) => {
                if !left_out.is_empty() {
                    run.output.says(&says_left(&left_out));
                    // Keep the files, so that the client can fetch them individually.
                    calls.node.spawn(async move {
                        tokio::time::sleep(KEPT).await;
                        drop(files);
                    });
                }
                (result, output)
            }
            Err(error) => {
                let why = format!("failed to collect the files that the ranks wrote: {error}");
                run.output.says(&why);
                (result.and(Err(CallError::new(Errno::Unavailable, why))), Bytes::new())
            }
        }
    }

    /// Creates a call for each rank, on the node that has reserved its permit.
    fn start_ranks(&self, epoch: u32, room: &ReservedRoom<'_>) -> Vec<StartedRank> {
        let job = &self.live.spec;
        // The input's files are in the job's tree. Only rank 0 gets its stdin.
        let inputs = [true, false].map(|is_first| bundle::without_files(&job.input, is_first));
        let start = |rank| {
            let call = CallId(self.calls.node.draw());
            let input = inputs[usize::from(rank > 0)].clone();
            let mut spec = self.live.child_spec(call, job.function(), CallEntry::Main, input);
            Arc::make_mut(&mut spec.description).args.clone_from(&job.args);
            let seat = RankSeat { world: job.call, epoch, rank, nodes: room.nodes.clone() };
            spec.role = CallRole::Rank(seat, room.ticket);
            let pending =
                self.calls.make(Arc::new(spec), Attempt(0), None, Some(self.live.clone()));
            StartedRank { rank, call, completion: pending.completion }
        };
        (0..self.run.gang.ranks).map(start).collect()
    }

    /// Waits until all ranks have terminated. After a failure or an abort of the job, ranks that do
    /// not terminate by themselves are cancelled. Returns the reason if the job was aborted.
    async fn watch_ranks(&self, ranks: &[StartedRank]) -> Option<EndReason> {
        let Self { calls, run, live, .. } = self;
        let mut waits: FuturesUnordered<_> = ranks.iter().map(StartedRank::wait).collect();
        let (mut stopped, mut until, mut cancelled) = (None, None, false);
        loop {
            let late = async {
                match until {
                    Some(until) => tokio::time::sleep_until(clock::at(until)).await,
                    None => std::future::pending().await,
                }
            };
            let cancel = tokio::select! {
                biased;
                reason = ended(&live.control), if stopped.is_none() => {
                    stopped = Some(reason);
                    // Within this time, ranks time out by themselves and report where they were.
                    let soon = clock::now() + BY_THEMSELVES;
                    until = Some(until.map_or(soon, |until| soon.min(until)));
                    reason != EndReason::TimedOut
                }
                next = waits.next() => {
                    let Some((rank, outcome)) = next else { return stopped };
                    let (action, is_cause_known) = self.rank_ended(rank, &outcome);
                    if action == AfterRankEnd::End && !cancelled {
                        let grace = if is_cause_known { BY_THEMSELVES } else { WHY };
                        let latest = clock::now() + grace;
                        until = Some(until.map_or(latest, |until| latest.min(until)));
                    }
                    false
                }
                () = late => {
                    if cancelled {
                        tracing::warn!(job = %live.spec.call, "ranks did not terminate in time");
                        return stopped;
                    }
                    true
                }
            };
            if cancel && !cancelled {
                cancelled = true;
                until = Some(clock::now() + ENDING);
                run.tally(EndTally::ends);
                calls.cancel_here(CancelScope::Children(live.id()));
            }
        }
    }

    /// Records a rank's outcome. Returns what to do next, and whether the cause of a failure is
    /// known.
    fn rank_ended(&self, rank: u32, ended: &CallEnd) -> (AfterRankEnd, bool) {
        let run = &self.run;
        run.output.ended(rank);
        let (end, tolerant) = (ended.rank.as_ref(), run.is_tolerant());
        run.tally(|tally| (tally.ended(rank, &ended.result, end, tolerant), tally.knows_why()))
    }
}

/// The error of a job that was aborted in the queue. A timeout says what the job was waiting for.
fn gave_up(run: &JobRun, reason: EndReason) -> CallError {
    let error = reason.error();
    match reason {
        EndReason::TimedOut => CallError::new(
            error.code,
            format!("the job timed out before starting ({})", run.note()),
        ),
        _ => error,
    }
}

/// The log line about files that did not fit in the output.
fn says_left(left_out: &[String]) -> String {
    let named: Vec<_> = left_out.iter().take(NAMED).map(String::as_str).collect();
    let more = match left_out.len() - named.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let minutes = KEPT.as_secs() / 60;
    let (files, names) = (counted(left_out.len(), "file"), named.join(", "));
    format!(
        "the output is full; {files} left out can be fetched for {minutes} minutes: {names}{more}"
    )
}

/// The error of a job that was aborted or timed out, with where its ranks were waiting.
fn stopped_error(reason: EndReason, ranks: &[StartedRank]) -> CallError {
    let mut error = reason.error();
    let outcomes: Vec<_> =
        ranks.iter().filter_map(|rank| Some((rank.rank, rank.completion.ended()?))).collect();
    let ends =
        outcomes.iter().filter_map(|(rank, outcome)| Some((*rank, outcome.result.as_ref().err()?)));
    error.detail.push_str(&where_waited(ends));
    error
}

/// Waits until a call is aborted.
async fn ended(control: &CallControl) -> EndReason {
    poll_fn(|cx| control.poll_ended(cx).map_or(Poll::Pending, Poll::Ready)).await
}
