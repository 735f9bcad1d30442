//! Blocking a guest, which releases its run permit.

use std::future::Future;
use std::sync::Arc;

use wasmtime::Caller;

use super::calls;
use crate::instance::{CallHost, InstanceState};

/// Marks a call as blocked until it is dropped, which also happens if the call is cancelled.
pub struct AwayGuard(Arc<dyn CallHost>);

impl AwayGuard {
    pub fn begin(host: Arc<dyn CallHost>) -> Self {
        host.waiting();
        Self(host)
    }

    /// Returns `None` for a guest thread: only the thread scheduler knows when all of a call's
    /// threads are blocked.
    pub fn of(state: &InstanceState) -> Option<Self> {
        state.thread.is_none().then(|| Self::begin(state.host.clone()))
    }
}

impl Drop for AwayGuard {
    fn drop(&mut self) {
        self.0.resumed();
    }
}

/// Awaits a future that is expected to block. Meanwhile the call's run permit is released, and its
/// other threads can use its resources.
pub async fn away<T>(caller: &mut Caller<'_, InstanceState>, wait: impl Future<Output = T>) -> T {
    let _away = AwayGuard::of(caller.data());
    calls::waiting(caller, wait).await
}
