//! The steps of a checkpoint on a node that runs ranks. A step that takes time starts a task, and
//! its reply is pending until that has finished.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_calls::accounts::UserAccount;
use faasm_instance::checkpoint::{RankPause, StoppedRank};
use faasm_instance::{CallControl, CallTask};
use faasm_job_store::{ImageBaseline, ImageEncoder, JobImages, StagedImage};
use faasm_types::errno::CallError;
use faasm_types::id::{CallId, NodeId};
use faasm_util::actor::catch_panic;
use faasm_util::clock;
use faasm_util::plural::counted;
use faasm_wire::jobs::JobMessage;
use faasm_wire::jobs::checkpoints::{
    CaptureOrder, CapturedRank, CheckpointError, CheckpointId, CheckpointReply, CheckpointStep,
    Departure, RankStart,
};
use faasm_wire::mpi::{RankAssignment, WorldId};
use futures_util::future::{BoxFuture, RemoteHandle, try_join_all};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;

use super::rank_image::{self, RankImageSource, RestoredBaseline};
use crate::{Jobs, LocalRank};

/// The images of one job that a node copies at once, and that it uploads at once.
const CONCURRENT_CAPTURES: usize = 8;
const CONCURRENT_UPLOADS: usize = 2;
/// How often a node that is leaving says so to the launchers of its ranks.
const DEPARTURE_INTERVAL: Duration = Duration::from_millis(200);

/// The attempts of jobs with checkpoints that have ranks on this node.
#[derive(Default)]
pub struct LocalAttempts {
    by_world: HashMap<WorldId, Arc<Mutex<LocalAttempt>>>,
    next_announcement: Option<Instant>,
}

struct LocalAttempt {
    launcher: NodeId,
    user: Arc<UserAccount>,
    /// The id that names the job's images.
    storage: CallId,
    /// The number of ranks that were placed here.
    expected: usize,
    ranks: BTreeMap<u32, PausableRank>,
    /// Those of the last committed checkpoint and of the latest round, for each rank.
    baselines: HashMap<(CheckpointId, u32), Arc<ImageBaseline>>,
    round: u32,
    stage: RoundStage,
}

#[derive(Clone)]
struct PausableRank {
    call: Arc<LocalRank>,
    pause: Arc<RankPause>,
    control: Arc<CallControl>,
    restored: RestoredBaseline,
}

/// Dropping it cancels the task.
type StepTask<T> = RemoteHandle<Result<T, CheckpointError>>;

enum RoundStage {
    Stopping,
    Capturing(StepTask<LocalCapture>),
    Captured(LocalCapture),
    /// The ranks are still stopped if the attempt will end at this checkpoint.
    Storing(StepTask<()>, Vec<StoppedRank>),
    Stored {
        _stopped: Vec<StoppedRank>,
    },
    Failed(CheckpointError),
}

struct LocalCapture {
    images: JobImages,
    stopped: Vec<StoppedRank>,
    staged: Vec<(CapturedRank, StagedImage)>,
}

impl Jobs {
    /// Registers a rank that is about to run, until [`Self::remove_pausable_rank`].
    pub(crate) fn add_pausable_rank(
        self: &Arc<Self>,
        call: &Arc<LocalRank>,
        assignment: &RankAssignment,
        task: &CallTask,
        start: RankStart,
    ) -> Arc<RankPause> {
        let world = WorldId { world: assignment.world, attempt: assignment.attempt };
        let (launcher, rank, user) = (call.launcher, assignment.rank, &task.call.key.user);
        let storage = task.call.entry.settings.job_storage.unwrap_or(world.world);
        let source = RankImageSource {
            jobs: self.clone(),
            launcher,
            user: user.clone(),
            storage,
            world,
            rank,
        };
        let restored = RestoredBaseline::default();
        let image = (start == RankStart::Restored).then(|| source.into_image(restored.clone()));
        let pause = RankPause::new(image);
        let new = || LocalAttempt {
            launcher,
            user: self.calls.accounts.user(user),
            storage,
            expected: assignment.nodes.iter().filter(|node| **node == self.calls.node.me).count(),
            ranks: BTreeMap::new(),
            baselines: HashMap::new(),
            round: 0,
            stage: RoundStage::Stopping,
        };
        let (call, control) = (call.clone(), task.control.clone());
        let mut attempts = self.attempts.lock();
        let attempt = attempts.by_world.entry(world).or_insert_with(|| Arc::new(new().into()));
        attempt
            .lock()
            .ranks
            .insert(rank, PausableRank { call, pause: pause.clone(), control, restored });
        pause
    }

    pub(crate) fn remove_pausable_rank(&self, world: WorldId, rank: u32) {
        let mut attempts = self.attempts.lock();
        let Some(attempt) = attempts.by_world.get(&world).cloned() else { return };
        let mut attempt = attempt.lock();
        attempt.ranks.remove(&rank);
        if attempt.ranks.is_empty() {
            attempts.by_world.remove(&world);
        }
        drop(attempts);
    }

    /// Why ranks and launchers should move off this node, if they should.
    pub(crate) fn departure(&self) -> Option<Departure> {
        let scheduler = &self.calls.node.scheduler;
        let drain = scheduler.is_draining().then_some(Departure::Drain);
        scheduler.is_stopping().then_some(Departure::Shutdown).or(drain)
    }

    pub(crate) fn announce_departure(&self) {
        let Some(departure) = self.departure() else { return };
        let (mut attempts, now) = (self.attempts.lock(), clock::now());
        if attempts.next_announcement.is_some_and(|next| now < next) {
            return;
        }
        attempts.next_announcement = Some(now + DEPARTURE_INTERVAL);
        let worlds = attempts.by_world.clone();
        drop(attempts);
        for (WorldId { world: job, attempt }, local) in worlds {
            let launcher = local.lock().launcher;
            self.notify(launcher, job, JobMessage::Departing(attempt, departure), &[]);
        }
    }

    pub(super) fn on_step(
        self: &Arc<Self>,
        (from, job): (NodeId, CallId),
        id: CheckpointId,
        step: CheckpointStep,
    ) -> CheckpointReply {
        let world = WorldId { world: job, attempt: id.attempt };
        let attempt = self.attempts.lock().by_world.get(&world).cloned();
        let attempt = attempt.as_ref().map(|attempt| attempt.lock());
        let attempt = attempt.filter(|it| it.launcher == from && it.round <= id.round);
        let (Some(mut attempt), Some(worlds)) = (attempt, &self.worlds) else {
            // The ranks have yet to arrive, or the launcher will learn that they have exited.
            let is_done = step == CheckpointStep::Abandon;
            return if is_done { CheckpointReply::Done } else { CheckpointReply::Pending };
        };
        if std::mem::replace(&mut attempt.round, id.round) < id.round {
            attempt.stage = RoundStage::Stopping;
        }
        attempt.poll_task(id);
        match step {
            CheckpointStep::Stop(_) if !attempt.has_started() => CheckpointReply::Pending,
            CheckpointStep::Stop(order) => {
                CheckpointReply::Stopping(worlds.stop_ranks(world, &order))
            }
            CheckpointStep::Capture(order) => attempt.capture(self, id, order),
            CheckpointStep::Store => attempt.store(self),
            CheckpointStep::Release => {
                worlds.release_ranks(world, id.round.into());
                if let RoundStage::Captured(capture) = &mut attempt.stage {
                    capture.stopped.clear();
                }
                CheckpointReply::Done
            }
            CheckpointStep::Abandon => {
                worlds.release_ranks(world, id.round.into());
                attempt.stage = RoundStage::Failed(CheckpointError("it was abandoned".into()));
                CheckpointReply::Done
            }
        }
    }

    fn spawn_step<T: Send + 'static>(
        &self,
        work: BoxFuture<'static, Result<T, CheckpointError>>,
    ) -> StepTask<T> {
        let work =
            catch_panic(work).map(|done| done.map_err(|it| CheckpointError(it.to_string()))?);
        let (task, handle) = work.remote_handle();
        self.calls.node.spawn(task);
        handle
    }
}

impl LocalAttempt {
    /// Whether all ranks have loaded their module, which may first have to be compiled.
    fn has_started(&self) -> bool {
        self.ranks.values().filter(|rank| rank.control.started_us() > 0).count() == self.expected
    }

    /// Moves to the next stage if the current one's task has finished.
    fn poll_task(&mut self, id: CheckpointId) {
        let next = match &mut self.stage {
            RoundStage::Capturing(task) => task.now_or_never().map(|done| {
                let capture = done?;
                for (captured, image) in &capture.staged {
                    self.baselines.insert((id, captured.rank), image.baseline.clone());
                }
                Ok(RoundStage::Captured(capture))
            }),
            RoundStage::Storing(task, stopped) => task.now_or_never().map(|done| {
                done.map(|()| RoundStage::Stored { _stopped: std::mem::take(stopped) })
            }),
            _ => None,
        };
        if let Some(next) = next {
            self.stage = next.unwrap_or_else(RoundStage::Failed);
        }
    }

    fn capture(
        &mut self,
        jobs: &Arc<Jobs>,
        id: CheckpointId,
        order: CaptureOrder,
    ) -> CheckpointReply {
        match &self.stage {
            RoundStage::Stopping => {}
            RoundStage::Captured(capture) => {
                return CheckpointReply::Captured(capture.staged.iter().map(|it| it.0).collect());
            }
            RoundStage::Failed(error) => return CheckpointReply::Failed(error.clone()),
            _ => return CheckpointReply::Pending,
        }
        for (number, rank) in &self.ranks {
            if let Some((of, baseline)) = rank.restored.lock().take() {
                self.baselines.insert((of, *number), Arc::new(baseline));
            }
        }
        self.baselines.retain(|(of, _), _| Some(*of) == order.committed);
        let ranks = self.ranks.iter().map(|(number, rank)| {
            let baseline = order.committed.and_then(|id| self.baselines.get(&(id, *number)));
            let baseline = baseline.cloned().unwrap_or_default();
            (rank.clone(), ImageEncoder::new(id, *number, order.key, baseline))
        });
        let work =
            capture_ranks(jobs.clone(), self.user.clone(), self.storage, ranks.collect(), order);
        self.stage = RoundStage::Capturing(jobs.spawn_step(work.boxed()));
        CheckpointReply::Pending
    }

    fn store(&mut self, jobs: &Jobs) -> CheckpointReply {
        let LocalCapture { images, stopped, staged } = match &mut self.stage {
            RoundStage::Captured(capture) => capture,
            RoundStage::Stored { .. } => return CheckpointReply::Done,
            RoundStage::Failed(error) => return CheckpointReply::Failed(error.clone()),
            _ => return CheckpointReply::Pending,
        };
        let images = images.clone();
        let uploads = stream::iter(std::mem::take(staged)).map(move |(captured, image)| {
            let failed = move |error| unsaved(captured.rank, error);
            let images = images.clone();
            async move { images.store(image).await.map_err(failed) }
        });
        let task =
            jobs.spawn_step(uploads.buffer_unordered(CONCURRENT_UPLOADS).try_collect().boxed());
        self.stage = RoundStage::Storing(task, std::mem::take(stopped));
        CheckpointReply::Pending
    }
}

fn unsaved(rank: u32, cause: impl std::fmt::Display) -> CheckpointError {
    CheckpointError(format!("failed to store the image of rank {rank}: {cause}"))
}

/// All ranks stop before any is saved, because they may share memory.
async fn capture_ranks(
    jobs: Arc<Jobs>,
    user: Arc<UserAccount>,
    storage: CallId,
    ranks: Vec<(PausableRank, ImageEncoder)>,
    order: CaptureOrder,
) -> Result<LocalCapture, CheckpointError> {
    let services = jobs.services().map_err(|error: CallError| CheckpointError(error.detail))?;
    let timeout = Duration::from_millis(order.stop_timeout_ms);
    let stopped = try_join_all(ranks.iter().map(|(rank, _)| rank.stop(timeout))).await?;
    let images = JobImages { job: services.store.job(user.name.as_str(), storage), key: order.key };
    let captures = ranks.into_iter().zip(&stopped).map(|((local, encoder), stopped)| {
        let (rank, images, spill) = (local.call.rank, &images, (&*services.spill, &user.spilled));
        async move {
            let saved = stopped.save().await.map_err(|it| CheckpointError::of_rank(rank, it))?;
            let (printed, memory_bytes) = (local.call.flush(), saved.memory_bytes);
            let image = images.stage(encoder, rank_image::sections(saved), spill).await;
            let image = image.map_err(|error| unsaved(rank, error))?;
            let (index, bytes) = (image.index, image.bytes());
            let captured = CapturedRank { rank, printed, index, bytes, memory_bytes };
            Ok::<_, CheckpointError>((captured, image))
        }
        .boxed()
    });
    let captures = stream::iter(Vec::from_iter(captures)).buffer_unordered(CONCURRENT_CAPTURES);
    let staged = captures.try_collect().await?;
    Ok(LocalCapture { images, stopped, staged })
}

impl PausableRank {
    async fn stop(&self, timeout: Duration) -> Result<StoppedRank, CheckpointError> {
        let mut stop = std::pin::pin!(self.pause.stop());
        let Ok(stopped) = tokio::time::timeout(timeout, &mut stop).await else {
            let threads = counted(self.pause.running_threads(), "thread");
            let cause = format!("has {threads} that neither called MPI nor waited in time");
            return Err(CheckpointError::of_rank(self.call.rank, cause));
        };
        stopped.map_err(|error| CheckpointError::of_rank(self.call.rank, error))
    }
}
