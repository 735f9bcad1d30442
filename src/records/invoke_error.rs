//! The error of a request that creates a root call.

use faasm_types::errno::{CallError, Errno};
use faasm_types::id::CallId;

use super::call_store::CallStoreError;

/// Why a client got no acknowledgement or no outcome for its call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct InvokeError {
    pub error: CallError,
    /// The call, if it may exist and a repeated request would create another one. Clients repeat
    /// only a request whose error names no call.
    pub call: Option<CallId>,
}

impl InvokeError {
    /// The error of a failed write of a new call's row.
    pub(super) fn not_stored(error: CallStoreError, call: CallId, is_unkeyed: bool) -> Self {
        let CallStoreError::Unavailable(reason) = error else {
            return CallError::from(error).into();
        };
        let detail = format!(
            "failed to confirm that call {call} is stored: {reason}; it may still run, even if it \
             is not found at first"
        );
        Self { error: CallError::new(Errno::Unavailable, detail), call: is_unkeyed.then_some(call) }
    }
}

impl From<CallError> for InvokeError {
    fn from(error: CallError) -> Self {
        Self { error, call: None }
    }
}
