//! Counts the attempts of a durable call in its row, before they start.
//!
//! A coordinator retries a call whose node was lost. If only the coordinator knew of that, its
//! successor would count from the earlier number and start the call more often than allowed.

use std::sync::Weak;

use futures_util::future::BoxFuture;

use super::Records;
use super::accepted::persist;
use crate::calls::spec::AttemptLog;
use crate::id::Attempt;
use crate::wire::records::{CallRow, RowAnswer, RowOp};

/// The attempt log of a durable call under one fencing token.
pub(super) struct RowAttemptLog {
    pub records: Weak<Records>,
    pub row: CallRow,
}

impl AttemptLog for RowAttemptLog {
    fn record(&self, attempt: Attempt) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(records) = self.records.upgrade() else { return false };
            let row = &self.row;
            let op = RowOp::Retry { term: row.term, tries: attempt.tries() };
            let answer = persist(&records, row, || records.rows.change(row, op.clone())).await;
            // A successor reads the row only after this session has ended, so it sees the write.
            matches!(answer, Some(Ok(RowAnswer::Done(_))))
                && records.calls.node.registry.own_session() == Some(row.session)
        })
    }
}
