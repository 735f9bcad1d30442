//! Adopts durable calls that have no coordinator, because its session has ended or because they
//! were waiting and are now due. Each node adopts the rows of the shards whose primary it is.

use std::sync::Arc;
use std::time::Duration;

use faasm_types::errno::{CallError, Errno};
use faasm_util::clock;
use faasm_wire::calls::CallRequest;
use faasm_wire::records::{CallRow, RowPhase};
use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use super::durable::AdmittedCall;
use super::invoker::Invoker;
use super::schedules;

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
            let unassigned = futures_util::stream::iter(invoker.records.rows.0.unassigned(MAX_ROWS_PER_ROUND).await);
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

async fn adopt(invoker: &Invoker, row: &CallRow) -> Result<(), CallError> {
    let rows = &invoker.records.rows;
    if row.phase == RowPhase::Preparing {
        // The call was never acknowledged, so it can be deleted.
        if row.session != 0 || clock::now_ms() > row.requested_us / 1000 + PREPARE_TIMEOUT_MS {
            rows.withdraw(row).await?;
        }
        return Ok(());
    }
    let (stored_spec, input) = rows.read_spec(row).await?;
    if !row.schedule.is_empty() {
        return schedules::fire(&invoker.records, row, stored_spec, &input).await;
    }
    let schedule = stored_spec.scheduled_by.clone().map(Box::new);
    // Sending a message again is not a retry, because its actor detects the duplicate.
    let was_lost = row.phase == RowPhase::Running && stored_spec.actor.is_none();
    let prior_attempts = row.prior_attempts + u32::from(was_lost);
    if prior_attempts > 0 {
        fence_on_all_nodes(invoker, row).await?;
    }
    let may_retry = prior_attempts <= stored_spec.retries && stored_spec.is_retryable();
    let admitted = if was_lost && !may_retry {
        let detail = format!(
            "the call's coordinator {} was lost; set --retries with `faasm config` to retry \
             such calls",
            row.coordinator
        );
        Err(CallError::new(Errno::HostLost, detail))
    } else {
        let next = CallRow { fencing_token: row.fencing_token + 1, prior_attempts, ..row.clone() };
        let request = stored_spec.into_request(&invoker.records.calls.node, row, input);
        request.and_then(|request| invoker.admit(request, Some(&next)))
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
