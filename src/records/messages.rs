//! A client's message to an actor, as a non-durable root call.

use std::sync::Arc;

use bytes::Bytes;
use faasm_types::errno::CallError;
use faasm_types::id::CallId;
use faasm_wire::calls::PayloadKind;

use super::invoker::{AwaitedRoot, Invoker};
use super::request::{FinishedCall, InvokeRequest};
use super::root::{RootCall, RunningRoot};

/// A message in flight. Dropping it does not cancel the message.
pub struct SentMessage {
    invoker: Arc<Invoker>,
    awaited: AwaitedRoot,
}

impl Invoker {
    /// Sends a message, whose position among those of this node is fixed on return. An idempotency
    /// key needs no row here, because the actor detects duplicates.
    pub fn send_message(
        self: &Arc<Self>,
        request: InvokeRequest,
    ) -> Result<SentMessage, CallError> {
        debug_assert!(request.actor.is_some(), "a message needs a recipient");
        let calls = &self.records.calls;
        let _admission = calls.accounts.begin_admission()?;
        let spec = request.into_spec(&self.records, Some(CallId(calls.node.random_u128())), 0)?;
        let permit = calls.accounts.acquire_permit(&spec)?;
        let row = self.new_row(&spec)?;
        let running = RunningRoot::start(self.records.clone(), RootCall::new(spec, row), permit);
        let awaited = AwaitedRoot { running: Arc::new(running), cancel_on_drop: false };
        Ok(SentMessage { invoker: self.clone(), awaited })
    }
}

impl SentMessage {
    pub fn call(&self) -> CallId {
        self.awaited.running.root.spec.call
    }

    /// Waits for the outcome and the log.
    pub async fn reply(self) -> Result<(FinishedCall, Bytes), CallError> {
        let running = &self.awaited.running;
        let outcome = running.wait_and_publish().await;
        let (spec, payloads) = (&running.root.spec, &running.records.calls.payloads);
        let log =
            payloads.get(spec.call, PayloadKind::Log, &outcome.log, spec.tree.deadline).await?;
        Ok((self.invoker.fetch_result(spec, &outcome).await?, log))
    }
}
