//! Stores the rows of durable calls in the state's shards.

use std::time::Instant;

use bytes::Bytes;
use faasm_records::{CallStore, CallStoreError};
use faasm_state::State;
use faasm_state::global::StateError;
use faasm_types::id::{CallId, Name};
use faasm_wire::calls::records::{CallRow, ListRows, RowRequest, RowResponse};
use faasm_wire::state::OpRejection;
use futures_util::future::{BoxFuture, TryFutureExt};

pub struct ShardCallStore(pub State);

impl CallStore for ShardCallStore {
    fn request(
        &self,
        request: RowRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(RowResponse, Bytes), CallStoreError>> {
        Box::pin(self.0.request_row(request, body, deadline).map_err(call_store_error))
    }

    fn unassigned(&self, max: usize) -> BoxFuture<'_, Vec<CallRow>> {
        Box::pin(self.0.orphaned_rows(max))
    }

    fn served_schedules(&self, after: Option<(u64, CallId)>) -> BoxFuture<'_, Vec<CallRow>> {
        Box::pin(self.0.served_schedules(after))
    }

    fn list(
        &self,
        list: ListRows,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<CallRow>, CallStoreError>> {
        Box::pin(self.0.list_rows(list, deadline).map_err(call_store_error))
    }

    fn delete_user(&self, user: &Name, before_us: u64) {
        self.0.forget_rows(user, before_us);
    }
}

fn call_store_error(error: StateError) -> CallStoreError {
    match error {
        StateError::Rejected(OpRejection::TooBig(reason)) => CallStoreError::Full(reason),
        StateError::Rejected(OpRejection::NoSpace) => CallStoreError::DiskFull,
        StateError::Rejected(OpRejection::Damaged { reason, is_final }) => {
            CallStoreError::Damaged { reason, is_final }
        }
        error => CallStoreError::Unavailable(error.to_string()),
    }
}
