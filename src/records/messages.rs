//! A client's message to an actor, as a non-durable root call, and the records of other turns.

use std::sync::Arc;

use bytes::Bytes;
use faasm_calls::completion::{CallOutcome, CallPayload};
use faasm_types::errno::CallError;
use faasm_types::id::{Attempt, CallId, FunctionKey, NodeId};
use faasm_util::clock;
use faasm_wire::actors::{ActorMode, MessageContext};
use faasm_wire::calls::record_details::RecordDetails;
use faasm_wire::calls::{CallPhase, CallRecord, CallTimes, INLINE_MAX, PayloadKey, PayloadKind};

use super::invoker::{AwaitedRoot, Invoker};
use super::request::{FinishedCall, InvokeRequest};
use super::root::{RootCall, RunningRoot};
use super::stored::{StoredRecord, empty_record};

/// An alarm or a one-way message that has just completed.
pub struct UnawaitedTurn<'a> {
    pub function: &'a FunctionKey,
    pub version: u64,
    pub context: MessageContext,
    pub node: NodeId,
    pub started_us: u64,
    pub result: Result<u8, CallError>,
    pub log: Bytes,
}

/// Whether a turn gets a record although no client knows its id. Replicating a record costs more
/// than a short turn, and a busy actor would displace the records of all other calls.
pub fn is_worth_recording(result: &Result<u8, CallError>, log: &[u8]) -> bool {
    *result != Ok(0) || !log.is_empty()
}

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

    /// Publishes a turn as a completed root call without an output.
    pub fn record_turn(&self, turn: UnawaitedTurn<'_>) {
        let UnawaitedTurn { function, context: MessageContext { call, trace }, started_us, .. } =
            turn;
        let (calls, user) = (&self.records.calls, function.user.as_str());
        let ended_us = clock::now_us().max(started_us);
        let record = CallRecord {
            coordinator_incarnation: calls.node.incarnation,
            node: Some(turn.node),
            phase: CallPhase::Done,
            result: Some(turn.result),
            times: CallTimes { accepted_us: started_us, started_us, ended_us },
            requested_us: started_us,
            trace,
            details: RecordDetails::of_version(turn.version),
            ..empty_record(call, user, function.name.as_str(), calls.node.me)
        };
        let key = PayloadKey { call, attempt: Attempt(0), kind: PayloadKind::Log };
        let log = calls.payloads.store_if_large(user, key, &CallPayload::InMemory(turn.log));
        let payloads = [CallPayload::EMPTY.to_wire(), log.to_wire()];
        self.records.in_memory.publish(StoredRecord::new(record, payloads));
    }
}

impl SentMessage {
    pub fn call(&self) -> CallId {
        self.awaited.running.root.spec.call
    }

    pub fn is_to_durable_actor(&self) -> bool {
        self.awaited.running.root.spec.entry.settings.actor == Some(ActorMode::Durable)
    }

    /// Waits for the outcome and the log.
    pub async fn reply(self) -> Result<(FinishedCall, Bytes), CallError> {
        self.fetch(&*self.awaited.running.wait_and_publish().await).await
    }

    /// Like [`Self::reply`], for a client that learns the call's id only from an error.
    pub async fn reply_without_id(self) -> Result<(FinishedCall, Bytes), CallError> {
        let running = &self.awaited.running;
        let outcome = running.wait_for_outcome().await;
        // A client that lacks the memory for a large output is told to request it by the id.
        let is_small = outcome.output.memory_len() <= INLINE_MAX;
        if !is_small || is_worth_recording(&outcome.result, &outcome.log.to_wire().1) {
            return Box::pin(self.reply()).await;
        }
        running.settle(Some(outcome.clone()));
        self.fetch(&outcome).await
    }

    /// Like [`Self::reply`], for a confidential output.
    pub async fn reply_without_record(self) -> Result<FinishedCall, CallError> {
        let running = &self.awaited.running;
        let outcome = running.wait_for_outcome().await;
        running.settle(Some(outcome.clone()));
        Ok(self.fetch(&outcome).await?.0)
    }

    async fn fetch(&self, outcome: &CallOutcome) -> Result<(FinishedCall, Bytes), CallError> {
        let running = &self.awaited.running;
        let (spec, payloads) = (&running.root.spec, &running.records.calls.payloads);
        let log =
            payloads.get(spec.call, PayloadKind::Log, &outcome.log, spec.tree.deadline).await?;
        Ok((self.invoker.fetch_result(spec, outcome).await?, log))
    }
}
