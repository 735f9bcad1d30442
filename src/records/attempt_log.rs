//! Counts the attempts of a durable call in its row, before they start.
//!
//! A coordinator retries a call whose node was lost. If only the coordinator knew of that, its
//! successor would count from the earlier number and start the call more often than allowed.

use std::sync::Weak;

use faasm_calls::spec::AttemptLog;
use faasm_types::id::Attempt;
use faasm_wire::calls::records::{CallRow, RowOp, RowResponse};
use futures_util::future::BoxFuture;

use super::Records;
use super::durable::change_while_coordinator;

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
            let op =
                RowOp::Retry { fencing_token: row.fencing_token, prior_attempts: attempt.tries() };
            let response = change_while_coordinator(&records, row, op).await;
            // A successor reads the row only after this session has ended, so it sees the write.
            matches!(response, Some(Ok(RowResponse::Done(_))))
                && records.calls.node.consensus.own_session() == Some(row.session)
        })
    }
}
