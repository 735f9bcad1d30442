//! A synchronous call whose client also receives its log.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::completion::CallPayload;
use faasm_calls::role::CallRole;
use faasm_instance::TerminationReason;
use faasm_types::errno::CallError;
use faasm_types::id::CallId;

use super::follow::StreamedCall;
use super::invoker::Invoker;
use super::request::{FinishedCall, InvokeRequest};
use super::root::RootCall;

/// The initial and maximum polling interval for the log. A call that completes within the first is
/// never polled. The second is long, because one client may have thousands of silent calls.
const POLL_BACKOFF: (Duration, Duration) = (Duration::from_millis(50), Duration::from_millis(500));

/// A non-durable call. Dropping it before it completes cancels the call.
pub struct LoggedCall {
    invoker: Arc<Invoker>,
    root: Arc<RootCall>,
    /// `None` if the call completed with an empty log before it was polled.
    log: Option<StreamedCall>,
    is_running: bool,
}

impl LoggedCall {
    /// Creates the call. Fails only if it is not admitted, and so has not run.
    pub async fn start(invoker: Arc<Invoker>, request: InvokeRequest) -> Result<Self, CallError> {
        let mut awaited = invoker.start_non_durable(request, CallRole::Plain).await?;
        let root = awaited.running.root.clone();
        let early = tokio::time::timeout(POLL_BACKOFF.0, awaited.running.wait_and_publish()).await;
        let is_running = early.is_err();
        let is_silent = early.is_ok_and(|outcome| outcome.log == CallPayload::EMPTY);
        // From here on, the streamed call cancels a call that is still running.
        awaited.cancel_on_drop = false;
        let log = (!is_silent).then(|| {
            StreamedCall::new(invoker.records.clone(), root.clone()).polling_at(POLL_BACKOFF)
        });
        Ok(Self { invoker, root, log, is_running })
    }

    pub fn call(&self) -> CallId {
        self.root.spec.call
    }

    /// Whether the call had not completed when [`Self::start`] returned.
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// Returns the next chunk of the log, or `None` once the call has completed.
    pub async fn next_log(&mut self) -> Option<Bytes> {
        self.log.as_mut()?.next().await
    }

    /// Waits for the outcome. The call may have run even if this fails.
    pub async fn finish(self) -> Result<FinishedCall, CallError> {
        match self.root.settled.wait().await {
            Some(outcome) => self.invoker.fetch_result(&self.root.spec, outcome).await,
            None => Err(TerminationReason::Stopping.error()),
        }
    }
}
