//! A worker's thread-local state while a task runs guests on it: the call that runs next, and
//! whether a guest was put in tokio's LIFO slot. Other workers can steal neither.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::task::{Context, Waker};

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

/// A guest's execution, from its start to the delivery of its outcome.
pub type GuestFuture = BoxFuture<'static, ()>;

thread_local! {
    /// The queue of the task that is running on this thread.
    static QUEUE: RefCell<Option<Arc<GuestQueue>>> = const { RefCell::new(None) };
    static NEXT: RefCell<Option<GuestFuture>> = const { RefCell::new(None) };
    /// Whether a guest was woken or assigned on this thread since the last `offer`.
    static HAS_WOKEN: Cell<bool> = const { Cell::new(false) };
    /// Whether the current guest asked its task not to busy-poll.
    static SKIP_BUSY_POLL: Cell<bool> = const { Cell::new(false) };
}

/// Counts the guests that are waiting for a worker, and assigns them to tasks.
pub struct GuestQueue {
    workers: Handle,
    assign: Box<dyn Fn(QueuedGuests) + Send + Sync>,
    /// Signed, because a decrement can overtake the corresponding increment.
    waiting: AtomicIsize,
}

/// A guest that is waiting for a task, and the call that it has just chained.
pub struct QueuedGuests {
    guest: GuestFuture,
    chained: Option<GuestFuture>,
    _counted: WaitingGuestGuard,
}

struct WaitingGuestGuard(Arc<GuestQueue>);

/// Marks this thread as running guests until it is dropped.
pub struct WorkerScope(());

impl GuestQueue {
    pub fn new(workers: Handle, assign: Box<dyn Fn(QueuedGuests) + Send + Sync>) -> Arc<Self> {
        Arc::new(Self { workers, assign, waiting: AtomicIsize::new(0) })
    }

    pub fn has_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    pub fn increment_waiting(&self) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        HAS_WOKEN.set(true);
    }

    pub fn decrement_waiting(&self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    /// Gives a guest its own task.
    pub fn assign(self: &Arc<Self>, guest: GuestFuture, chained: Option<GuestFuture>) {
        self.increment_waiting();
        (self.assign)(QueuedGuests { guest, chained, _counted: WaitingGuestGuard(self.clone()) });
    }

    /// Keeps a guest to run next on this thread, if it is the only one that was started or woken
    /// here. If there are several, they are queued where other workers can steal them.
    pub fn try_run_next(self: &Arc<Self>, guest: GuestFuture) -> Result<(), GuestFuture> {
        if !QUEUE.with_borrow(|current| {
            current.as_ref().is_some_and(|current| Arc::ptr_eq(current, self))
        }) {
            return Err(guest);
        }
        self.assign_next();
        if HAS_WOKEN.get() {
            return Err(guest);
        }
        NEXT.set(Some(guest));
        Ok(())
    }

    fn assign_next(self: &Arc<Self>) {
        if let Some(next) = NEXT.take() {
            self.assign(next, None);
        }
    }

    fn offer(&self) {
        if HAS_WOKEN.replace(false) {
            // The empty task displaces the guest from tokio's LIFO slot, so that other workers can
            // steal it.
            self.workers.spawn(std::future::ready(()));
        }
    }
}

impl QueuedGuests {
    /// Unpacks the guests, which then no longer count as waiting.
    pub fn into_parts(self) -> (GuestFuture, Option<GuestFuture>) {
        (self.guest, self.chained)
    }
}

impl Drop for WaitingGuestGuard {
    fn drop(&mut self) {
        self.0.decrement_waiting();
    }
}

impl WorkerScope {
    /// Starts a scope in which `next` is the guest to run next.
    pub fn begin(queue: &Arc<GuestQueue>, next: Option<GuestFuture>) -> Self {
        QUEUE.set(Some(queue.clone()));
        NEXT.set(next);
        HAS_WOKEN.set(false);
        SKIP_BUSY_POLL.set(false);
        Self(())
    }

    /// Whether a guest has called [`skip_busy_poll`].
    pub fn should_skip_busy_poll(&self) -> bool {
        SKIP_BUSY_POLL.get()
    }

    pub fn has_next(&self) -> bool {
        NEXT.with_borrow(Option::is_some)
    }

    /// Sets the guest to run next. The previous one gets its own task.
    pub fn set_next(&self, guest: GuestFuture) {
        with_current_queue(GuestQueue::assign_next);
        NEXT.set(Some(guest));
    }

    /// Takes the guest to run next, and offers woken guests to other workers so that they do not
    /// wait for it.
    pub fn take_next(&self) -> Option<GuestFuture> {
        NEXT.take().inspect(|_| offer_woken())
    }
}

impl Drop for WorkerScope {
    fn drop(&mut self) {
        if let Some(queue) = QUEUE.take() {
            queue.assign_next();
        }
    }
}

/// Polls a guest once and returns whether it completed. If it did not, its own task must poll it
/// again, because this poll uses a no-op waker.
pub fn poll_once(guest: &mut GuestFuture) -> bool {
    let poll = || guest.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
    // The panic hook has logged any panic, and dropping the guest notifies its caller.
    catch_unwind(AssertUnwindSafe(poll)).unwrap_or(true)
}

fn with_current_queue<T>(with: impl FnOnce(&Arc<GuestQueue>) -> T) -> Option<T> {
    QUEUE.with_borrow(|queue| queue.as_ref().map(with))
}

/// Offers the guests that were started or woken on this thread to idle workers, because the current
/// guest keeps running.
pub fn offer_woken() {
    with_current_queue(|queue| {
        queue.assign_next();
        queue.offer();
    });
}

/// Declares that the current guest is about to block for too long for busy-polling to help.
pub fn skip_busy_poll() {
    SKIP_BUSY_POLL.set(true);
}

/// Whether other guests may be waiting for this worker.
pub fn has_waiting_guests() -> bool {
    with_current_queue(|queue| queue.has_waiting() || NEXT.with_borrow(Option::is_some))
        .unwrap_or(true)
}
