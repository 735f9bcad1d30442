//! A rank on the node that runs it, and its messages to the launcher.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::role::RankCall;
use faasm_instance::RankEvent;
use faasm_instance::ranks::RankProbe;
use faasm_types::id::{CallId, NodeId};
use faasm_util::backoff::Backoff;
use faasm_wire::calls::{CallReply, INLINE_MAX};
use faasm_wire::jobs::{JobMessage, JobRequest, JobSignal, RankExitReport, SentTraffic};
use faasm_wire::mpi::{RankAssignment, WorldId};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::Jobs;

/// Output is flushed at the next tick, or at once when this many bytes are buffered.
const FLUSH_THRESHOLD: usize = 32 << 10;
/// Further output is dropped. With this backlog, the launcher is effectively lost.
const MAX_UNSENT_BYTES: usize = 64 << 20;
/// The initial and maximum interval at which rank 0 polls for stdin.
const STDIN_POLL_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(1), Duration::from_millis(50));

pub(super) struct LocalRank {
    jobs: Arc<Jobs>,
    pub launcher: NodeId,
    job: CallId,
    attempt: u32,
    /// The job rank.
    pub rank: u32,
    /// `None` on a node without MPI.
    probe: Option<Arc<dyn RankProbe>>,
    /// The final report, as far as it is known.
    report: Mutex<RankExitReport>,
    unsent: Mutex<Vec<u8>>,
    /// The bytes of output that have been sent.
    sent: AtomicU64,
}

impl LocalRank {
    pub fn new(
        jobs: Arc<Jobs>,
        launcher: NodeId,
        assignment: &RankAssignment,
        probe: Option<Arc<dyn RankProbe>>,
    ) -> Arc<Self> {
        let (job, attempt, rank) = (assignment.world, assignment.attempt, assignment.job_rank());
        let (report, unsent, sent) = Default::default();
        Arc::new(Self { jobs, launcher, job, attempt, rank, probe, report, unsent, sent })
    }

    /// Sends the buffered output to the launcher. What cannot be sent is retried at the next tick.
    /// Returns the length of all output so far.
    pub fn flush(self: &Arc<Self>) -> u64 {
        // The lock is held while sending, to preserve the order.
        let mut unsent = self.unsent.lock();
        let message = || JobMessage::Printed(self.rank);
        let is_sent = |chunk: &&[u8]| self.jobs.notify(self.launcher, self.job, message(), chunk);
        let sent: usize = unsent.chunks(INLINE_MAX).take_while(is_sent).map(<[u8]>::len).sum();
        unsent.drain(..sent);
        if !unsent.is_empty() {
            self.jobs.unflushed.lock().push(Arc::downgrade(self));
        }
        self.sent.fetch_add(sent as u64, Ordering::Relaxed) + (sent + unsent.len()) as u64
    }
}

impl RankCall for LocalRank {
    fn write_output(self: Arc<Self>, text: &[u8]) {
        let mut unsent = self.unsent.lock();
        let buffered = unsent.len();
        if buffered >= MAX_UNSENT_BYTES {
            return;
        }
        unsent.extend_from_slice(text);
        drop(unsent);
        if buffered + text.len() >= FLUSH_THRESHOLD {
            self.flush();
        } else if buffered == 0 && !text.is_empty() {
            self.jobs.unflushed.lock().push(Arc::downgrade(&self));
        }
    }

    fn read_stdin(&self, offset: u64) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            if self.rank != 0 {
                return Bytes::new();
            }
            let mut backoff = Backoff::new(STDIN_POLL_BACKOFF.0, STDIN_POLL_BACKOFF.1);
            loop {
                let request = JobRequest::ReadStdin(offset);
                match self.jobs.request(self.launcher, self.job, request, Bytes::new()).await {
                    Some((CallReply::Data(false), chunk)) if chunk.is_empty() => {}
                    Some((_, chunk)) => return chunk,
                    // Retry. If the launcher is lost, this rank will be aborted.
                    None => {}
                }
                tokio::time::sleep(backoff.next_delay()).await;
            }
        })
    }

    fn on_event(&self, event: RankEvent) {
        match event {
            RankEvent::Initialized => self.report.lock().initialized = true,
            RankEvent::Finalized => self.report.lock().finalized = true,
            RankEvent::HandledFailure => self.report.lock().handled_failures = true,
            RankEvent::DeclinedSigterm => {
                let message = JobMessage::SignalDeclined(self.rank, JobSignal::Terminate);
                self.jobs.notify(self.launcher, self.job, message, &[]);
            }
            RankEvent::ToleratesFailures => {
                let message = JobMessage::ToleratesFailures(self.rank);
                self.jobs.notify(self.launcher, self.job, message, &[]);
            }
        }
    }

    fn blocked_in(&self) -> Option<&'static str> {
        self.probe.as_ref()?.blocked_in()
    }

    fn sent_traffic(&self) -> Vec<SentTraffic> {
        self.probe.as_ref().map_or_else(Vec::new, |probe| probe.sent_traffic())
    }

    fn finish(self: Arc<Self>) -> RankExitReport {
        self.flush();
        self.jobs
            .remove_pausable_rank(WorldId { world: self.job, attempt: self.attempt }, self.rank);
        let sent = self.sent_traffic();
        let aborted = self.jobs.worlds.as_ref().and_then(|all| all.aborted(self.job, self.attempt));
        RankExitReport { sent, aborted, ..self.report.lock().clone() }
    }
}
