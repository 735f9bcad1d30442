//! One try to take a checkpoint: the launcher takes the nodes of the ranks through its steps.

use std::time::{Duration, Instant};

use faasm_calls::accounts::UserAccount;
use faasm_files::{FileError, TreeCheckpoint, TreeCheckpointError, TreeCheckpoints};
use faasm_instance::checkpoint::{StopCoordinator, StopProgress};
use faasm_job_store::{AttemptEnd, ImageEncoder};
use faasm_types::id::NodeId;
use faasm_util::backoff::Backoff;
use faasm_util::clock;
use faasm_wire::jobs::checkpoints::{
    CaptureOrder, CapturedRank, CheckpointError, CheckpointEventKind, CheckpointId,
    CheckpointReply, CheckpointRequest, CheckpointStep, CheckpointSummary, Departure,
};
use futures_util::future::try_join_all;

use super::manifest::{LAUNCHER, LauncherImage};
use super::placement::RankGroups;
use super::schedule::{CheckpointCause, RankPauseTimes};
use super::storage::AttemptStorage;
use crate::JobRun;

/// The initial and maximum pause after a pending reply.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));
/// How long a node may take for a step, such as compiling the module or copying all its ranks.
const STEP_TIMEOUT: Duration = Duration::from_secs(900);
/// The lowest expected throughput of uploads, in bytes per second.
const MIN_THROUGHPUT: u64 = 4 << 20;
/// How much later than a reply the output that was sent before it may arrive.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(30);
/// A try fails while ranks exit. If the job is over within this time, that is not worth a warning.
const EXIT_GRACE: Duration = Duration::from_secs(1);

pub struct CheckpointRound<'a, 's> {
    pub run: &'a JobRun,
    pub user: &'a UserAccount,
    pub storage: &'a mut AttemptStorage<'s>,
    pub tree: &'a TreeCheckpoints,
    /// The nodes that have ranks.
    pub nodes: &'a [NodeId],
    pub id: CheckpointId,
    pub cause: CheckpointCause,
    /// Whether ranks would fit on the nodes that are not leaving.
    pub can_move: &'a (dyn Fn(RankGroups<'_>) -> bool + Sync),
}

/// How far a capture got, also if it has failed.
#[derive(Default)]
struct CaptureProgress {
    pause: RankPauseTimes,
    /// Since when the ranks have been waiting for the launcher, after they were copied.
    held_since: Option<Instant>,
    has_reached_files: bool,
}

impl CaptureProgress {
    fn on_released(&mut self) {
        self.pause.held += self.held_since.take().map_or(Duration::ZERO, elapsed);
    }
}

/// The state of a job at one instant, which is not stored yet.
struct CapturedJob {
    ranks: Vec<CapturedRank>,
    launcher: LauncherImage,
    summary: CheckpointSummary,
}

impl CheckpointRound<'_, '_> {
    /// Commits a checkpoint, or records why not. Returns its cause, which becomes the interval if
    /// the ranks turn out to be too large to move. With any other cause, they stay stopped. Also
    /// returns how long the ranks were kept from running.
    pub async fn run(self) -> (Result<CheckpointCause, CheckpointError>, RankPauseTimes) {
        let mut progress = CaptureProgress::default();
        (self.try_checkpoint(&mut progress).await, progress.pause)
    }

    async fn try_checkpoint(
        mut self,
        progress: &mut CaptureProgress,
    ) -> Result<CheckpointCause, CheckpointError> {
        let mut files = None;
        let taken = async {
            let (captured, tree) = self.capture(progress).await?;
            files = Some(tree);
            self.commit(captured).await
        };
        let result = taken.await.map(|()| self.cause);
        if let Err(error) = &result {
            self.abandon().await;
            progress.on_released();
            tokio::time::sleep(EXIT_GRACE).await;
            let is_recorded = self.storage.record_skip(error).await;
            let may_have_pinned = progress.has_reached_files && files.is_none();
            while may_have_pinned
                && matches!(
                    self.tree.reset_pin().await,
                    Err(FileError::Unavailable | FileError::NoSpace)
                )
            {
                tokio::time::sleep(EXIT_GRACE).await;
            }
            // Until the header has been written again, it may refer to this checkpoint.
            if !is_recorded {
                return result;
            }
        }
        match files {
            Some(files) if result.is_ok() => self.tree.committed(files).await,
            Some(files) => self.tree.abandoned(files).await,
            None => {}
        }
        // After a move, this is left to the next launcher.
        if result.is_err() || !matches!(self.cause, CheckpointCause::Departure(..)) {
            self.storage.prune(self.id.round).await;
        }
        result
    }

    async fn capture(
        &mut self,
        progress: &mut CaptureProgress,
    ) -> Result<(CapturedJob, TreeCheckpoint), CheckpointError> {
        let file_error = |error: TreeCheckpointError| CheckpointError(error.to_string());
        self.tree.fetch_inputs().await.map_err(file_error)?;
        let timeout = self.storage.state.schedule.lock().stop_timeout();
        self.stop_ranks(timeout, &mut progress.pause.stopping).await?;
        let stop_ms = progress.pause.stopping.as_millis() as u64;
        let (stopped_at, taken_ms) = (clock::now(), clock::now_ms());
        // Rank 0 reads ahead, so bytes that its image lacks might be gone afterwards.
        let stdin = self.run.stdin.lock().save();
        let ranks = self.capture_ranks(timeout).await;
        progress.pause.stopping += elapsed(stopped_at);
        progress.held_since = Some(clock::now());
        let ranks = ranks?;
        // A continuation must not start from ranks that are already shutting down.
        if self.run.is_terminating() {
            return Err(CheckpointError("the job has received SIGTERM".into()));
        }
        let memory = Vec::from_iter(ranks.iter().map(|rank| rank.memory_bytes));
        if matches!(self.cause, CheckpointCause::Departure(_, Departure::Drain))
            && !(self.can_move)(RankGroups { memory: &memory, ..self.storage.groups() })
        {
            self.cause = CheckpointCause::Interval;
        }
        if self.cause != CheckpointCause::Interval {
            self.run.wait_for_follower().await;
        }
        let (run, log) = self.run.save(stdin)?;
        progress.has_reached_files = true;
        let tree = self.tree.capture().await.map_err(file_error)?;
        if self.cause == CheckpointCause::Interval {
            self.step(CheckpointStep::Release, STEP_TIMEOUT).await?;
            progress.on_released();
        }
        let summary = CheckpointSummary {
            number: self.storage.header.history.last.map_or(0, |last| last.number) + 1,
            taken_ms,
            stop_ms,
            pause_ms: elapsed(stopped_at).as_millis() as u64,
            bytes: 0,
            written_bytes: 0,
            log_offset: log.len() as u64,
            log_complete: !run.output.is_log_full,
            stdin_offset: run.stdin.end(),
            stdin_initial: self.run.initial_stdin_len,
            stdin_closed: run.stdin.is_closed,
        };
        let indexes = ranks.iter().map(|rank| rank.index).collect();
        let launcher = LauncherImage { ranks: indexes, run, log, files: tree.bytes.clone() };
        Ok((CapturedJob { ranks, launcher, summary }, tree))
    }

    /// Runs the stop protocol, and sets `waited` to how long it took once all ranks had started.
    async fn stop_ranks(
        &self,
        timeout: Duration,
        waited: &mut Duration,
    ) -> Result<(), CheckpointError> {
        let mut coordinator = StopCoordinator::new(self.id.round.into(), timeout);
        let mut start = None;
        loop {
            let replies =
                self.step(CheckpointStep::Stop(coordinator.order()), STEP_TIMEOUT).await?;
            let reports = replies.into_iter().map(|reply| match reply {
                CheckpointReply::Stopping(report) => Ok(report),
                _ => Err(unexpected_reply()),
            });
            *waited = elapsed(*start.get_or_insert_with(clock::now));
            match coordinator.on_reports(*waited, reports.collect::<Result<_, _>>()?) {
                StopProgress::Stopped => return Ok(()),
                StopProgress::Failed(reason) => return Err(CheckpointError(reason)),
                StopProgress::Pending(pause) if *waited < timeout => {
                    tokio::time::sleep(pause).await
                }
                StopProgress::Pending(_) => {
                    let (delay, seconds) = (coordinator.delay(), timeout.as_secs());
                    let advice = match self.storage.state.options.anywhere {
                        true => "",
                        false => " (--checkpoint-anywhere lets ranks stop in more places)",
                    };
                    return Err(CheckpointError(format!("{delay} after {seconds} s{advice}")));
                }
            }
        }
    }

    /// Returns the ranks in order, once all that they have printed is in the job's output.
    async fn capture_ranks(&self, timeout: Duration) -> Result<Vec<CapturedRank>, CheckpointError> {
        let AttemptStorage { images, header, state, .. } = &*self.storage;
        let order = CaptureOrder {
            committed: header.checkpoint.map(|index| index.checkpoint),
            key: images.key,
            stop_timeout_ms: timeout.as_millis() as u64,
        };
        let mut ranks = Vec::new();
        for reply in self.step(CheckpointStep::Capture(order), timeout + STEP_TIMEOUT).await? {
            let CheckpointReply::Captured(more) = reply else { return Err(unexpected_reply()) };
            ranks.extend(more);
        }
        ranks.sort_unstable_by_key(|it| it.rank);
        if !ranks.iter().map(|it| it.rank).eq(0..self.run.spec.ranks) {
            return Err(unexpected_reply());
        }
        let deadline = clock::now() + OUTPUT_TIMEOUT;
        for CapturedRank { rank, printed, .. } in &ranks {
            while !state.has_output(*rank, *printed) {
                if clock::now() >= deadline {
                    return Err(CheckpointError::of_rank(*rank, "has output that did not arrive"));
                }
                tokio::time::sleep(POLL_BACKOFF.0).await;
            }
        }
        Ok(ranks)
    }

    async fn commit(&mut self, captured: CapturedJob) -> Result<(), CheckpointError> {
        let CapturedJob { ranks, launcher, mut summary } = captured;
        let AttemptStorage { services, images, baseline, .. } = &*self.storage;
        let mut indexes = launcher.ranks.clone();
        let encoder = ImageEncoder::new(self.id, LAUNCHER, images.key, baseline.clone());
        let spill = (&*services.spill, &self.user.spilled);
        let own = images.stage(encoder, launcher.into_sections(), spill).await?;
        let (index, baseline) = (own.index, own.baseline.clone());
        summary.written_bytes =
            ranks.iter().map(|it| it.bytes).fold(own.bytes(), u64::saturating_add);
        let available = self.storage.available_bytes(summary.written_bytes).await?;
        check_quota(&ranks, summary.written_bytes, available)?;
        let timeout = STEP_TIMEOUT + Duration::from_secs(summary.written_bytes / MIN_THROUGHPUT);
        self.step(CheckpointStep::Store, timeout).await?;
        images.store(own).await?;
        indexes.push(index);
        let parts = images.parts(indexes).await?;
        summary.bytes = parts.iter().map(|part| u64::from(part.len)).sum();
        let cause = self.cause;
        let update = self.storage.update(|header| {
            header.checkpoint = Some(index);
            header.memory = ranks.iter().map(|rank| rank.memory_bytes).collect();
            header.history.record(clock::now_ms(), CheckpointEventKind::Committed(summary));
            let reason = match cause {
                CheckpointCause::Interval => return,
                CheckpointCause::Suspension => {
                    header.history.record(clock::now_ms(), CheckpointEventKind::Suspended);
                    "it was resumed".to_owned()
                }
                CheckpointCause::Departure(node, Departure::Drain) => {
                    format!("node {node} is draining")
                }
                CheckpointCause::Departure(node, Departure::Shutdown) => {
                    format!("node {node} was shut down")
                }
            };
            header.end = Some(AttemptEnd { reason, planned: true });
        });
        update.await?;
        (self.storage.parts, self.storage.baseline) = (parts, baseline);
        Ok(())
    }

    /// Ranks have no timeout of their own, so this continues until the attempt ends.
    async fn abandon(&self) {
        while let Err(error) = self.step(CheckpointStep::Abandon, STEP_TIMEOUT).await {
            tracing::warn!(job = %self.run.call, %error, "failed to release ranks");
            tokio::time::sleep(EXIT_GRACE).await;
        }
    }

    /// Repeats a step on each node until its reply is not pending. Returns the replies in order.
    async fn step(
        &self,
        step: CheckpointStep,
        timeout: Duration,
    ) -> Result<Vec<CheckpointReply>, CheckpointError> {
        let (job, step, deadline) = (self.run.call, &step, clock::now() + timeout);
        let replies = self.nodes.iter().copied().map(|node| async move {
            let mut backoff = Backoff::new(POLL_BACKOFF.0, POLL_BACKOFF.1);
            while clock::now() < deadline {
                let request = CheckpointRequest::Step(self.id, step.clone());
                match self.run.jobs.checkpoint_request(node, job, request).await {
                    CheckpointReply::Pending if *step == CheckpointStep::Abandon => {}
                    CheckpointReply::Pending => self.run.check_ranks_running()?,
                    CheckpointReply::Failed(error) => return Err(error),
                    reply => return Ok(reply),
                }
                tokio::time::sleep(backoff.next_delay()).await;
            }
            Err(CheckpointError(format!("node {node} took more than {} s", timeout.as_secs())))
        });
        try_join_all(replies).await
    }
}

fn check_quota(ranks: &[CapturedRank], needed: u64, available: u64) -> Result<(), CheckpointError> {
    if needed <= available {
        return Ok(());
    }
    let largest = ranks.iter().max_by_key(|it| it.bytes).expect("a job has a rank");
    let mib = |bytes: u64| format!("{:.2} MiB", bytes as f64 / f64::from(1 << 20));
    let [available, needed, most] = [available, needed, largest.bytes].map(mib);
    Err(CheckpointError(format!(
        "the quota (`state.user_bytes`) leaves {available} for images, but they need {needed}, of \
         which rank {} needs {most}",
        largest.rank
    )))
}

fn elapsed(since: Instant) -> Duration {
    clock::now().saturating_duration_since(since)
}

fn unexpected_reply() -> CheckpointError {
    CheckpointError("a node sent an unexpected reply".into())
}
