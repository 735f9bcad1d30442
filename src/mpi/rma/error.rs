//! The errors of one-sided operations, and violations of their protocol.

use std::sync::Arc;

use crate::constants as c;
use crate::engine::RankRequest;
use crate::error::{MpiError, Result};

/// A message that a correct peer never sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolViolation {
    #[error("the sender is not a member of the window")]
    NotMember,
    #[error("the batch of one-sided operations exceeds a size limit")]
    BatchTooLarge,
    #[error("the segments or operands of a batch do not match its accesses")]
    InconsistentBatch,
    #[error("the origin has too many batches in flight")]
    TooManyBatches,
    #[error("the reply does not match a batch in flight")]
    UnexpectedReply,
}

/// Returns the error for a class that a target or a failure has reported.
pub fn rma_error(class: i32) -> MpiError {
    let reason = match class {
        c::MPI_ERR_RMA_RANGE => "an operation addressed memory that is not attached to the window",
        c::MPI_ERR_BUFFER => "the origin buffer of an operation is outside the program's memory",
        c::MPI_ERR_WIN => "the target has freed the window",
        c::MPIX_ERR_PROC_FAILED => "a rank of the window that the call depends on has failed",
        c::MPIX_ERR_REVOKED => "the communicator of the window was revoked",
        _ => "a one-sided operation failed",
    };
    MpiError::new(class, reason)
}

/// Waits for all requests, and returns the first error.
pub async fn wait_for_all(requests: &[Arc<RankRequest>]) -> Result<()> {
    let mut result = Ok(());
    for request in requests {
        let class = request.done().await.error;
        if class != c::MPI_SUCCESS && result.is_ok() {
            result = Err(rma_error(class));
        }
    }
    result
}
