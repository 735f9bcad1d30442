//! What the engine grows for a thread by itself: the heap of its exceptions, which counts as memory of the call, and
//! its table.

use futures_util::future::BoxFuture;
use wasmtime::{ResourceLimiter, ResourceLimiterAsync, Result};

use crate::instance::InstanceState;

// Spelt as the macro `async_trait` declares it.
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
            self.hold().await;
            let grows = self.growth.memory_growing(current, desired, maximum);
            self.release();
            grows
        })
    }

    /// Tables stay as the module made them: what one thread added, the others would not have.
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
