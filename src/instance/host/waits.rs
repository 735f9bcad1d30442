//! Blocking a guest, which releases its run permit.

use std::future::Future;
use std::sync::Arc;

use wasmtime::Caller;

use super::calls;
use crate::instance::{CallHost, InstanceState};

/// Marks a call as blocked until it is dropped, which also happens if the call is cancelled.
pub struct BlockedGuard(Arc<dyn CallHost>);

impl BlockedGuard {
    pub fn begin(host: Arc<dyn CallHost>) -> Self {
        host.on_blocked();
        Self(host)
    }

    /// Returns `None` for a guest thread: only the thread scheduler knows when all of a call's
    /// threads are blocked.
    pub fn for_instance(state: &InstanceState) -> Option<Self> {
        state.thread.is_none().then(|| Self::begin(state.host.clone()))
    }
}

impl Drop for BlockedGuard {
    fn drop(&mut self) {
        self.0.on_resumed();
    }
}

/// Awaits a future that is expected to block. Meanwhile the call's run permit is released, and its
/// other threads can use its resources.
pub async fn block<T>(
    caller: &mut Caller<'_, InstanceState>,
    future: impl Future<Output = T>,
) -> T {
    let _guard = BlockedGuard::for_instance(caller.data());
    calls::suspend(caller, future).await
}
