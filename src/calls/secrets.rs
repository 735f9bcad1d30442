//! Gives a call the values of its function's secrets, just before it runs. Only the instance gets
//! them: the call's spec, which other nodes receive, keeps the ciphertexts.

use std::sync::Arc;

use faasm_instance::CallDescription;
use faasm_types::errno::CallError;
use faasm_wire::function::FunctionEntry;

use super::ports::ConsensusView;

/// Returns the description with which the instance runs, or `None` if this node lacks something.
pub(super) fn try_resolve(
    consensus: &dyn ConsensusView,
    call: &Arc<CallDescription>,
) -> Option<Arc<CallDescription>> {
    if !call.entry.settings.needs_decryption() {
        return Some(call.clone());
    }
    Some(with_entry(call, consensus.resolve_secrets(&call.key, &call.entry)?))
}

/// Like [`try_resolve`], but obtains what is lacking from other nodes.
pub(super) async fn fetch_and_resolve(
    consensus: &dyn ConsensusView,
    call: &CallDescription,
) -> Result<Arc<CallDescription>, CallError> {
    Ok(with_entry(call, consensus.fetch_and_resolve_secrets(&call.key, &call.entry).await?))
}

fn with_entry(call: &CallDescription, entry: Arc<FunctionEntry>) -> Arc<CallDescription> {
    Arc::new(CallDescription { entry, ..call.clone() })
}
