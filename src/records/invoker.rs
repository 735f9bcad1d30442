//! Creates root calls for clients.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::budget::PayloadClass;
use faasm_calls::completion::CallOutcome;
use faasm_calls::ports::no_session_error;
use faasm_calls::role::CallRole;
use faasm_calls::spec::CallSpec;
use faasm_instance::TerminationReason;
use faasm_job_store::JobHeader;
use faasm_jobs::JobSpec;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_util::clock;
use faasm_wire::calls::PayloadKind;
use faasm_wire::calls::records::{CallRow, RowPhase};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::Records;
use super::attempt_log::RowAttemptLog;
use super::call_ids::{StickyShard, id_in_shard};
use super::call_store::FIRST_FENCING_TOKEN;
use super::durable::AdmittedCall;
use super::encoding::StoredSpec;
use super::follow::StreamedCall;
use super::invoke_error::InvokeError;
use super::request::{FinishedCall, InvokeRequest, is_wake};
use super::root::{RootCall, RunningRoot};

/// How long after a call's deadline its outcome may take to be recorded and read.
const RECORDING_TIMEOUT: Duration = Duration::from_secs(5);
/// An actor may complete a wake-up every few seconds, whose rows must not displace other records.
const WAKE_RETENTION_MS: u64 = 10_000;

/// Creates root calls, with this node as their coordinator.
pub struct Invoker {
    pub(super) records: Arc<Records>,
    sticky_shard: Mutex<StickyShard>,
}

/// A non-durable call whose client is waiting. If this is dropped before the call completes, a
/// background task publishes its record.
pub(super) struct AwaitedRoot {
    pub running: Arc<RunningRoot>,
    /// Whether a drop means that the client has disconnected, which cancels the call.
    pub cancel_on_drop: bool,
}

impl Drop for AwaitedRoot {
    fn drop(&mut self) {
        if self.running.root.settled.initialized() {
            return;
        }
        let calls = &self.running.records.calls;
        let running = self.running.clone();
        if self.cancel_on_drop {
            calls.cancel_tree(running.root.spec.call);
        }
        calls.node.spawn(async move { drop(running.wait_and_publish().await) });
    }
}

impl Invoker {
    pub fn new(records: Arc<Records>) -> Arc<Self> {
        Arc::new(Self { records, sticky_shard: Mutex::default() })
    }

    /// Creates a call and waits for its outcome. Dropping the future cancels the call, unless it
    /// has an idempotency key or checkpoints. Fails if the call is not admitted, or if its outcome
    /// cannot be read.
    pub async fn invoke(&self, request: InvokeRequest) -> Result<FinishedCall, InvokeError> {
        let has_checkpoints = request.job.as_ref().is_some_and(|job| job.checkpoints.is_some());
        if request.idempotency.is_some() || has_checkpoints {
            return Box::pin(self.invoke_durable(request)).await;
        }
        let awaited = self.start_non_durable(request, CallRole::Plain).await?;
        let outcome = awaited.running.wait_and_publish().await;
        let spec = &awaited.running.root.spec;
        let finished = self.fetch_result(spec, &outcome).await;
        finished.map_err(|error| InvokeError { error, call: Some(spec.call) })
    }

    /// Creates a non-durable call whose log is streamed while it runs.
    pub async fn stream(&self, request: InvokeRequest) -> Result<StreamedCall, CallError> {
        let mut awaited = self.start_non_durable(request, CallRole::Plain).await?;
        awaited.cancel_on_drop = false;
        let root = awaited.running.root.clone();
        self.records.in_memory.publish(root.record(&self.records.calls).into());
        Ok(StreamedCall::new(self.records.clone(), root))
    }

    /// Creates a durable call, and returns once its row is committed.
    pub async fn submit(&self, request: InvokeRequest) -> Result<CallId, InvokeError> {
        Ok(self.create_durable(request, None).await?.0.spec.call)
    }

    /// Creates a durable call that starts at `due_ms`, in milliseconds since 1970.
    pub async fn submit_at(
        &self,
        request: InvokeRequest,
        due_ms: u64,
    ) -> Result<CallId, InvokeError> {
        let (input, is_unkeyed) = (request.input.clone(), request.idempotency.is_none());
        let (row, stored_spec) = self.waiting_row(request, due_ms)?;
        let added = self.records.rows.add(&row, &stored_spec.encode(&input)).await;
        let existing =
            added.map_err(|error| InvokeError::not_stored(error, row.call, is_unkeyed))?;
        check_same_function(existing.as_ref(), &row)?;
        Ok(row.call)
    }

    /// Submits a failed durable call again, as a new call.
    pub async fn retry(&self, call: CallId) -> Result<CallId, InvokeError> {
        let (code, detail) = match self.records.rows.get(call).await.map_err(CallError::from)? {
            Some((row, _)) if row.phase == RowPhase::Failed && row.spec_len > 0 => {
                let (stored_spec, input) = self.records.rows.read_spec(&row).await?;
                if stored_spec.is_retryable() {
                    let node = &self.records.calls.node;
                    let mut request = stored_spec.into_request(node, &row, input)?;
                    // An actor would only repeat its reply to the failed message.
                    request.actor.iter_mut().for_each(|target| target.sequence = None);
                    // A job starts from the beginning, even if it continued another.
                    if let Some(options) =
                        request.job.as_mut().and_then(|job| job.checkpoints.as_mut())
                    {
                        options.storage = None;
                    }
                    return self.submit(request).await;
                }
                (Errno::Inval, "cannot retry a job with streamed stdin; use `faasm mpirun`")
            }
            Some((row, _)) if row.is_completed() => (
                Errno::Inval,
                "cannot retry a call that succeeded; only failed calls keep their input",
            ),
            Some(_) => (Errno::Again, "the call has not completed; wait for it"),
            None => (
                Errno::NoEnt,
                "the call has no durable record; only calls that are asynchronous, scheduled or \
                 have an idempotency key can be retried",
            ),
        };
        Err(CallError::new(code, detail).into())
    }

    /// `role` applies unless the request is for a job or an actor.
    pub(super) async fn start_non_durable(
        &self,
        request: InvokeRequest,
        role: CallRole,
    ) -> Result<AwaitedRoot, CallError> {
        let _admission = self.records.calls.accounts.begin_admission()?;
        let mut spec = request.into_spec(&self.records, None, 0)?;
        if matches!(spec.role, CallRole::Plain) {
            spec.role = role;
        }
        self.start_root(spec).await
    }

    /// Starts a non-durable call, and waits until it is admitted.
    pub(super) async fn start_root(&self, spec: CallSpec) -> Result<AwaitedRoot, CallError> {
        spec.check_feasible(&self.records.calls.node)?;
        let permit = self.records.calls.accounts.acquire_permit(&spec)?;
        let row = self.new_row(&spec)?;
        let mut running =
            RunningRoot::start(self.records.clone(), RootCall::new(spec, row), permit);
        let admitted = running.pending.wait_admitted();
        let awaited = AwaitedRoot { running: Arc::new(running), cancel_on_drop: true };
        admitted.await.inspect_err(|_| awaited.running.settle(None))?;
        Ok(awaited)
    }

    /// Creates a durable call, unless its idempotency key has one, and waits for the outcome.
    async fn invoke_durable(&self, request: InvokeRequest) -> Result<FinishedCall, InvokeError> {
        let is_unkeyed = request.idempotency.is_none();
        let (root, is_new) = self.create_durable(request, None).await?;
        let call = is_unkeyed.then_some(root.spec.call);
        self.wait_for_durable(root, is_new).await.map_err(|error| InvokeError { error, call })
    }

    async fn wait_for_durable(
        &self,
        root: Arc<RootCall>,
        is_new: bool,
    ) -> Result<FinishedCall, CallError> {
        let call = root.spec.call;
        let deadline = root.spec.tree.deadline;
        let until = clock::at(deadline + RECORDING_TIMEOUT);
        if is_new
            && let Ok(Some(outcome)) = tokio::time::timeout_at(until, root.settled.wait()).await
        {
            return self.fetch_result(&root.spec, outcome).await;
        }
        // Release the input, and a job's queue entry.
        drop(root);
        let stored = self.records.wait_for_record(call, clock::remaining(deadline)).await?;
        let Some(result) = stored.record.result.clone() else {
            return Err(CallError::new(Errno::TimedOut, "the call with this key is still running"));
        };
        let output = match result {
            Ok(_) => self.records.payload(&stored, PayloadKind::Output).await?,
            Err(_) => Bytes::new(),
        };
        let node = stored.record.node.unwrap_or(stored.record.coordinator);
        Ok(FinishedCall { call, node, result, output, generation: 0 })
    }

    pub(super) async fn fetch_result(
        &self,
        spec: &CallSpec,
        outcome: &CallOutcome,
    ) -> Result<FinishedCall, CallError> {
        let call = spec.call;
        let until = spec.tree.deadline.max(clock::now() + RECORDING_TIMEOUT / 2);
        let output =
            self.records.calls.payloads.get(call, PayloadKind::Output, &outcome.output, until);
        let len = outcome.output.to_wire().0.len();
        let output = match spec.role.payload_class() {
            PayloadClass::Ordinary => {
                self.records.charge_to_user(&spec.key.user, call, len, output).await?
            }
            class @ PayloadClass::ActorState => {
                let budget = &self.records.calls.accounts.budget;
                budget.reserve_for(class, &spec.user, len as usize)?.attach_to(output.await?)
            }
        };
        Ok(FinishedCall {
            call,
            node: outcome.node,
            result: outcome.result.clone(),
            output,
            generation: outcome.generation,
        })
    }

    /// Creates a durable call, which continues if the client disconnects. The flag is `false` if an
    /// earlier request created it. A job that continues another has its row and header already.
    pub(super) async fn create_durable(
        &self,
        request: InvokeRequest,
        continuation: Option<(&CallRow, JobHeader)>,
    ) -> Result<(Arc<RootCall>, bool), InvokeError> {
        let is_unkeyed = request.idempotency.is_none();
        let (job, timeout) = (request.job.clone(), request.timeout);
        let scheduling = request.scheduling.clone();
        let (row, header) = continuation.unzip();
        let admitted = self.admit(request, row, header)?;
        let root = admitted.root.clone();
        let stored_spec =
            StoredSpec::from_spec(&root.spec, job, timeout, scheduling).encode(&root.spec.input);
        let (client, response) = oneshot::channel();
        self.records.calls.node.spawn(admitted.create(stored_spec, client));
        let call = root.spec.call;
        let added = response.await.map_err(|_| InvokeError {
            error: TerminationReason::Stopping.error(),
            call: is_unkeyed.then_some(call),
        })?;
        let existing = added.map_err(|error| InvokeError::not_stored(error, call, is_unkeyed))?;
        check_same_function(existing.as_ref(), &root.row)?;
        Ok((root, existing.is_none()))
    }

    /// Runs admission control for a new durable call, or an adopted one whose new row is `next`.
    pub(super) fn admit(
        &self,
        request: InvokeRequest,
        next: Option<&CallRow>,
        header: Option<JobHeader>,
    ) -> Result<AdmittedCall, CallError> {
        let records = self.records.clone();
        let accounts = &records.calls.accounts;
        let admission = accounts.begin_admission()?;
        let is_retryable = request.job.as_ref().is_none_or(JobSpec::is_adoptable);
        let fencing_token = next.map_or(FIRST_FENCING_TOKEN, |row| row.fencing_token);
        let call = next.map(|row| row.call);
        let call = call.or_else(|| request.idempotency.is_none().then(|| self.new_durable_id()));
        let mut spec = match header {
            Some(header) => request.into_restart_spec(header, &records, call, fencing_token)?,
            None => request.into_spec(&records, call, fencing_token)?,
        };
        // An adopted call that no longer fits fails in the queue, which records its outcome.
        if next.is_none() {
            spec.check_feasible(&records.calls.node)?;
        }
        accounts.check_queue(&spec.user)?;
        let permit = accounts.acquire_permit(&spec)?;
        let mut row = self.new_row(&spec)?;
        if let Some(next) = next {
            row.requested_us = next.requested_us;
            row.prior_attempts = next.prior_attempts;
        }
        spec.role.job().inspect(|job| job.set_submitted_us(row.requested_us));
        if spec.entry.options.retries > 0 || spec.queued_time_limit().is_some() {
            let log = RowAttemptLog { records: Arc::downgrade(&records), row: row.clone() };
            spec.attempt_log = Some(Arc::new(log));
        }
        let root = RootCall::new(spec, row);
        Ok(AdmittedCall { records, root, permit, admission, is_retryable, schedule: None })
    }

    /// A random id. Calls in quick succession get ids whose rows are in the same shard.
    fn new_durable_id(&self) -> CallId {
        let random = CallId(self.records.calls.node.random_u128());
        let shard = self.sticky_shard.lock().assign(random, clock::now());
        id_in_shard(random, shard)
    }

    /// Builds the row and stored spec of a call that has no coordinator until it is due.
    pub(super) fn waiting_row(
        &self,
        request: InvokeRequest,
        due_ms: u64,
    ) -> Result<(CallRow, StoredSpec), CallError> {
        // A node that is stopping must still schedule the alarms of the actors that leave it.
        let is_wake = is_wake(request.actor.as_ref());
        let _admission =
            (!is_wake).then(|| self.records.calls.accounts.begin_admission()).transpose()?;
        let (job, timeout) = (request.job.clone(), request.timeout);
        let scheduling = request.scheduling.clone();
        let spec = request.into_spec(&self.records, None, FIRST_FENCING_TOKEN)?;
        spec.check_feasible(&self.records.calls.node)?;
        let row = CallRow { phase: RowPhase::Waiting, session: 0, due_ms, ..self.new_row(&spec)? };
        Ok((row, StoredSpec::from_spec(&spec, job, timeout, scheduling)))
    }

    pub(super) fn new_row(&self, spec: &CallSpec) -> Result<CallRow, CallError> {
        let session = self.records.calls.node.consensus.own_session();
        Ok(CallRow {
            call: spec.call,
            user: spec.key.user.to_string(),
            name: spec.key.name.to_string(),
            schedule: String::new(),
            requested_us: self.records.new_request_us(),
            phase: RowPhase::Running,
            fencing_token: spec.tree.fencing_token,
            prior_attempts: 0,
            coordinator: spec.tree.coordinator,
            session: session.ok_or_else(no_session_error)?,
            due_ms: 0,
            ended_ms: 0,
            retention_ms: match is_wake(spec.role.target()) {
                true => WAKE_RETENTION_MS,
                false => spec.entry.settings.retention_ms(),
            },
            code: 0,
            node: spec.tree.coordinator,
            spec_len: 0,
            outcome_len: 0,
        })
    }
}

/// Rejects an idempotency key that was used for another function, which is a mistake rather than a
/// repeated request.
fn check_same_function(existing: Option<&CallRow>, new: &CallRow) -> Result<(), CallError> {
    let Some(existing) = existing.filter(|existing| existing.name != new.name) else {
        return Ok(());
    };
    let detail = format!(
        "this Idempotency-Key was already used for a call to {}; use a different key for {}",
        existing.name, new.name
    );
    Err(CallError::new(Errno::Exist, detail))
}
