//! What happens on a worker while a task carries guests: the call that is kept to run next, and
//! whether a guest was put where tokio runs it next. No other worker finds either of them.

use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::task::{Context, Waker};

use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

/// A guest from its start to its outcome.
pub type GuestRun = BoxFuture<'static, ()>;

thread_local! {
    /// The queue of the task that runs here.
    static QUEUE: RefCell<Option<Arc<GuestQueue>>> = const { RefCell::new(None) };
    static NEXT: RefCell<Option<GuestRun>> = const { RefCell::new(None) };
    /// Whether a guest was woken or assigned here, and not offered since.
    static WOKE: Cell<bool> = const { Cell::new(false) };
    /// Whether the guest here wants its task to sleep at once.
    static SLEEPS: Cell<bool> = const { Cell::new(false) };
}

/// The guests that wait for a worker.
pub struct GuestQueue {
    workers: Handle,
    assign: Box<dyn Fn(CarriedGuests) + Send + Sync>,
    /// A guest may be counted out just before it is counted in.
    waiting: AtomicIsize,
}

/// A guest on its way to a task, and the call that it has just started.
pub struct CarriedGuests {
    guest: GuestRun,
    chained: Option<GuestRun>,
    _counted: QueuePlace,
}

struct QueuePlace(Arc<GuestQueue>);

/// The turn of a task on this thread, until this is dropped.
pub struct WorkerTurn(());

impl GuestQueue {
    /// Nobody waits.
    pub fn new(workers: Handle, assign: Box<dyn Fn(CarriedGuests) + Send + Sync>) -> Arc<Self> {
        Arc::new(Self { workers, assign, waiting: AtomicIsize::new(0) })
    }

    /// Whether any guest waits.
    pub fn has_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// A guest begins to wait.
    pub fn count_in(&self) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        WOKE.set(true);
    }

    /// It has a worker.
    pub fn count_out(&self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }

    /// Gives a guest a task of its own.
    pub fn assign(self: &Arc<Self>, guest: GuestRun, chained: Option<GuestRun>) {
        self.count_in();
        (self.assign)(CarriedGuests { guest, chained, _counted: QueuePlace(self.clone()) });
    }

    /// Keeps a guest for the task that runs here, if it is the only one that was started or woken.
    /// Several go where other workers find them.
    pub fn keep_here(self: &Arc<Self>, guest: GuestRun) -> Result<(), GuestRun> {
        if !QUEUE.with_borrow(|here| here.as_ref().is_some_and(|here| Arc::ptr_eq(here, self))) {
            return Err(guest);
        }
        self.assign_next();
        if WOKE.get() {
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
        if WOKE.replace(false) {
            // tokio runs next what was woken last; those before can be taken by others.
            self.workers.spawn(std::future::ready(()));
        }
    }
}

impl CarriedGuests {
    /// They have a worker.
    pub fn into_parts(self) -> (GuestRun, Option<GuestRun>) {
        (self.guest, self.chained)
    }
}

impl Drop for QueuePlace {
    fn drop(&mut self) {
        self.0.count_out();
    }
}

impl WorkerTurn {
    /// It begins, with the guest that is to run next.
    pub fn begin(queue: &Arc<GuestQueue>, next: Option<GuestRun>) -> Self {
        QUEUE.set(Some(queue.clone()));
        NEXT.set(next);
        WOKE.set(false);
        SLEEPS.set(false);
        Self(())
    }

    /// Whether a guest has said [`do_not_linger`].
    pub fn sleeps_at_once(&self) -> bool {
        SLEEPS.get()
    }

    /// Whether a guest is kept to run next.
    pub fn has_next(&self) -> bool {
        NEXT.with_borrow(Option::is_some)
    }

    /// Keeps one, in the place of the one before.
    pub fn set_next(&self, guest: GuestRun) {
        here(GuestQueue::assign_next);
        NEXT.set(Some(guest));
    }

    /// Takes it, to run it. Those that were woken do not wait for that.
    pub fn take_next(&self) -> Option<GuestRun> {
        NEXT.take().inspect(|_| offer_woken())
    }
}

impl Drop for WorkerTurn {
    fn drop(&mut self) {
        if let Some(queue) = QUEUE.take() {
            queue.assign_next();
        }
    }
}

/// Runs a guest up to its first wait; returns whether it is over instead. If not, an actor of its own
/// must poll it again, with a waker that counts.
pub fn runs_to_end(guest: &mut GuestRun) -> bool {
    let poll = || guest.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
    // The hook has logged a panic, and a guest that is dropped tells its caller.
    catch_unwind(AssertUnwindSafe(poll)).unwrap_or(true)
}

fn here<T>(with: impl FnOnce(&Arc<GuestQueue>) -> T) -> Option<T> {
    QUEUE.with_borrow(|queue| queue.as_ref().map(with))
}

/// The guest here goes on: those that it has started or woken are offered to idle workers.
pub fn offer_woken() {
    here(|queue| {
        queue.assign_next();
        queue.offer();
    });
}

/// The guest here is about to wait, and knows that spinning does not pay.
pub fn do_not_linger() {
    SLEEPS.set(true);
}

/// Whether other guests may be waiting for this worker.
pub fn others_wait() -> bool {
    here(|queue| queue.has_waiting() || NEXT.with_borrow(Option::is_some)).unwrap_or(true)
}
