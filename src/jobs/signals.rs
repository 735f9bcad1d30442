//! Signals for the ranks of a job.
//!
//! SIGTERM begins a cancellation: the job ends as cancelled whatever its ranks do, and takes no more
//! checkpoints. Whoever has sent it cancels the job when no rank is handling it, or after a grace period.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use faasm_calls::role::CallRole;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::calls::CallReply;
use faasm_wire::jobs::{JobMessage, JobRequest, JobSignal};

use super::{JobRun, Jobs};

impl Jobs {
    /// Returns whether any rank has received the signal. For a repeated SIGTERM, returns whether any is
    /// still handling it. `None` means that the launcher did not respond.
    pub async fn signal(
        self: &Arc<Self>,
        (job, launcher): (CallId, NodeId),
        signal: JobSignal,
    ) -> Option<bool> {
        let (reply, _) =
            self.request(launcher, job, JobRequest::Signal(signal), Bytes::new()).await?;
        Some(reply == CallReply::Done)
    }

    pub(super) fn signal_local_ranks(
        &self,
        (job, launcher): (CallId, NodeId),
        attempt: u32,
        signal: JobSignal,
    ) {
        let declined: Vec<u32> = self.calls.read(|tree| {
            let ranks = tree.hosted().filter_map(|live| match &live.spec.role {
                CallRole::Rank(rank, _) if (rank.world, rank.attempt) == (job, attempt) => {
                    (!live.control.signals.send(signal)).then(|| rank.job_rank())
                }
                _ => None,
            });
            ranks.collect()
        });
        for rank in declined {
            self.notify(launcher, job, JobMessage::SignalDeclined(rank, signal), &[]);
        }
    }
}

impl JobRun {
    /// Returns the reply to [`JobRequest::Signal`].
    pub(super) fn on_signal(&self, signal: JobSignal) -> CallReply {
        let mut ranks = self.running_ranks();
        if signal != JobSignal::Terminate || self.begin_termination() {
            let message = || JobMessage::Signal(self.attempt(), signal);
            for node in BTreeSet::from_iter(ranks.iter().map(|(_, node)| *node)) {
                self.jobs.notify(node, self.call, message(), &[]);
            }
        }
        if let Some(declined) =
            self.declined_sigterm.lock().as_ref().filter(|_| signal == JobSignal::Terminate)
        {
            ranks.retain(|(rank, _)| !declined.contains(rank));
        }
        if ranks.is_empty() { CallReply::Unknown } else { CallReply::Done }
    }

    pub(super) fn on_signal_declined(&self, rank: u32, signal: JobSignal) {
        match signal {
            JobSignal::Terminate => self.declined_sigterm.lock().iter_mut().for_each(|all| _ = all.insert(rank)),
            // The other ranks run the same program.
            _ if rank > 0 => {}
            _ => self.output.write_notice(&format!(
                "warning: the program has not received {}, because it is still starting, or has to be \
                 linked again with this version of the SDK",
                signal.name()
            )),
        }
    }

    /// Returns `false` if the job has received SIGTERM before.
    fn begin_termination(&self) -> bool {
        let mut declined = self.declined_sigterm.lock();
        let is_first = declined.is_none();
        declined.get_or_insert_default();
        is_first
    }

    pub(super) fn is_terminating(&self) -> bool {
        self.declined_sigterm.lock().is_some()
    }
}
