//! Limits what the engine grows on a thread's behalf: its exception heap, which counts towards the
//! call's memory, and its table.

use futures_util::future::BoxFuture;
use wasmtime::{ResourceLimiter, ResourceLimiterAsync, Result};

use crate::InstanceState;

// The signatures are those that the `async_trait` macro generates.
impl ResourceLimiterAsync for InstanceState {
    fn memory_growing<'state, 'future>(
        &'state mut self,
        current: usize,
        desired: usize,
        maximum: Option<usize>,
    ) -> BoxFuture<'future, Result<bool>>
    where
        'state: 'future,
    {
        Box::pin(async move {
            self.acquire_resources().await;
            let grows = self.memory_account.memory_growing(current, desired, maximum);
            self.release_resources();
            grows
        })
    }

    /// Tables cannot grow after instantiation, because other threads would not see the new
    /// elements.
    fn table_growing<'state, 'future>(
        &'state mut self,
        _current: usize,
        _desired: usize,
        _maximum: Option<usize>,
    ) -> BoxFuture<'future, Result<bool>>
    where
        'state: 'future,
    {
        Box::pin(std::future::ready(Ok(self.libraries.program.is_none())))
    }
}
