//! Blocking a guest, which releases its run permit.

use std::sync::Arc;

use super::calls;
use crate::instance::{CallHost, Guest};

/// Marks a call as blocked until it is dropped, which also happens if the call is cancelled.
pub struct BlockedGuard(Arc<dyn CallHost>);

impl BlockedGuard {
    pub fn begin(host: Arc<dyn CallHost>) -> Self {
        host.on_blocked();
        Self(host)
    }
}

impl Drop for BlockedGuard {
    fn drop(&mut self) {
        self.0.on_resumed();
    }
}

/// Awaits a future that is expected to block. Meanwhile the call's run permit is released, and its
/// other threads can use its resources.
pub async fn block<T>(caller: &mut Guest<'_>, future: impl Future<Output = T>) -> T {
    // For a guest thread, only the thread scheduler knows when the whole call is blocked.
    let is_unthreaded = caller.data().thread.is_none();
    let _guard = is_unthreaded.then(|| BlockedGuard::begin(caller.data().host.clone()));
    calls::suspend(caller, future).await
}
