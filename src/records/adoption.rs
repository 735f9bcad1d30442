//! Accepted calls that nobody answers for: their home is gone, or they are due. The owner of their
//! rows sees to them.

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

/// Most calls that are taken in one round, and at the same time.
const MOST: usize = 1_000;
const AT_ONCE: usize = 16;
/// How long the nodes may take to end earlier tries, before the call is left to the next round.
const CLEAR_TIME: Duration = Duration::from_secs(3);
/// How long after its request the order of a call without a home may still be written.
const PREPARING_MS: u64 = 120_000;

/// Takes the calls whose rows this node owns.
pub struct Adopter {
    invoker: Arc<Invoker>,
    /// One round at a time.
    round: Arc<Semaphore>,
}

impl Adopter {
    /// Makes its calls through this invoker.
    pub fn new(invoker: Arc<Invoker>) -> Self {
        Self { invoker, round: Arc::new(Semaphore::new(1)) }
    }

    /// Looks for calls that nobody answers for, unless this is under way.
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
                    tracing::debug!(call = %row.call, %error, "nobody answers for a call yet");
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
        // Nobody was told that it was accepted.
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
            "{}, which answered for the call, was lost; a function uploaded with --retries is run again",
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
            // Another time, or another node.
            Errno::Unavailable | Errno::NoMem | Errno::Full | Errno::Quota => return Err(error),
            _ => _ = rows.fail(row, error).await?,
        },
    }
    Ok(())
}

/// Has every node with a session say that nothing of the earlier tries lives there.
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
    let detail = "a node does not say that it has ended the calls of an earlier try";
    Err(CallError::new(Errno::Unavailable, detail))
}
