//! Waits of guests: what the rest of the node hears of them.

use std::future::Future;
use std::sync::Arc;

use wasmtime::Caller;

use super::calls;
use crate::instance::{CallHost, InstanceState};

/// A wait that the calls component knows of; it hears of its end also when the call is cancelled.
pub struct AwayGuard(Arc<dyn CallHost>);

impl AwayGuard {
    /// It begins.
    pub fn begin(host: Arc<dyn CallHost>) -> Self {
        host.waiting();
        Self(host)
    }

    /// For a wait of this instance. That of a thread is none of its call, whose scheduler knows when all wait.
    pub fn of(state: &InstanceState) -> Option<Self> {
        state.thread.is_none().then(|| Self::begin(state.host.clone()))
    }
}

impl Drop for AwayGuard {
    fn drop(&mut self) {
        self.0.resumed();
    }
}

/// Waits for something that is not there yet; the call's slot is free meanwhile, and other threads have its
/// resources.
pub async fn away<T>(caller: &mut Caller<'_, InstanceState>, wait: impl Future<Output = T>) -> T {
    let _away = AwayGuard::of(caller.data());
    calls::waiting(caller, wait).await
}
