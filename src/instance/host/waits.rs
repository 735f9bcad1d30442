//! Suspending a guest, and blocking it, which also releases its run permit.
//!
//! A call keeps its core during every wait that it does not report, so a host call must wait
//! through [`block`] or one of its variants.

use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

use super::interrupts;
use crate::inspection::thread::{WaitingGuest, observe_wait};
use crate::{CallControl, CallHost, Guest, InstanceState, WaitKind};

/// A wait was abandoned so that the guest can handle a signal or a thread cancellation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interrupted;

/// Marks a call as blocked until it is dropped, which also happens if the call is cancelled.
pub struct BlockedGuard(Arc<dyn CallHost>);

impl BlockedGuard {
    pub fn begin(host: Arc<dyn CallHost>, kind: WaitKind) -> Self {
        host.on_blocked_for(kind);
        Self(host)
    }
}

impl Drop for BlockedGuard {
    fn drop(&mut self) {
        self.0.on_resumed();
    }
}

/// Gives a kind to the waits of a thread until it is dropped. Without one, they are
/// [`WaitKind::Other`].
pub struct WaitScope(Arc<CallControl>, WaitKind);

impl WaitScope {
    pub fn begin(state: &InstanceState, kind: WaitKind) -> Self {
        state.control.activity.begin_wait(kind);
        Self(state.control.clone(), kind)
    }
}

impl Drop for WaitScope {
    fn drop(&mut self) {
        self.0.activity.end_wait(self.1);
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
    await_pending(caller, future).await
}

async fn await_pending<T>(
    guest: &mut impl WaitingGuest,
    future: Pin<&mut impl Future<Output = T>>,
) -> T {
    let state = guest.state();
    state.begin_wait();
    state.release_resources();
    // The kind of a call's wait may be that of another thread.
    let kind =
        if state.thread.is_none() { state.control.activity.wait_kind() } else { WaitKind::Other };
    let result = observe_wait(guest, kind, future).await;
    let state = guest.state();
    state.acquire_resources().await;
    state.end_wait();
    result
}

/// Awaits a future that is expected to block. Meanwhile the call's run permit is released, and its
/// other threads can use its resources.
pub async fn block<T>(caller: &mut Guest<'_>, future: impl Future<Output = T>) -> T {
    let _guard = report_blocked(caller.data());
    suspend(caller, future).await
}

/// For a guest thread, only the thread scheduler knows when the whole call is blocked.
fn report_blocked(state: &InstanceState) -> Option<BlockedGuard> {
    let begin = || BlockedGuard::begin(state.host.clone(), state.control.activity.wait_kind());
    state.thread.is_none().then(begin)
}

/// Like [`block`] for a wait of this kind, but reports nothing if the future is ready at once.
pub fn block_for<T>(
    caller: &mut Guest<'_>,
    kind: WaitKind,
    future: impl Future<Output = T>,
) -> impl Future<Output = T> {
    block_state(caller, move |_| kind, future)
}

/// Like [`block_for`], but `kind` is called only if the future has to wait. It also accepts an
/// [`InstanceState`], but a stack that is requested meanwhile then has no frames.
pub async fn block_state<T>(
    guest: &mut impl WaitingGuest,
    kind: impl FnOnce(&CallControl) -> WaitKind,
    future: impl Future<Output = T>,
) -> T {
    let mut future = std::pin::pin!(future);
    if let Poll::Ready(result) = futures_util::poll!(future.as_mut()) {
        return result;
    }
    let state = guest.state();
    let _scope = WaitScope::begin(state, kind(&state.control));
    let _guard = report_blocked(state);
    await_pending(guest, future).await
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
    let result = block(caller, raced).await;
    interrupts::deliver_interruption(caller);
    result
}
