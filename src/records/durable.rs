//! A durable call on its coordinator. One task writes the row, runs the call and writes the
//! outcome. It gives up only when this node's session ends, after which another node adopts the
//! call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_calls::accounts::{AdmissionGuard, CallPermit};
use faasm_calls::completion::{CallOutcome, CallPayload};
use faasm_calls::role::{JobCall, JobInterruption};
use faasm_instance::TerminationReason;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::Attempt;
use faasm_util::actor::catch_panic;
use faasm_util::backoff::Backoff;
use faasm_util::clock;
use faasm_wire::calls::PayloadKind;
use faasm_wire::calls::records::{CallRow, RowOp, RowResponse};
use tokio::sync::oneshot;

use super::Records;
use super::call_store::{CallStoreError, EncodedOutcome, deadline_for};
use super::checkpoints::SUSPENDED_DUE_MS;
use super::encoding::ScheduleOrigin;
use super::retries::{self, ScheduledRetry};
use super::root::{RootCall, RunningRoot};
use super::schedule_runs::record_result;

/// The initial and maximum pause before a request to the call store is repeated.
const STORE_BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));
/// How long a large output waits in memory for disk space, before its call fails without it.
const DISK_SPACE_TIMEOUT: Duration = Duration::from_secs(60);

/// `None` if this request created the call, or else the row of an earlier request.
pub(super) type CreateResult = Result<Option<CallRow>, CallStoreError>;

/// A durable call that has passed admission control. Admission precedes the row, so that an
/// acknowledged call is not rejected later.
pub(super) struct AdmittedCall {
    pub records: Arc<Records>,
    pub root: Arc<RootCall>,
    pub permit: Option<CallPermit>,
    pub admission: AdmissionGuard,
    /// Whether the call can be retried at all. A job with streamed stdin needs checkpoints.
    pub is_retryable: bool,
    /// The schedule that created the call, if any.
    pub schedule: Option<Box<ScheduleOrigin>>,
}

impl AdmittedCall {
    /// Writes the row of a new call, replies to the client, and runs the call.
    pub async fn create(self, stored_spec: Bytes, client: oneshot::Sender<CreateResult>) {
        let add = || self.records.rows.add(&self.root.row, &stored_spec);
        let first = add().await;
        let mut client = Some(client);
        if first != Ok(None) {
            let is_indeterminate = matches!(first, Err(CallStoreError::Unavailable(_)));
            send_reply(client.take(), first);
            // The write may have committed, and a repeated request may already have been
            // acknowledged.
            if !is_indeterminate
                || retry_while_coordinator(&self.records, &self.root.row, add).await
                    != Some(Ok(None))
            {
                return;
            }
        }
        drop(stored_spec);
        let running = self.start();
        send_reply(client, Ok(None));
        running.await;
    }

    /// Makes this node the coordinator of an existing row under the next token, and starts the
    /// call.
    pub async fn take_over(self) {
        let row = &self.root.row;
        let CallRow { coordinator, session, prior_attempts, .. } = *row;
        let fencing_token = row.fencing_token - 1;
        let op = RowOp::TakeOver { fencing_token, coordinator, session, prior_attempts };
        let taken = match self.records.rows.change(row, op.clone()).await {
            Err(CallStoreError::Unavailable(_)) => {
                change_while_coordinator(&self.records, row, op).await
            }
            // After a rejection, a later round of adoptions tries again.
            response => Some(response),
        };
        if let Some(Ok(RowResponse::Done(_))) = taken {
            self.records.calls.node.clone().spawn(self.start());
        }
    }

    /// Starts the call. The returned future waits for its outcome and records it.
    fn start(self) -> impl Future<Output = ()> {
        let Self { records, root, permit, admission, is_retryable, schedule } = self;
        let running = RunningRoot::start(records, root, permit);
        drop(admission);
        async move {
            let outcome = running.wait_for_outcome().await;
            // Boxed, to keep the future small while it waits.
            let record = Box::pin(record_outcome(&running, &outcome, is_retryable, schedule));
            let recorded = catch_panic(record).await;
            if let Err(panic) = &recorded {
                Box::pin(fail_after_panic(&running, &panic.message)).await;
            }
            running.settle(recorded.unwrap_or(None));
        }
    }
}

/// Fails a call whose result could not be recorded. Its row would otherwise say "running" for as
/// long as this node has its session.
async fn fail_after_panic(running: &RunningRoot, panic: &str) {
    let (records, row) = (&running.records, &running.root.row);
    let error = CallError::new(Errno::Failed, format!("internal runtime error: {panic}"));
    retry_while_coordinator(records, row, || records.fail_row(row, error.clone())).await;
}

fn send_reply(client: Option<oneshot::Sender<CreateResult>>, response: CreateResult) {
    if let Some(client) = client {
        // The call continues if the client has disconnected.
        let _ = client.send(response);
    }
}

/// Records an attempt's outcome in the row, or schedules a retry. Returns the outcome if this node
/// has made it final.
async fn record_outcome(
    running: &RunningRoot,
    outcome: &CallOutcome,
    is_retryable: bool,
    schedule: Option<Box<ScheduleOrigin>>,
) -> Option<Arc<CallOutcome>> {
    let RunningRoot { records, root, .. } = running;
    let RootCall { spec, row, .. } = &**root;
    let (mut outcome, [output, log]) = fetch_payloads(running, outcome).await;
    root.begin_writing_outcome();
    // A job's launcher counts its own retries.
    let job_attempt = spec.role.job().map_or(0, |job| job.record().attempt);
    let prior_attempts = outcome.attempt.max(Attempt(job_attempt)).tries();
    let (max_retries, settings) = (spec.entry.options.retries, &spec.entry.settings);
    // The call tree abandons a waiting job like a running one, for example when the session lapses.
    let is_waiting = |job: &Arc<dyn JobCall>| {
        job.queued_time_limit().is_some() && job.launch_deadline().is_none()
    };
    outcome.never_started |= spec.role.job().is_some_and(is_waiting);
    let interruption = spec.role.job().and_then(|job| job.interruption());
    let next = match spec.role.target() {
        _ if interruption.is_some() => Some(ScheduledRetry { delay_ms: 0, prior_attempts }),
        Some(target) => retries::next_delivery(&outcome, target.kind, row.fencing_token),
        None => retries::next_retry(&outcome, prior_attempts, max_retries, settings),
    };
    let next = next.filter(|_| is_retryable && !root.is_cancelled());
    if let Some(ScheduledRetry { delay_ms, prior_attempts }) = next {
        let due_ms = match interruption {
            Some(JobInterruption::Suspended) => SUSPENDED_DUE_MS,
            _ => clock::now_ms() + delay_ms,
        };
        let op = RowOp::Reschedule { fencing_token: row.fencing_token, due_ms, prior_attempts };
        let response = change_while_coordinator(records, row, op).await;
        running.settle(None);
        if let (Some(Ok(RowResponse::Done(waiting_row))), true) = (response, root.is_cancelled()) {
            let cancel = || records.fail_row(&waiting_row, TerminationReason::Cancelled.error());
            retry_while_coordinator(records, row, cancel).await;
            records.calls.cancel_tree(row.call);
        }
        return None;
    }
    if spec.role.target().is_some() {
        retries::allow_for_earlier_deliveries(&mut outcome, row.fencing_token);
    }
    // The schedule is updated first. If this node fails in between, the call's next coordinator
    // updates it again, whereas nobody would do so for a completed call.
    let mut deferred = None;
    if let Some(schedule) = &schedule {
        deferred = record_result(records, row, schedule, (&outcome.result).into()).await;
    }
    let mut encoded =
        EncodedOutcome::new(root.final_record(&records.calls, &outcome), &output, &log);
    let deadline = tokio::time::Instant::now() + DISK_SPACE_TIMEOUT;
    let write = || async {
        match records.rows.write_outcome(row, &encoded).await {
            // The inner error is not retried.
            Err(CallStoreError::DiskFull)
                if encoded.is_large() && tokio::time::Instant::now() >= deadline =>
            {
                Ok(Err(CallStoreError::DiskFull))
            }
            response => response.map(Ok),
        }
    };
    let mut response = retry_while_coordinator(records, row, write).await?.flatten();
    if matches!(response, Err(CallStoreError::Full(_) | CallStoreError::DiskFull))
        && outcome.result == Ok(0)
        && let Some(history) = spec.role.job().and_then(|job| job.history())
    {
        records.discard_images(row, history.storage).await;
        response = retry_while_coordinator(records, row, write).await?.flatten();
    }
    if let Err(error @ (CallStoreError::Full(_) | CallStoreError::DiskFull)) = response {
        drop((output, log));
        // An outcome without output and log is exempt from the quota.
        outcome = outcome.with_error(CallError::from(error));
        if let Some(schedule) = &schedule {
            deferred = record_result(records, row, schedule, (&outcome.result).into()).await;
        }
        let record = root.final_record(&records.calls, &outcome);
        encoded = EncodedOutcome::new(record, &Bytes::new(), &Bytes::new());
        let write = || records.rows.write_outcome(row, &encoded);
        response = retry_while_coordinator(records, row, write).await?;
    }
    if let (Some(deferred), Ok(RowResponse::Done(_))) = (deferred, &response) {
        records.calls.node.spawn(deferred.store(Arc::clone(records)));
    }
    // The row is missing if its user was removed.
    matches!(response, Ok(RowResponse::Done(_) | RowResponse::Missing)).then(|| Arc::new(outcome))
}

/// Fetches the output and log of an attempt. If the output is unavailable, the outcome becomes that
/// error. An unavailable log is left empty.
async fn fetch_payloads(running: &RunningRoot, outcome: &CallOutcome) -> (CallOutcome, [Bytes; 2]) {
    let fetch = |kind| {
        let payload = outcome.payload(kind);
        let deadline = deadline_for(payload.to_wire().0.len());
        running.records.calls.payloads.get(running.root.spec.call, kind, payload, deadline)
    };
    let log = fetch(PayloadKind::Log).await.unwrap_or_default();
    match fetch(PayloadKind::Output).await {
        Ok(bytes) => (
            CallOutcome { output: CallPayload::InMemory(bytes.clone()), ..outcome.clone() },
            [bytes, log],
        ),
        Err(error) => (outcome.clone().with_error(error), [Bytes::new(), log]),
    }
}

/// Applies an operation to a row; see [`retry_while_coordinator`].
pub(super) async fn change_while_coordinator(
    records: &Records,
    row: &CallRow,
    op: RowOp,
) -> Option<Result<RowResponse, CallStoreError>> {
    retry_while_coordinator(records, row, || records.rows.change(row, op.clone())).await
}

/// Repeats a request while the call store is unavailable or its disk is full, because no other node
/// advances a row that has a coordinator. Returns `None` if the row's session ends first.
pub(super) async fn retry_while_coordinator<T, F: Future<Output = Result<T, CallStoreError>>>(
    records: &Records,
    row: &CallRow,
    operation: impl Fn() -> F,
) -> Option<Result<T, CallStoreError>> {
    let mut backoff = Backoff::new(STORE_BACKOFF.0, STORE_BACKOFF.1);
    while records.has_coordinator(row) {
        match operation().await {
            Err(error @ (CallStoreError::Unavailable(_) | CallStoreError::DiskFull)) => {
                tracing::debug!(call = %row.call, %error, "failed to write a call's row; retrying");
            }
            response => return Some(response),
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
    None
}
