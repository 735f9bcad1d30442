//! Signals for an MPI job, from any node.

use std::sync::Arc;
use std::time::Duration;

use faasm_instance::TerminationReason;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_wire::calls::{CallPhase, CallRecord};
use faasm_wire::jobs::JobSignal;
use tokio::sync::oneshot;

use super::Records;
use super::checkpoints::REQUEST_POLL_INTERVAL;

/// How long the ranks' handlers of SIGTERM have before their job is cancelled.
const SIGTERM_GRACE: Duration = Duration::from_secs(5);

impl Records {
    /// Sends SIGUSR1 or SIGUSR2 to all ranks of a running job.
    pub async fn signal(&self, call: CallId, signal: JobSignal) -> Result<(), CallError> {
        debug_assert_ne!(signal, JobSignal::Terminate, "SIGTERM needs a cancellation");
        self.jobs.check_finalized("a job cannot receive signals")?;
        let record = self.record(call).await?;
        match self.jobs.signal((call, record.coordinator), signal).await {
            Some(true) => Ok(()),
            Some(false) => Err(CallError::new(
                Errno::Inval,
                "the call is not an MPI job whose ranks are running",
            )),
            None => {
                let detail = format!("the job's launcher {} is not responding", record.coordinator);
                Err(CallError::new(Errno::Unavailable, detail))
            }
        }
    }

    /// Like [`Self::cancel`], but the ranks of a job first run their handlers of SIGTERM. With
    /// `keeps_checkpoint`, a job with checkpoints takes one before that if it can, and keeps its last one.
    pub async fn terminate(
        self: &Arc<Self>,
        call: CallId,
        keeps_checkpoint: bool,
    ) -> Result<Option<CallRecord>, CallError> {
        let records = self.clone();
        let terminate = async move {
            if keeps_checkpoint {
                records.keep_checkpoint(call).await?;
            }
            let record = records.record(call).await?;
            let is_running = record.phase == CallPhase::Running;
            if is_running && record.job.is_some() && records.jobs.is_finalized() {
                // The cancellation ends the handlers that take longer.
                let _ = tokio::time::timeout(SIGTERM_GRACE, records.run_sigterm_handlers(&record))
                    .await;
            }
            Ok(records.cancel(call).await?.filter(|_| !is_running))
        };
        let (sender, receiver) = oneshot::channel();
        // This continues if the client is killed while it waits.
        self.calls.node.spawn(async move { drop(sender.send(terminate.await)) });
        receiver.await.map_err(|_| TerminationReason::Stopping.error())?
    }

    async fn run_sigterm_handlers(&self, record: &CallRecord) {
        let job = (record.call, record.coordinator);
        while self.jobs.signal(job, JobSignal::Terminate).await == Some(true) {
            tokio::time::sleep(REQUEST_POLL_INTERVAL).await;
        }
    }
}
