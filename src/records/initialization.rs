//! The root call that initializes a function for its snapshot.

use std::sync::Arc;

use bytes::Bytes;
use faasm_calls::accounts::LocalFunction;
use faasm_types::errno::CallError;
use faasm_types::id::FunctionKey;
use faasm_wire::calls::{CallEntry, PayloadKind};
use faasm_wire::function::FunctionEntry;

use super::invoker::Invoker;
use super::request::{FinishedCall, InvokeRequest};

impl Invoker {
    /// Runs the initialization of a function that need not be registered. Returns the call, whose
    /// output is the snapshot, and its log. The call's record has no output.
    pub async fn initialize(
        &self,
        key: FunctionKey,
        entry: FunctionEntry,
    ) -> Result<(FinishedCall, Bytes), CallError> {
        let request = InvokeRequest::new(key.clone());
        let function = LocalFunction { key, entry: Arc::new(entry), usage: Arc::default() };
        let admission = self.records.calls.accounts.begin_admission()?;
        let spec =
            request.into_spec_of((function, CallEntry::Initialize), &self.records, None, 0)?;
        let awaited = self.start_root(spec).await?;
        drop(admission);
        let outcome = awaited.running.wait_and_publish().await;
        let spec = &awaited.running.root.spec;
        let finished = self.fetch_result(spec, &outcome).await?;
        let payloads = &self.records.calls.payloads;
        let log =
            payloads.get(spec.call, PayloadKind::Log, &outcome.log, spec.tree.deadline).await?;
        Ok((finished, log))
    }
}
