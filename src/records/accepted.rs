//! A durable call on its coordinator. One task writes the row, runs the call and writes the
//! outcome. It gives up only when this node's session ends, after which another node adopts the
//! call.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::Records;
use super::ledger::{LedgerError, RowEnd, deadline_for};
use super::retries::{self, NextTry};
use super::root::{RootCall, RunningRoot};
use crate::actor::catch_panic;
use crate::backoff::Backoff;
use crate::calls::accounts::{AdmissionGuard, CallPermit};
use crate::calls::completion::{CallEnd, CallPayload};
use crate::clock;
use crate::errno::{CallError, Errno};
use crate::id::Attempt;
use crate::instance::EndReason;
use crate::wire::calls::PayloadKind;
use crate::wire::records::{CallRow, RowAnswer, RowOp};

/// The initial and maximum pause before a request to the call store is repeated.
const AGAIN: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// `None` if this request created the call, or else the row of an earlier request.
pub(super) type Acceptance = Result<Option<CallRow>, LedgerError>;

/// A durable call that has passed admission control. Admission precedes the row, so that an
/// acknowledged call is not rejected later.
pub(super) struct AdmittedCall {
    pub records: Arc<Records>,
    pub root: Arc<RootCall>,
    pub permit: Option<CallPermit>,
    pub entering: AdmissionGuard,
    /// Whether the call can be retried at all. A job with streamed stdin cannot.
    pub repeatable: bool,
}

impl AdmittedCall {
    /// Writes the row of a new call, replies to the client, and runs the call.
    pub async fn accept(self, order: Bytes, client: oneshot::Sender<Acceptance>) {
        let add = || self.records.rows.add(&self.root.row, &order);
        let first = add().await;
        let mut client = Some(client);
        if first != Ok(None) {
            let is_unsure = matches!(first, Err(LedgerError::Unavailable(_)));
            tell(client.take(), first);
            // The write may have committed, and a repeated request may already have been
            // acknowledged.
            if !is_unsure || persist(&self.records, &self.root.row, add).await != Some(Ok(None)) {
                return;
            }
        }
        drop(order);
        let running = self.begin();
        tell(client, Ok(None));
        running.await;
    }

    /// Makes this node the coordinator of an existing row under the next token, and starts the
    /// call.
    pub async fn take(self) {
        let row = &self.root.row;
        let CallRow { home, session, tries, .. } = *row;
        let op = RowOp::Take { term: row.term - 1, home, session, tries };
        let taken = persist(&self.records, row, || self.records.rows.change(row, op.clone())).await;
        if let Some(Ok(RowAnswer::Done(_))) = taken {
            self.records.calls.node.clone().spawn(self.begin());
        }
    }

    /// Starts the call. The returned future waits for its outcome and records it.
    fn begin(self) -> impl Future<Output = ()> {
        let Self { records, root, permit, entering, repeatable } = self;
        let running = RunningRoot::begin(records, root, permit);
        drop(entering);
        async move {
            let end = running.end().await;
            // Boxed, to keep the future small while it waits.
            let concluded = catch_panic(Box::pin(conclude(&running, &end, repeatable))).await;
            if let Err(panic) = &concluded {
                Box::pin(fail_after_panic(&running, panic)).await;
            }
            running.settle(concluded.unwrap_or(None));
        }
    }
}

/// Fails a call whose result could not be recorded. Its row would otherwise say "running" for as
/// long as this node has its session.
async fn fail_after_panic(running: &RunningRoot, panic: &str) {
    let (records, row) = (&running.records, &running.root.row);
    let error = CallError::new(Errno::Failed, format!("internal runtime error: {panic}"));
    persist(records, row, || records.rows.fail(row, error.clone())).await;
}

fn tell(client: Option<oneshot::Sender<Acceptance>>, answer: Acceptance) {
    if let Some(client) = client {
        // The call continues if the client has disconnected.
        let _ = client.send(answer);
    }
}

/// Records an attempt's outcome in the row, or schedules a retry. Returns the outcome if this node
/// has made it final.
async fn conclude(running: &RunningRoot, end: &CallEnd, repeatable: bool) -> Option<Arc<CallEnd>> {
    let RunningRoot { records, root, .. } = running;
    let RootCall { spec, row, .. } = &**root;
    let (mut end, [output, log]) = fetched(running, end).await;
    root.begin_concluding();
    // A job's launcher counts its own retries.
    let epoch = spec.role.job().map_or(0, |job| job.record().epoch);
    let tries = end.attempt.max(Attempt(epoch)).tries();
    let next = retries::after(&end, tries, spec.entry.options.retries, &spec.entry.settings);
    if let Some(NextTry { pause_ms, tries }) = next.filter(|_| repeatable && !root.is_cancelled()) {
        let op = RowOp::Again { term: row.term, due_ms: clock::now_ms() + pause_ms, tries };
        let answer = persist(records, row, || records.rows.change(row, op.clone())).await;
        running.settle(None);
        if let (Some(Ok(RowAnswer::Done(waits))), true) = (answer, root.is_cancelled()) {
            persist(records, row, || records.rows.fail(&waits, EndReason::Cancelled.error())).await;
            records.calls.cancel_tree(row.call);
        }
        return None;
    }
    let mut written = RowEnd::new(root.ended(&records.calls, &end), &output, &log);
    let mut answer = persist(records, row, || records.rows.end(row, &written)).await?;
    if let Err(LedgerError::Full(why)) = answer {
        // An outcome without output and log is exempt from the quota.
        end = end.replaced_by(CallError::new(Errno::Quota, why));
        written = RowEnd::new(root.ended(&records.calls, &end), &Bytes::new(), &Bytes::new());
        answer = persist(records, row, || records.rows.end(row, &written)).await?;
    }
    // The row is missing if its user was removed.
    matches!(answer, Ok(RowAnswer::Done(_) | RowAnswer::Missing)).then(|| Arc::new(end))
}

/// Fetches the output and log of an attempt. If the output is unavailable, the outcome becomes that
/// error. An unavailable log is left empty.
async fn fetched(running: &RunningRoot, end: &CallEnd) -> (CallEnd, [Bytes; 2]) {
    let fetch = |kind| {
        let payload = end.payload(kind);
        let until = deadline_for(payload.to_wire().0.len());
        running.records.calls.payloads.get(running.root.spec.call, kind, payload, until)
    };
    let log = fetch(PayloadKind::Log).await.unwrap_or_default();
    match fetch(PayloadKind::Output).await {
        Ok(bytes) => {
            (CallEnd { output: CallPayload::Here(bytes.clone()), ..end.clone() }, [bytes, log])
        }
        Err(error) => (end.clone().replaced_by(error), [Bytes::new(), log]),
    }
}

/// Repeats a request until the call store responds. Returns `None` if the row's session ends first.
pub(super) async fn persist<T, F: Future<Output = Result<T, LedgerError>>>(
    records: &Records,
    row: &CallRow,
    ask: impl Fn() -> F,
) -> Option<Result<T, LedgerError>> {
    let mut backoff = Backoff::new(AGAIN.0, AGAIN.1);
    while records.has_home(row) {
        match ask().await {
            Err(LedgerError::Unavailable(why)) => {
                tracing::debug!(call = %row.call, why, "failed to write a call's row; retrying");
            }
            answer => return Some(answer),
        }
        tokio::time::sleep(backoff.pause()).await;
    }
    None
}
