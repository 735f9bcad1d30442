//! Adopts durable calls that have no coordinator, because its session has ended or because they
//! were waiting and are now due. Each node adopts the rows of the shards whose primary it is.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;
use faasm_util::{clock, rendezvous};
use faasm_wire::calls::records::{CallRow, RowPhase};
use faasm_wire::calls::{CallMessage, CallRequest};
use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use super::call_store::CallStoreError;
use super::durable::AdmittedCall;
use super::encoding::StoredSpec;
use super::invoker::Invoker;
use super::{Records, schedules};

const MAX_ROWS_PER_ROUND: usize = 1_000;
const MAX_CONCURRENT_ADOPTIONS: usize = 16;
/// How long nodes may take to terminate earlier attempts. After that, the call waits for the next
/// round.
const FENCE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long after its request a row without a coordinator may stay in `Preparing`, in milliseconds.
const PREPARE_TIMEOUT_MS: u64 = 120_000;

pub struct Adopter {
    invoker: Arc<Invoker>,
    /// Allows one round at a time.
    round: Arc<Semaphore>,
}

impl Adopter {
    pub fn new(invoker: Arc<Invoker>) -> Self {
        Self { invoker, round: Arc::new(Semaphore::new(1)) }
    }

    /// Starts a round of adoptions in the background, unless one is in progress.
    pub fn start_round(&self) {
        let node = &self.invoker.records.calls.node;
        let round = self.round.clone().try_acquire_owned().ok();
        let Some(round) = round.filter(|_| node.scheduler.is_accepting()) else { return };
        let invoker = self.invoker.clone();
        node.spawn(async move {
            let invoker = &invoker;
            let unassigned = futures_util::stream::iter(invoker.records.adoptable_rows().await);
            let adopted = unassigned.for_each_concurrent(MAX_CONCURRENT_ADOPTIONS, |row| async move {
                if let Err(error) = adopt(invoker, &row).await {
                    tracing::debug!(call = %row.call, %error, "failed to adopt a call; will retry");
                }
            });
            adopted.await;
            drop(round);
        });
    }
}

impl Records {
    /// Handles a draining node's request to adopt a job. The node repeats it in each round.
    pub fn on_job_offered(&self, job: CallId) {
        let mut offered = self.offered.lock();
        if offered.len() < MAX_ROWS_PER_ROUND {
            offered.insert(job);
        }
    }

    /// Offers a job to another node if this one is draining. Returns whether it did.
    fn offer_job(&self, job: CallId) -> bool {
        let node = &self.calls.node;
        let (mut staying, connected) = (node.consensus.record_holders(), node.connected());
        if staying.contains(&node.me) {
            return false;
        }
        staying.retain(|other| connected.contains_key(other));
        let ranked = rendezvous::ranked(staying, |other| rendezvous::call_weight(job, other));
        ranked.first().inspect(|other| node.notify(**other, &CallMessage::Adopt(job))).is_some()
    }

    /// Each call appears once, because both of two concurrent takeovers by one node would succeed.
    async fn adoptable_rows(&self) -> Vec<CallRow> {
        let mut rows = self.rows.0.unassigned(MAX_ROWS_PER_ROUND).await;
        let mut offered = std::mem::take(&mut *self.offered.lock());
        rows.iter().for_each(|row| _ = offered.remove(&row.call));
        let found = join_all(offered.into_iter().map(|job| self.rows.get(job))).await;
        let found = found.into_iter().filter_map(|found| Some(found.ok()??.0));
        rows.extend(found.filter(|row| {
            !row.is_completed() && !self.has_coordinator(row) && row.due_ms <= clock::now_ms()
        }));
        rows
    }
}

async fn adopt(invoker: &Invoker, row: &CallRow) -> Result<(), CallError> {
    let rows = &invoker.records.rows;
    if row.phase == RowPhase::Preparing {
        // The call was never acknowledged, so it can be deleted.
        if row.session != 0 || clock::now_ms() > row.requested_us / 1000 + PREPARE_TIMEOUT_MS {
            rows.withdraw(row).await?;
        }
        return Ok(());
    }
    let (stored_spec, input) = match rows.read_encoded_spec(row).await {
        Err(error @ CallStoreError::Damaged { is_final: true, .. }) if row.schedule.is_empty() => {
            fence_on_all_nodes(invoker, row).await?;
            invoker.records.fail_row(row, error.into()).await?;
            return Ok(());
        }
        encoded => StoredSpec::decode(&encoded?)?,
    };
    if !row.schedule.is_empty() {
        return schedules::fire(&invoker.records, row, stored_spec, &input).await;
    }
    let has_checkpoints = stored_spec.checkpoints().is_some();
    let is_queued = stored_spec.is_queued_job();
    if (has_checkpoints || is_queued) && invoker.records.offer_job(row.call) {
        return Ok(());
    }
    let schedule = stored_spec.scheduled_by.clone().map(Box::new);
    // Sending a message again is not a retry, because its actor detects the duplicate.
    let was_lost = row.phase == RowPhase::Running && stored_spec.actor.is_none();
    let prior_attempts = row.prior_attempts + u32::from(was_lost && !is_queued);
    if prior_attempts > 0 || has_checkpoints {
        fence_on_all_nodes(invoker, row).await?;
    }
    let may_retry =
        prior_attempts <= stored_spec.retries && (has_checkpoints || stored_spec.is_retryable());
    let admitted = if was_lost && !may_retry {
        let remedy = match has_checkpoints || is_queued {
            true => "the job has no retries left, so start it again with more --retries",
            false => "set --retries with `faasm config` to retry such calls",
        };
        let detail = format!("the call's coordinator {} was lost; {remedy}", row.coordinator);
        Err(CallError::new(Errno::HostLost, detail))
    } else {
        let next = CallRow { fencing_token: row.fencing_token + 1, prior_attempts, ..row.clone() };
        admit(invoker, &next, stored_spec, input).await
    };
    match admitted {
        Ok(call) => AdmittedCall { schedule, ..call }.take_over().await,
        Err(error) => match error.code {
            // Transient errors: this node or another one tries again in a later round.
            Errno::Unavailable | Errno::NoMem | Errno::Full | Errno::Quota => return Err(error),
            // This node has yet to learn that the upgrade was finalized.
            Errno::NoSys => return Err(error),
            _ => _ = invoker.records.fail_row(row, error).await?,
        },
    }
    Ok(())
}

async fn admit(
    invoker: &Invoker,
    next: &CallRow,
    stored_spec: StoredSpec,
    input: Bytes,
) -> Result<AdmittedCall, CallError> {
    let header = match stored_spec.checkpoints() {
        Some(options) => invoker.records.job_header(next, options).await?,
        None => None,
    };
    let request = stored_spec.into_request(&invoker.records.calls.node, next, input)?;
    invoker.admit(request, Some(next), header)
}

/// Has every node with a session confirm that it has terminated and fenced the earlier attempts.
async fn fence_on_all_nodes(invoker: &Invoker, row: &CallRow) -> Result<(), CallError> {
    let calls = &invoker.records.calls;
    let node = &calls.node;
    let deadline = clock::now() + FENCE_TIMEOUT;
    let fence_here = || calls.fence(row.call, row.fencing_token);
    let is_fenced_here = fence_here();
    let others = node.consensus.sessions().into_keys().filter(|other| *other != node.me);
    let request = || CallRequest::FenceTree(row.call, row.fencing_token);
    let requests: Vec<_> =
        others.map(|other| node.poll_until_done(other, request, deadline)).collect();
    if !join_all(requests).await.contains(&false) && (is_fenced_here || fence_here()) {
        return Ok(());
    }
    let detail = "a node has not confirmed that it terminated the call's earlier attempts";
    Err(CallError::new(Errno::Unavailable, detail))
}
