//! Accepted calls that nobody answers for: their home is gone, or they are due. The owner of their rows sees to them.
//!
//! Before a call is tried again, every node with a session says that none of the earlier tries lives there.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;

use super::accepted::{ACCEPT_TIME, code_of};
use super::completion::CallEnd;
use super::records::StoredRecord;
use super::root::RootCall;
use super::row_bytes::{CallOrder, encode_end};
use super::{Calls, InvokeRequest};
use crate::clock::{self, now_us};
use crate::errno::{CallError, Errno};
use crate::id::{CallId, FunctionKey};
use crate::wire::calls::{CallPhase, CallReply, CallRequest};
use crate::wire::records::{CallRow, RowAnswer, RowOp, RowPhase};

/// Most calls that are taken in one round, and at the same time.
const MOST: usize = 1_000;
const AT_ONCE: usize = 16;
/// How long the nodes may take to end earlier tries, and the pause between two questions.
const CLEAR_TIME: Duration = Duration::from_secs(10);
const CLEAR_AGAIN: Duration = Duration::from_millis(50);

impl Calls {
    /// Looks for calls that nobody answers for, unless this is under way.
    pub(super) fn adopt(&self) {
        let may = self.registry().own_session().is_some() && self.scheduler().accepting();
        if !may || self.inner.adopting.swap(true, Ordering::AcqRel) {
            return;
        }
        let calls = self.clone();
        self.spawn(async move {
            let deserted = calls.ledger().deserted(MOST).await;
            let adopted = futures_util::stream::iter(deserted).for_each_concurrent(AT_ONCE, |row| {
                let calls = &calls;
                async move {
                    let call = row.call;
                    if let Err(error) = calls.adopt_one(row).await {
                        tracing::debug!(%call, %error, "nobody answers for an accepted call yet");
                    }
                }
            });
            adopted.await;
            calls.inner.adopting.store(false, Ordering::Release);
        });
    }

    async fn adopt_one(&self, row: CallRow) -> Result<(), CallError> {
        let until = clock::now() + ACCEPT_TIME;
        if row.phase == RowPhase::Preparing {
            // Nobody was told that it was accepted.
            let op = RowOp::Withdraw { term: row.term };
            self.ask_row(row.call, &row.user, op, Bytes::new(), until).await?;
            return Ok(());
        }
        let order = self.read_row(row.call, true, (0, row.order), until).await?;
        if !row.schedule.is_empty() {
            return self.fire(&row, &order).await;
        }
        let ran = row.phase == RowPhase::Running;
        let tries = row.tries + u32::from(ran);
        if ran {
            self.clear_everywhere(row.call, row.term).await?;
            let (rules, _) = decoded(&order)?;
            if tries > rules.retries || rules.job {
                let detail = format!(
                    "{}, which answered for the call, was lost; a function uploaded with --retries \
                     is run again",
                    row.home
                );
                return self.end_row(&row, CallError::new(Errno::HostLost, detail)).await;
            }
        }
        let (request, _) = self.request_of(&row, &order)?;
        let spec = match self.root_spec(row.call, row.term + 1, request) {
            Ok(spec) => spec,
            // Another time, or another node.
            Err(error) if matches!(error.code, Errno::Unavailable | Errno::NoMem) => {
                return Err(error);
            }
            Err(error) => return self.end_row(&row, error).await,
        };
        let permit = self.permit_for(&spec)?;
        let session = self.registry().own_session().ok_or_else(super::placing::no_session)?;
        let Some(row) = self.take(&row, session, tries).await else { return Ok(()) };
        let term = (row.term, row.tries);
        let root = RootCall::accepted(spec, session, row.requested_us, term);
        self.begin_accepted(root, permit).await;
        Ok(())
    }

    /// The request that made a call, from its order, and whether it was a job.
    pub(super) fn request_of(
        &self,
        row: &CallRow,
        order: &Bytes,
    ) -> Result<(InvokeRequest, bool), CallError> {
        let (order, input) = decoded(order)?;
        let key = FunctionKey::new(&row.user, &row.name);
        let request = InvokeRequest {
            key: key.map_err(|error| CallError::new(Errno::Inval, error.to_string()))?,
            input,
            timeout: Some(order.timeout()),
            policy: Some(order.policy),
            pin: order.pin(),
            trace: order.trace(),
            caller_span: order.caller_span,
            args: order.args,
            idempotency: None,
            job: None,
        };
        Ok((request, order.job))
    }

    /// Makes this node the home of a call; `None` when another one was first. This is repeated until there is an answer:
    /// nobody else would see to the call.
    async fn take(&self, row: &CallRow, session: u64, tries: u32) -> Option<CallRow> {
        while !self.registry().session_is_over(self.me(), session) {
            let op = RowOp::Take { term: row.term, home: self.me(), session, tries };
            let until = clock::now() + ACCEPT_TIME;
            match self.ask_row(row.call, &row.user, op, Bytes::new(), until).await {
                Ok((RowAnswer::Done(row), _)) => return Some(row),
                Ok(_) => return None,
                Err(error) => tracing::debug!(call = %row.call, %error, "a call is not taken yet"),
            }
        }
        None
    }

    /// Ends a call that nobody answers for.
    async fn end_row(&self, row: &CallRow, error: CallError) -> Result<(), CallError> {
        let ended = CallEnd::unstarted(row.home, error, now_us());
        let mut record = StoredRecord::of_row(row).record;
        record.phase = CallPhase::Done;
        record.result = Some(ended.result.clone());
        (record.node, record.times) = (Some(ended.node), ended.times);
        let end = encode_end(record, &ended);
        let end = end.map_err(|error| CallError::new(Errno::Failed, error.to_string()))?;
        let until = clock::now() + ACCEPT_TIME;
        let (term, ended_ms, code) = (row.term, now_us() / 1000, code_of(&ended.result));
        let op = RowOp::End { term, from: 0, ended_ms, code, node: ended.node };
        self.ask_row(row.call, &row.user, op, end, until).await?;
        Ok(())
    }

    /// Cancels an accepted call that no node runs: it waits until it is due, or its home is gone. Returns whether it is
    /// over.
    pub(super) async fn cancel_waiting(&self, call: CallId) -> Result<bool, CallError> {
        let until = clock::now() + ACCEPT_TIME;
        let (answer, _) = self.ask_row(call, "", RowOp::Get, Bytes::new(), until).await?;
        let RowAnswer::Done(row) = answer else { return Ok(false) };
        if !row.is_over()
            && (row.session == 0 || self.registry().session_is_over(row.home, row.session))
        {
            self.end_row(&row, crate::instance::EndReason::Cancelled.error()).await?;
            return Ok(true);
        }
        Ok(row.is_over())
    }

    /// Has every node end what lives of a tree of this term or before, until none of it is left.
    async fn clear_everywhere(&self, root: CallId, term: u32) -> Result<(), CallError> {
        let until = clock::now() + CLEAR_TIME;
        loop {
            let sessions = self.registry().sessions();
            let asked = sessions.keys().map(|node| async move {
                if *node == self.me() {
                    return self.clear((root, term)) == CallReply::Done;
                }
                let (request, by) =
                    (CallRequest::Clear(root, term), until.min(clock::now() + ACCEPT_TIME));
                let answer = self.net().request(*node, request, Bytes::new(), by).await;
                matches!(answer, Ok((CallReply::Done, _)))
            });
            if join_all(asked).await.into_iter().all(|is_clear| is_clear) {
                return Ok(());
            }
            if clock::now() >= until {
                let detail = "a node does not say that it has ended the calls of an earlier try";
                return Err(CallError::new(Errno::Unavailable, detail));
            }
            tokio::time::sleep(CLEAR_AGAIN).await;
        }
    }
}

fn decoded(order: &Bytes) -> Result<(CallOrder, Bytes), CallError> {
    CallOrder::decode(order).map_err(|error| CallError::new(Errno::Io, error.to_string()))
}
