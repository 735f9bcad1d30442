//! One attempt of a job with checkpoints, on its launcher.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::accounts::LocalFunction;
use faasm_calls::role::JobInterruption;
use faasm_files::TreeCheckpoints;
use faasm_instance::TerminationReason;
use faasm_job_store::{AttemptEnd, JobHeader, JobStoreError};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::jobs::checkpoints::{
    CheckpointError, CheckpointEventKind, CheckpointId, Departure,
};

use super::modules::COMPILING_STATUS;
use super::placement::RankGroups;
use super::round::CheckpointRound;
use super::schedule::CheckpointCause;
use super::state::{JobCheckpoints, RestoredImages};
use super::storage::AttemptStorage;
use crate::{FinishedRanks, GangReservation, JobFiles, JobLauncher};

/// How often the launcher checks whether a checkpoint is due.
const SCHEDULE_INTERVAL: Duration = Duration::from_millis(20);
/// The same for a job that has not started, of which there may be thousands.
const WAITING_INTERVAL: Duration = Duration::from_millis(250);
/// The pause before the next attempt, if this one could not read or write the job's state.
const UNAVAILABLE_DELAY: Duration = Duration::from_secs(1);
/// How long a job that was cancelled or timed out tries to retain its files. It outlasts a failover.
const RETAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// An attempt whose ranks can start.
struct PreparedAttempt<'a> {
    storage: AttemptStorage<'a>,
    files: JobFiles,
    tree: TreeCheckpoints,
    reservation: GangReservation<'a>,
}

impl JobLauncher {
    /// Returns the attempt's result and output. The job restarts after `FAASM_EHOSTLOST` if it has
    /// retries left, and always after an interruption.
    pub(crate) async fn run_with_checkpoints(
        &self,
        state: &JobCheckpoints,
    ) -> (Result<u8, CallError>, Bytes) {
        let prepared = tokio::select! {
            biased;
            error = self.wait_for_abort_in_queue() => Err(error),
            cause = self.wait_until_due(state, None) => Err(self.interrupt(state, cause)),
            prepared = self.prepare(state) => prepared,
        };
        let PreparedAttempt { mut storage, files, tree, reservation } = match prepared {
            Ok(prepared) => prepared,
            Err(error) => {
                if error.code == Errno::Unavailable {
                    self.restart_without_retry(state, &error.detail).await;
                }
                return (Err(error), Bytes::new());
            }
        };
        let Self { live, run, calls, .. } = self;
        let (nodes, links) = (reservation.nodes.clone(), calls.node.connected());
        let function =
            LocalFunction { entry: Arc::new(storage.rank_entry()), ..live.spec.function() };
        // No rank holds the module before it is admitted, and its compiled code is kept with it.
        let _module = storage.services.blobs.pin([function.entry.wasm]);
        let finished = tokio::select! {
            biased;
            finished = self.run_ranks(live.attempt.0, reservation, function) => finished,
            never = self.take_checkpoints(&mut storage, &tree, &nodes) => match never {},
        };
        if live.control.termination_reason().is_some_and(|it| !it.is_user_requested())
            || state.interruption.get().is_some()
        {
            return (self.result_of(&finished), Bytes::new());
        }
        let connected = calls.node.connected();
        let lost = nodes.iter().find(|node| links.get(node) != connected.get(node));
        let loss = self.loss(&finished, lost.copied());
        // The ranks read other shards than the launcher does.
        let lacks_storage = loss.is_some()
            && lost.is_none()
            && state.restored.get().is_some()
            && finished.errors.iter().any(|(_, error)| error.code == Errno::Again);
        let can_restart = lacks_storage || live.attempt.tries() < live.spec.entry.options.retries;
        let (mut result, output) = match loss {
            Some(error) if can_restart => (Err(error), Bytes::new()),
            _ => {
                let result = self.result_of(&finished);
                let results = self.collect_results(&finished.ranks, Some(files), result).await;
                run.wait_for_follower().await;
                results
            }
        };
        let reason = match &mut result {
            // The job restarts only if this result is not recorded.
            Ok(0) => format!("its launcher {} was lost", calls.node.me),
            Ok(code) => format!("it exited with code {code}"),
            Err(error) => {
                if error.code == Errno::Unavailable {
                    error.code = Errno::HostLost;
                }
                error.detail.clone()
            }
        };
        self.record_end(&mut storage, AttemptEnd { reason: reason.clone(), planned: false }).await;
        if lacks_storage {
            self.restart_without_retry(state, &reason).await;
        }
        (result, output)
    }

    async fn restart_without_retry(&self, state: &JobCheckpoints, cause: &str) {
        tracing::warn!(job = %self.live.spec.call, cause, "failed to start a job");
        self.run.set_status(format!("waiting to start: {cause}"));
        tokio::time::sleep(UNAVAILABLE_DELAY).await;
        state.interruption.get_or_init(|| JobInterruption::Moved);
    }

    /// Files that the output omits are deleted unless the header retains them. That write is
    /// therefore repeated while the storage is unavailable.
    async fn record_end(&self, storage: &mut AttemptStorage<'_>, end: AttemptEnd) {
        let retains = self.run.retains_files();
        let change = |header: &mut JobHeader| {
            (header.end, header.retains_files) = (Some(end.clone()), retains);
        };
        let deadline = clock::now() + RETAIN_TIMEOUT;
        while let Err(error) = storage.update(change).await {
            let job = self.live.spec.call;
            tracing::warn!(%job, %error, "failed to record how an attempt ended");
            let is_transient =
                matches!(error, JobStoreError::Unavailable(_) | JobStoreError::DiskFull);
            let termination = self.live.control.termination_reason();
            let may_wait =
                termination.is_none_or(|it| it.is_user_requested() && clock::now() < deadline);
            if !(retains && is_transient && may_wait) {
                return;
            }
            tokio::time::sleep(UNAVAILABLE_DELAY).await;
        }
    }

    /// Restores what the launcher holds, and waits for capacity.
    async fn prepare<'a>(
        &'a self,
        state: &'a JobCheckpoints,
    ) -> Result<PreparedAttempt<'a>, CallError> {
        let (Self { run, live, .. }, attempt) = (self, self.live.attempt.0);
        if state.history.lock().attempt.is_none() {
            run.set_status(COMPILING_STATUS);
        }
        run.pending.lock().iter().for_each(|entry| entry.set_ready(false));
        let (mut storage, saved) =
            AttemptStorage::claim(run.jobs.services()?, state, &live.spec, attempt).await?;
        run.compile(&live.spec, storage.header.module).await?;
        run.pending.lock().iter().for_each(|entry| entry.set_ready(true));
        run.output.expect_follower();
        let mut saved_files = None;
        if let Some(saved) = saved {
            storage.check_secrets(&live.spec.key).await?;
            run.restore(saved.run, &saved.log)?;
            let images = RestoredImages { attempt, key: storage.images.key, indexes: saved.ranks };
            state.restored.get_or_init(|| images);
            saved_files = Some(saved.files);
        }
        let (files, tree) =
            JobFiles::with_checkpoints(&live.spec, run, attempt, saved_files).await?;
        let groups = Some(storage.groups()).filter(|groups| !groups.homes.is_empty());
        let reservation = self.reserve(live.attempt, groups).await?;
        storage
            .update(|header| record_start(header, self.calls.node.me, &reservation.nodes))
            .await?;
        Ok(PreparedAttempt { storage, files, tree, reservation })
    }

    /// Takes checkpoints while the ranks run on `placement`, and aborts them after the last one.
    async fn take_checkpoints(
        &self,
        storage: &mut AttemptStorage<'_>,
        tree: &TreeCheckpoints,
        placement: &[NodeId],
    ) -> Infallible {
        let (Self { run, live, .. }, state) = (self, storage.state);
        let nodes = &Vec::from_iter(BTreeSet::from_iter(placement.iter().copied()));
        let timeout = clock::remaining(live.spec.deadline()).min(live.spec.run_limit());
        state.schedule.lock().on_started(clock::now(), timeout);
        storage.prune(0).await;
        // The client may leave before the first checkpoint, which repeats this and reports errors.
        let _ = tree.fetch_inputs().await;
        for round in 1.. {
            let cause = self.wait_until_due(state, Some((storage, placement))).await;
            state.schedule.lock().on_trying(clock::now());
            let (id, user) = (CheckpointId { attempt: live.attempt.0, round }, &*live.spec.user);
            let can_move = &|groups: RankGroups<'_>| self.can_move(state, groups, placement);
            let (result, stopped) =
                CheckpointRound { run, user, storage, tree, nodes, id, cause, can_move }
                    .run()
                    .await;
            state.schedule.lock().on_finished(cause, result.as_ref().err(), stopped, clock::now());
            if result.is_ok_and(|cause| cause != CheckpointCause::Interval) {
                self.interrupt(state, cause);
                break;
            }
        }
        std::future::pending().await
    }

    /// Waits until a checkpoint is due. `running` has the nodes of the ranks, once they have started.
    async fn wait_until_due(
        &self,
        state: &JobCheckpoints,
        mut running: Option<(&mut AttemptStorage<'_>, &[NodeId])>,
    ) -> CheckpointCause {
        let mut has_warned = false;
        loop {
            if let Some(departure) = self.run.jobs.departure() {
                state.on_departure(self.calls.node.me, departure);
            }
            let due =
                state.schedule.lock().due(clock::now()).filter(|_| !self.run.is_terminating());
            match (due, &mut running) {
                (None, _) => {}
                (Some(CheckpointCause::Departure(_, Departure::Drain)), None)
                    if self.run.all_hosts(&self.live.spec.needs).is_empty() => {}
                (
                    Some(CheckpointCause::Departure(node, Departure::Drain)),
                    Some((storage, nodes)),
                ) if !self.can_move(state, storage.groups(), nodes) => {
                    if !std::mem::replace(&mut has_warned, true) {
                        let reason =
                            format!("node {node} is draining, but the ranks fit nowhere else");
                        storage.record_skip(&CheckpointError(reason)).await;
                    }
                    if state.schedule.lock().is_due_in_place(clock::now()) {
                        return CheckpointCause::Interval;
                    }
                }
                (Some(cause), _) => return cause,
            }
            let interval = if running.is_some() { SCHEDULE_INTERVAL } else { WAITING_INTERVAL };
            tokio::time::sleep(interval).await;
        }
    }

    /// Whether the ranks would fit on the nodes that are not leaving.
    fn can_move(
        &self,
        state: &JobCheckpoints,
        groups: RankGroups<'_>,
        placement: &[NodeId],
    ) -> bool {
        let mut hosts = self.run.all_hosts(&self.live.spec.needs);
        hosts.retain(|host| !state.schedule.lock().is_leaving(host.node, clock::now()));
        groups.vacate(placement, &mut hosts);
        hosts
            .iter_mut()
            .for_each(|it| it.free = it.free.min(self.live.spec.entry.limits.instances));
        groups.place(&hosts).is_some()
    }

    /// Ends the attempt, but not the job. Returns the attempt's error.
    fn interrupt(&self, state: &JobCheckpoints, cause: CheckpointCause) -> CallError {
        state.interruption.get_or_init(|| match cause {
            CheckpointCause::Suspension => JobInterruption::Suspended,
            _ => JobInterruption::Moved,
        });
        // The next attempt completes the partial lines, which the ranks' exits would flush.
        self.run.output.close();
        self.live.control.terminate(TerminationReason::Cancelled);
        TerminationReason::Cancelled.error()
    }

    /// The error of an attempt that the cluster made fail. The program may have seen an error first,
    /// such as a failed write, and have exited by itself.
    fn loss(&self, finished: &FinishedRanks, disconnected: Option<NodeId>) -> Option<CallError> {
        let (result, has_lost_node, failure) =
            self.run.with_tally(|it| (it.result(), it.has_lost_node(), it.failure_message()));
        if finished.abort_reason.is_some() || result == Ok(0) {
            return None;
        }
        // A restart may have put the ranks on a node whose memory other calls took first.
        let is_restored = self.run.checkpoints.as_ref()?.restored.get().is_some();
        let is_loss = |code| match code {
            Errno::HostLost | Errno::Unavailable | Errno::Full => true,
            code => matches!(code, Errno::NoMem | Errno::Again) && is_restored,
        };
        let reason = match (disconnected, finished.errors.iter().find(|it| is_loss(it.1.code))) {
            (Some(node), _) => format!("node {node} was lost"),
            (_, Some((rank, error))) if error.code == Errno::HostLost => {
                format!("node {} was lost", self.run.with_tally(|tally| tally.node_of(*rank))?)
            }
            (_, Some((rank, error))) => format!("rank {rank} failed: {}", error.detail),
            (None, None) => has_lost_node.then_some(failure)?,
        };
        Some(CallError::new(Errno::HostLost, reason))
    }
}

/// Records that the header's attempt starts its ranks on `placement`.
fn record_start(header: &mut JobHeader, launcher: NodeId, placement: &[NodeId]) {
    let lost = AttemptEnd { reason: format!("its launcher {launcher} was lost"), planned: false };
    let (attempt, from) = (header.attempt, header.history.last);
    if let Some(AttemptEnd { reason, planned }) = header.end.replace(lost) {
        let nodes = Vec::from_iter(BTreeSet::from_iter(placement.iter().copied()));
        let event = CheckpointEventKind::Restarted { attempt, from, reason, planned, nodes };
        header.history.record(clock::now_ms(), event);
    }
    header.history.attempt = Some(attempt);
    if header.checkpoint.is_none() {
        header.layout = placement.to_vec();
    }
}
