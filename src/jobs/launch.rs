//! The launcher, which drives a job from the queue until its last rank has terminated.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::Calls;
use faasm_calls::accounts::LocalFunction;
use faasm_calls::completion::CallOutcome;
use faasm_calls::live::LiveCall;
use faasm_calls::role::JobCall;
use faasm_calls::tree::CancelScope;
use faasm_files::{FileError, JobResults};
use faasm_instance::TerminationReason::{self, TimedOut};
use faasm_instance::{CallControl, TaskOutcome};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Attempt;
use faasm_util::clock;
use faasm_util::plural::counted;
use faasm_wire::calls::{CallTimes, PayloadKind};
use faasm_wire::function::FunctionSettings;
use faasm_wire::jobs::{JobMessage, RankRequestId};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc;

use super::attempt::{JobAttempt, SpawnOutcome, StartedRank};
use super::checkpoints::RankGroups;
use super::gang::GangReservation;
use super::outcome::{JobAction, OutcomeTally, summarize_waits};
use super::run::{JobRun, QueuedSpawn};
use super::tree::{FILE_RETENTION, JobFiles};

/// How long ranks may take to terminate by themselves after a failure or the deadline.
const RANK_EXIT_GRACE: Duration = Duration::from_millis(500);
/// How much later than other nodes the launcher may learn the cause of a failure. Each node takes
/// up to 3 s to detect a lost peer.
const FAILURE_CAUSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long collecting the ranks' output and files may take. It may start after the job's deadline.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(120);
/// The maximum number of omitted files that the log lists. The output lists more.
const MAX_LISTED_FILES: usize = 10;
/// How long aborted ranks may take to terminate.
const RANK_ABORT_TIMEOUT: Duration = Duration::from_secs(4);
/// How many spawns of a job reserve capacity at once. Further ones wait in its queue.
const MAX_CONCURRENT_SPAWNS: usize = 64;

/// The errors of the ranks that failed, each with its job rank.
type RankErrors = Vec<(u32, CallError)>;

/// The initial ranks of an attempt that is over.
pub(super) struct FinishedRanks {
    pub ranks: Vec<StartedRank>,
    pub errors: RankErrors,
    /// Set if the job was aborted or timed out.
    pub abort_reason: Option<TerminationReason>,
}

/// Runs one job. Dropping it finishes the job's call, even after a panic.
pub(super) struct JobLauncher {
    pub calls: Arc<Calls>,
    pub run: Arc<JobRun>,
    pub live: Arc<LiveCall>,
    /// The job's result and output, once known.
    outcome: Option<(Result<u8, CallError>, Bytes)>,
}

impl Drop for JobLauncher {
    fn drop(&mut self) {
        let (result, output) = self.outcome.take().unwrap_or_else(|| {
            let detail = "internal error while launching the job; see the node's log";
            (Err(CallError::new(Errno::Failed, detail)), Bytes::new())
        });
        let Self { calls, run, live, .. } = self;
        *run.pending.lock() = None;
        let log = run.output.close();
        let started_us = live.control.started_us();
        let times = CallTimes { accepted_us: 0, started_us, ended_us: clock::now_us() };
        run.jobs.launched.lock().remove(&live.spec.call);
        calls.finish(live, TaskOutcome { result, output, log, times });
    }
}

impl JobLauncher {
    pub fn start(run: Arc<JobRun>, live: Arc<LiveCall>) {
        let calls = run.jobs.calls.clone();
        run.jobs.launched.lock().insert(live.spec.call, run.clone());
        let mut launcher = Self { calls: calls.clone(), run, live, outcome: None };
        calls.node.spawn(async move {
            launcher.outcome = Some(match &launcher.run.checkpoints {
                Some(state) => Box::pin(launcher.run_with_checkpoints(state)).await,
                None => launcher.run_attempts().await,
            });
            drop(launcher);
        });
    }

    /// Runs the job, and retries it with fresh ranks if a node is lost and the function has
    /// retries. Returns its result and its output, which is collected even if ranks failed.
    async fn run_attempts(&self) -> (Result<u8, CallError>, Bytes) {
        let Self { run, live, .. } = self;
        // The attempt number includes the fencing token, so that these ranks and files are distinct
        // from those of another coordinator.
        let mut attempt = live.attempt.0;
        loop {
            let files = match JobFiles::create(&live.spec, run, attempt).await {
                Ok(files) => files,
                Err(error) => return (Err(error), Bytes::new()),
            };
            let reservation = tokio::select! {
                biased;
                error = self.wait_for_abort_in_queue() => Err(error),
                reservation = self.reserve(Attempt(attempt), None) => reservation,
            };
            let reservation = match reservation {
                Ok(reservation) => reservation,
                Err(error) => return (Err(error), Bytes::new()),
            };
            let finished = self.run_ranks(attempt, reservation, live.spec.function()).await;
            let lost = finished.abort_reason.is_none() && run.with_tally(|it| it.has_lost_node());
            let has_retries = Attempt(attempt).tries() < live.spec.entry.options.retries;
            // Stdin that rank 0 has consumed cannot be replayed.
            let may_retry = lost
                && has_retries
                && run.stdin.lock().is_replayable()
                && live.control.termination_reason().is_none();
            if may_retry && live.spec.record_retry(Attempt(attempt + 1)).await {
                attempt += 1;
                let failure = run.with_tally(|tally| tally.failure_message());
                run.output.write_notice(&format!("{failure}; retrying the job"));
                continue;
            }
            return self.collect_results(&finished.ranks, files, self.result_of(&finished)).await;
        }
    }

    /// Waits until all ranks can start. `groups` is set if the job restarts.
    pub async fn reserve(
        &self,
        attempt: Attempt,
        groups: Option<RankGroups<'_>>,
    ) -> Result<GangReservation<'_>, CallError> {
        let Self { run, live, .. } = self;
        match run.queue_terms {
            Some(terms) => Box::pin(run.wait_for_turn(&live.spec, terms, attempt, groups)).await,
            None => Ok(GangReservation::acquire(run, &live.spec, groups).await),
        }
    }

    pub async fn wait_for_abort_in_queue(&self) -> CallError {
        let error = queued_abort_error(&self.run, wait_for_abort(&self.live.control).await);
        if self.run.queue_terms.is_some() {
            self.run.set_status("");
        }
        error
    }

    /// Runs the ranks of one attempt until all have terminated.
    pub async fn run_ranks(
        &self,
        attempt: u32,
        reservation: GangReservation<'_>,
        mut function: LocalFunction,
    ) -> FinishedRanks {
        let Self { run, live, .. } = self;
        if let Some(terms) = run.queue_terms.filter(|_| function.entry.settings.threads == 0) {
            let settings = Arc::make_mut(&mut Arc::make_mut(&mut function.entry).settings);
            settings.threads = terms.threads().min(FunctionSettings::MAX_THREADS);
        }
        *run.pending.lock() = None;
        let spawns = run.begin_attempt(attempt, &reservation.nodes);
        live.set_running();
        let (current, ranks) = JobAttempt::start(run, live, attempt, &reservation, &function);
        let mut errors = RankErrors::new();
        let abort_reason = self.watch_ranks(&current, &ranks, spawns, &mut errors).await;
        drop(reservation);
        run.jobs.wait_list.changed.notify_one();
        if abort_reason.is_some() || !errors.is_empty() {
            // Some ranks may never have started, and their nodes would keep waiting for them.
            for node in run.with_tally(|tally| tally.ranks_by_node()).into_keys() {
                let message = JobMessage::Withdraw(attempt, 0, run.spec.ranks);
                run.jobs.notify(node, live.spec.call, message, &[]);
            }
        }
        let timed_out = || run.with_tally(|tally| tally.is_timed_out()).then_some(TimedOut);
        let terminated = run.is_terminating().then_some(TerminationReason::Cancelled);
        FinishedRanks {
            ranks,
            errors,
            abort_reason: abort_reason.or(terminated).or_else(timed_out),
        }
    }

    /// The result of an attempt. The failure of a rank is also added to the log and the status.
    pub fn result_of(&self, finished: &FinishedRanks) -> Result<u8, CallError> {
        if let Some(reason) = finished.abort_reason {
            return Err(abort_error(reason, finished.errors.clone()));
        }
        let failure = self.run.with_tally(|tally| tally.failure_message());
        if !failure.is_empty() {
            self.run.output.write_notice(&failure);
            self.run.set_status(failure);
        }
        self.run.with_tally(|tally| tally.result())
    }

    /// Collects the output and files of the ranks, including aborted ones. If they cannot be
    /// fetched, a job that succeeded fails.
    pub async fn collect_results(
        &self,
        ranks: &[StartedRank],
        files: Option<JobFiles>,
        mut result: Result<u8, CallError>,
    ) -> (Result<u8, CallError>, Bytes) {
        let Self { calls, run, live, .. } = self;
        let deadline = clock::now() + COLLECT_TIMEOUT;
        let mut output = Bytes::new();
        // The job's output is that of rank 0.
        if let Some(StartedRank { call, completion, .. }) = ranks.first()
            && let Some(outcome) = completion.outcome()
        {
            match calls.payloads.get(*call, PayloadKind::Output, &outcome.output, deadline).await {
                Ok(bytes) => output = bytes,
                Err(error) => result = result.and(Err(error)),
            }
        }
        let Some(files) = files else { return (result, output) };
        // A larger output would be evicted from the payload store before anyone could request it.
        let max_bytes = live.spec.entry.limits.output.min(calls.payloads.capacity());
        let results =
            tokio::time::timeout_at(clock::at(deadline), files.results(output, max_bytes)).await;
        match results.unwrap_or(Err(FileError::Unavailable)) {
            Ok(JobResults { output, omitted, .. }) => {
                if !omitted.is_empty() {
                    run.output
                        .write_notice(&omitted_files_message(&omitted, files.last_with_record()));
                    // Keep the files, so that the client can fetch them individually.
                    run.retain_files();
                }
                (result, output)
            }
            Err(error) => {
                let reason = format!("failed to collect the files that the ranks wrote: {error}");
                run.output.write_notice(&reason);
                // The client can still fetch them when their storage has recovered.
                run.retain_files();
                (result.and(Err(CallError::new(Errno::Unavailable, reason))), Bytes::new())
            }
        }
    }

    /// Spawns ranks on request, until all have terminated. After a failure or an abort of the job,
    /// ranks that do not terminate by themselves are cancelled. Returns the reason if the job was
    /// aborted.
    async fn watch_ranks(
        &self,
        attempt: &JobAttempt<'_>,
        ranks: &[StartedRank],
        mut queue: mpsc::Receiver<QueuedSpawn>,
        errors: &mut RankErrors,
    ) -> Option<TerminationReason> {
        let Self { calls, run, live, .. } = self;
        let mut waits: FuturesUnordered<_> = ranks.iter().map(StartedRank::wait).collect();
        let (mut abort_reason, mut deadline, mut cancelled) = (None, None, false);
        let mut spawns = FuturesUnordered::<BoxFuture<'_, (RankRequestId, SpawnOutcome)>>::new();
        loop {
            // A job that is terminating starts no more ranks.
            let may_spawn = deadline.is_none();
            if !may_spawn && !spawns.is_empty() {
                spawns.clear();
                run.set_status("");
            }
            let timer = async {
                match deadline {
                    Some(deadline) => tokio::time::sleep_until(clock::at(deadline)).await,
                    None => std::future::pending().await,
                }
            };
            let cancel = tokio::select! {
                biased;
                reason = wait_for_abort(&live.control), if abort_reason.is_none() => {
                    abort_reason = Some(reason);
                    // Within this time, ranks time out by themselves and report where they were.
                    let soon = clock::now() + RANK_EXIT_GRACE;
                    deadline = Some(deadline.map_or(soon, |deadline| soon.min(deadline)));
                    reason != TimedOut
                }
                next = waits.next() => {
                    let Some((rank, outcome)) = next else { return abort_reason };
                    errors.extend(outcome.result.clone().err().map(|error| (rank, error)));
                    let (action, is_cause_known) = self.on_rank_finished(rank, &outcome);
                    if action == JobAction::Terminate && !cancelled {
                        let grace = if is_cause_known { RANK_EXIT_GRACE } else { FAILURE_CAUSE_TIMEOUT };
                        let latest = clock::now() + grace;
                        deadline = Some(deadline.map_or(latest, |deadline| latest.min(deadline)));
                    }
                    false
                }
                Some((id, spawned)) = spawns.next() => {
                    run.set_status("");
                    let result = spawned.map(|(reply, ranks)| {
                        waits.extend(ranks.iter().map(StartedRank::wait));
                        reply
                    });
                    run.reply(vec![(id, result)]);
                    false
                }
                Some((id, request)) = queue.recv(),
                    if may_spawn && spawns.len() < MAX_CONCURRENT_SPAWNS =>
                {
                    spawns.push(Box::pin(async move { (id, attempt.spawn(request).await) }));
                    false
                }
                () = timer => {
                    if cancelled {
                        tracing::warn!(job = %live.spec.call, "ranks did not terminate in time");
                        return abort_reason;
                    }
                    true
                }
            };
            if cancel && !cancelled {
                cancelled = true;
                deadline = Some(clock::now() + RANK_ABORT_TIMEOUT);
                run.with_tally(OutcomeTally::begin_abort);
                calls.cancel_here(CancelScope::Children(live.id()));
            }
        }
    }

    /// Records a rank's outcome. Returns the next action, and whether a failure's cause is known.
    fn on_rank_finished(&self, rank: u32, outcome: &CallOutcome) -> (JobAction, bool) {
        let run = &self.run;
        run.output.finish_rank(rank);
        run.remove_rank(rank);
        let (report, tolerant) = (outcome.rank.as_ref(), run.is_tolerant());
        run.with_tally(|tally| {
            (tally.add_outcome(rank, &outcome.result, report, tolerant), tally.is_cause_known())
        })
    }
}

/// The error of a job that was aborted in the queue. A timeout says what the job was waiting for.
fn queued_abort_error(run: &JobRun, reason: TerminationReason) -> CallError {
    let error = reason.error();
    if reason != TimedOut {
        return error;
    }
    CallError::new(error.code, format!("the job timed out before starting ({})", run.status()))
}

/// The log line about files that did not fit in the output.
fn omitted_files_message(omitted: &[String], last_with_record: bool) -> String {
    let listed: Vec<_> = omitted.iter().take(MAX_LISTED_FILES).map(String::as_str).collect();
    let more = match omitted.len() - listed.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    let minutes = FILE_RETENTION.as_secs() / 60;
    let (files, names) = (counted(omitted.len(), "file"), listed.join(", "));
    let time = if last_with_record { String::new() } else { format!(" for {minutes} minutes") };
    format!("the output is full; {files} left out can be fetched{time}: {names}{more}")
}

/// The error of a job that was aborted or timed out, with where its ranks were waiting.
fn abort_error(reason: TerminationReason, mut errors: RankErrors) -> CallError {
    let mut error = reason.error();
    errors.sort_unstable_by_key(|(rank, _)| *rank);
    error.detail.push_str(&summarize_waits(errors.iter().map(|(rank, error)| (*rank, error))));
    error
}

async fn wait_for_abort(control: &CallControl) -> TerminationReason {
    poll_fn(|cx| control.poll_terminated(cx).map_or(Poll::Pending, Poll::Ready)).await
}
