//! Suspending a guest, and blocking it, which also releases its run permit.

use std::sync::Arc;
use std::task::Poll;

use super::interrupts;
use crate::{CallHost, Guest, InstanceState};

/// A wait was abandoned so that the guest can handle a signal or a thread cancellation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interrupted;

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

/// Awaits a future. If it is not ready at once, the call gives up its turn among long-running calls
/// and its compute accounting restarts. Its other threads can use the call's resources meanwhile.
///
/// Unlike [`block`], this does not itself release the run permit.
pub async fn suspend<T>(caller: &mut Guest<'_>, future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    if let Poll::Ready(result) = futures_util::poll!(future.as_mut()) {
        return result;
    }
    caller.data_mut().begin_wait();
    caller.data_mut().release_resources();
    let result = future.await;
    caller.data_mut().acquire_resources().await;
    caller.data_mut().end_wait();
    result
}

/// Awaits a future that is expected to block. Meanwhile the call's run permit is released, and its
/// other threads can use its resources.
pub async fn block<T>(caller: &mut Guest<'_>, future: impl Future<Output = T>) -> T {
    // For a guest thread, only the thread scheduler knows when the whole call is blocked.
    let is_unthreaded = caller.data().thread.is_none();
    let _guard = is_unthreaded.then(|| BlockedGuard::begin(caller.data().host.clone()));
    suspend(caller, future).await
}

/// Like [`block`], but drops the future if the guest's thread is interrupted before it is ready.
/// The future must not lose data when it is dropped.
pub async fn interruptible<T>(
    caller: &mut Guest<'_>,
    future: impl Future<Output = T>,
) -> Result<T, Interrupted> {
    let mut interrupt = interrupts::next_interrupt(caller.data());
    // Pinned here, because each function that took it by value would add a copy to a blocked call.
    let mut future = std::pin::pin!(Some(future));
    let raced = std::future::poll_fn(|context| {
        let waiting = future.as_mut().as_pin_mut().expect("polled after completion");
        let result = match (waiting.poll(context), &mut interrupt) {
            (Poll::Ready(result), _) => Ok(result),
            (Poll::Pending, None) => return Poll::Pending,
            (Poll::Pending, Some(interrupt)) => {
                std::task::ready!(interrupt.as_mut().poll(context));
                Err(Interrupted)
            }
        };
        // It may hold a lock that the thread with the call's resources is waiting for.
        future.set(None);
        Poll::Ready(result)
    });
    block(caller, raced).await
}

/// Whether a wait for something inside the instance, such as a pipe, can ever end. That takes
/// another thread or a timer.
pub fn can_block(state: &InstanceState) -> bool {
    state.thread.is_some() || state.interrupt_deadline.is_some()
}
