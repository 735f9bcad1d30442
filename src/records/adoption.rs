//! Adopts durable calls that have no coordinator, because its session has ended or because they
//! were waiting and are now due. Each node adopts the rows of the shards whose primary it is.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use tokio::sync::Semaphore;

use super::invoker::Invoker;
use super::schedules;
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::wire::calls::CallRequest;
use crate::wire::records::{CallRow, RowOp, RowPhase};

const MOST: usize = 1_000;
const AT_ONCE: usize = 16;
/// How long nodes may take to terminate earlier attempts. After that, the call waits for the next
/// round.
const CLEAR_TIME: Duration = Duration::from_secs(3);
/// How long after its request a row without a coordinator may stay in `Preparing`, in milliseconds.
const PREPARING_MS: u64 = 120_000;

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
    pub fn look(&self) {
        let node = &self.invoker.records.calls.node;
        let round = self.round.clone().try_acquire_owned().ok();
        let Some(round) = round.filter(|_| node.scheduler.accepting()) else { return };
        let invoker = self.invoker.clone();
        node.spawn(async move {
            let invoker = &invoker;
            let deserted = futures_util::stream::iter(invoker.records.rows.0.deserted(MOST).await);
            let adopted = deserted.for_each_concurrent(AT_ONCE, |row| async move {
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
        if row.session != 0 || clock::now_ms() > row.requested_us / 1000 + PREPARING_MS {
            rows.change(row, RowOp::Withdraw { term: row.term }).await?;
        }
        return Ok(());
    }
    let (order, input) = rows.order(row).await?;
    if !row.schedule.is_empty() {
        return schedules::fire(&invoker.records, row, order, &input).await;
    }
    let was_lost = row.phase == RowPhase::Running;
    let tries = row.tries + u32::from(was_lost);
    if tries > 0 {
        clear_everywhere(invoker, row).await?;
    }
    let admitted = if was_lost && (tries > order.retries || !order.is_repeatable()) {
        let detail = format!(
            "the call's coordinator {} was lost; upload the function with --retries to retry \
             such calls",
            row.home
        );
        Err(CallError::new(Errno::HostLost, detail))
    } else {
        let next = CallRow { term: row.term + 1, tries, ..row.clone() };
        order.request(row, input).and_then(|request| invoker.admit(request, Some(&next)))
    };
    match admitted {
        Ok(call) => call.take().await,
        Err(error) => match error.code {
            // Transient errors: this node or another one tries again in a later round.
            Errno::Unavailable | Errno::NoMem | Errno::Full | Errno::Quota => return Err(error),
            _ => _ = rows.fail(row, error).await?,
        },
    }
    Ok(())
}

/// Has every node with a session confirm that it has terminated and fenced the earlier attempts.
async fn clear_everywhere(invoker: &Invoker, row: &CallRow) -> Result<(), CallError> {
    let calls = &invoker.records.calls;
    let node = &calls.node;
    let until = clock::now() + CLEAR_TIME;
    let is_clear_here = calls.clear(row.call, row.term);
    let others = node.registry.sessions().into_keys().filter(|other| *other != node.me);
    let request = || CallRequest::Clear(row.call, row.term);
    let asked: Vec<_> = others.map(|other| node.insist(other, request, until)).collect();
    let answers = join_all(asked).await;
    if !answers.contains(&false) && (is_clear_here || calls.clear(row.call, row.term)) {
        return Ok(());
    }
    let detail = "a node has not confirmed that it terminated the call's earlier attempts";
    Err(CallError::new(Errno::Unavailable, detail))
}
