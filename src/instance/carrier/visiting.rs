//! A short call on the thread of the request that makes it, where no thread need be woken for it.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::turn::{GuestQueue, GuestRun, runs_to_end};

thread_local! {
    /// Whether this thread would run a guest that is started now.
    static INVITES: Cell<bool> = const { Cell::new(false) };
    /// How many guests have run to their end here.
    static ENDED: Cell<u64> = const { Cell::new(0) };
    static VISITOR: RefCell<Option<GuestVisit>> = const { RefCell::new(None) };
}

/// A guest that is to run here. Unless it ends, it gets a task of its own when this is dropped.
struct GuestVisit {
    guest: Option<GuestRun>,
    queue: Arc<GuestQueue>,
}

impl Drop for GuestVisit {
    fn drop(&mut self) {
        if let Some(guest) = self.guest.take() {
            self.queue.assign(guest, None);
        }
    }
}

/// Ends the invitation, also after a panic.
struct GuestInvitation;

impl Drop for GuestInvitation {
    fn drop(&mut self) {
        INVITES.set(false);
        drop(VISITOR.take());
    }
}

/// Keeps a guest for this thread, if that invites one and the guest `is_short`.
pub(super) fn keep(
    queue: &Arc<GuestQueue>,
    guest: GuestRun,
    is_short: impl FnOnce() -> bool,
) -> Result<(), GuestRun> {
    if !(INVITES.replace(false) && is_short()) {
        return Err(guest);
    }
    VISITOR.set(Some(GuestVisit { guest: Some(guest), queue: queue.clone() }));
    Ok(())
}

/// Awaits a request. If it starts a short call before its first wait, this thread runs that call until it ends, waits,
/// or has used its slice of a millisecond. So this is not for a thread that others rely on, as Raft does on the control
/// runtime's.
pub async fn run_short_call_here<F: Future>(mut request: Pin<&mut F>) -> F::Output {
    let mut is_first = true;
    poll_fn(|cx| match std::mem::take(&mut is_first).then(|| begin(request.as_mut())) {
        Some(Poll::Ready(output)) => Poll::Ready(output),
        _ => request.as_mut().poll(cx),
    })
    .await
}

/// How many calls this thread has run so, to their end.
pub fn short_calls_here() -> u64 {
    ENDED.get()
}

/// With a waker that does nothing: a task that wakes itself has tokio wake another thread.
fn begin<F: Future>(request: Pin<&mut F>) -> Poll<F::Output> {
    let _invitation = GuestInvitation;
    INVITES.set(true);
    let begun = request.poll(&mut Context::from_waker(Waker::noop()));
    INVITES.set(false);
    if let Some(mut visit) = VISITOR.take() {
        ENDED.set(ENDED.get() + u64::from(visit.guest.take_if(runs_to_end).is_some()));
    }
    begun
}
