//! Requests: the completion of a send, a receive or a collective. A request completes exactly once,
//! with a status.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use super::Envelope;
use crate::mpi::constants as c;
use crate::mpi::turns;

/// The outcome of a request, as in `MPI_Status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestStatus {
    /// The sender's rank in the communicator.
    pub source: i32,
    pub tag: i32,
    /// The error class, or `MPI_SUCCESS`.
    pub error: i32,
    /// The number of bytes received.
    pub bytes: u64,
    pub cancelled: bool,
}

impl RequestStatus {
    /// The status of a send, or of any other request that receives no message.
    pub const EMPTY: Self = Self {
        source: c::MPI_ANY_SOURCE,
        tag: c::MPI_ANY_TAG,
        error: c::MPI_SUCCESS,
        bytes: 0,
        cancelled: false,
    };

    /// The status of a receive that has matched a message.
    pub(super) fn received(envelope: &Envelope, bytes: u64, error: i32) -> Self {
        let source = i32::try_from(envelope.source).unwrap_or(c::MPI_ANY_SOURCE);
        Self { source, tag: envelope.tag, error, bytes, cancelled: false }
    }

    /// The status of a receive from `MPI_ANY_SOURCE` that an unacknowledged failure has
    /// interrupted.
    pub fn in_doubt() -> Self {
        Self::failed(c::MPIX_ERR_PROC_FAILED_PENDING)
    }

    pub fn failed(class: i32) -> Self {
        Self { error: class, ..Self::EMPTY }
    }
}

/// Where a pending request is queued, so that it can be cancelled.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitingPlace {
    /// It is not queued, or no longer.
    #[default]
    Nowhere,
    /// In this slot of its own rank's posted receives.
    Posted(u32),
    /// In the unexpected messages of a local rank: that rank, and the slot.
    Kept(u32, u32),
    /// Among the pending remote sends, with this id.
    Away(u64),
}

/// A pending or completed send, receive or collective.
#[derive(Debug, Default)]
pub struct RankRequest {
    done: AtomicBool,
    /// Set on a receive from `MPI_ANY_SOURCE` while its communicator has an unacknowledged failure.
    doubt: AtomicBool,
    /// Set on a receive whose source has finalized, and which can therefore only be cancelled.
    vain: AtomicBool,
    state: Mutex<RequestState>,
}

#[derive(Debug, Default)]
struct RequestState {
    status: Option<RequestStatus>,
    bytes: Option<Bytes>,
    place: WaitingPlace,
    /// There is nearly always one waiter, which then needs no allocation.
    waker: Option<Waker>,
    more: Vec<Waker>,
}

/// The limit on additional wakers. Beyond it, the oldest is woken and must register again.
const MOST_WAITING: usize = 64;

impl RankRequest {
    pub fn pending() -> Arc<Self> {
        Arc::default()
    }

    pub fn completed(status: RequestStatus) -> Arc<Self> {
        let state = Mutex::new(RequestState { status: Some(status), ..RequestState::default() });
        Arc::new(Self { done: AtomicBool::new(true), state, ..Self::default() })
    }

    /// Completes the request and wakes its waiters. Only the first call has an effect.
    pub fn complete(&self, status: RequestStatus, bytes: Option<Bytes>) {
        let mut state = self.state.lock();
        if state.status.is_some() {
            return;
        }
        state.status = Some(status);
        state.bytes = bytes;
        state.place = WaitingPlace::Nowhere;
        let (waker, more) = (state.waker.take(), std::mem::take(&mut state.more));
        self.done.store(true, Ordering::Release);
        drop(state);
        waker.into_iter().chain(more).for_each(turns::wake);
    }

    pub fn fail(&self, class: i32) {
        self.complete(RequestStatus::failed(class), None);
    }

    /// Makes waits and tests report `MPIX_ERR_PROC_FAILED_PENDING`. The request stays pending.
    pub(super) fn doubts(&self) {
        self.stirs(&self.doubt);
    }

    /// Records that the source has finalized. The request can still be tested and cancelled, but a
    /// wait for it alone fails.
    pub(super) fn in_vain(&self) {
        self.stirs(&self.vain);
    }

    /// Fails a receive whose source has finalized.
    pub fn fail_if_in_vain(&self) {
        if self.vain.load(Ordering::Acquire) {
            self.fail(c::MPIX_ERR_PROC_FAILED);
        }
    }

    /// Sets a flag and wakes the waiters, unless the request is complete.
    fn stirs(&self, what: &AtomicBool) {
        let mut state = self.state.lock();
        if state.status.is_some() {
            return;
        }
        what.store(true, Ordering::Release);
        let (waker, more) = (state.waker.take(), std::mem::take(&mut state.more));
        drop(state);
        waker.into_iter().chain(more).for_each(turns::wake);
    }

    /// Called when the rank has acknowledged the failures.
    pub(super) fn trusts(&self) {
        self.doubt.store(false, Ordering::Release);
    }

    /// Whether the request is interrupted by an unacknowledged failure.
    pub fn is_in_doubt(&self) -> bool {
        self.doubt.load(Ordering::Acquire) && !self.is_done()
    }

    /// Like [`Self::poll`], but also returns a status if the request has a pending failure.
    pub fn poll_settled(&self, waker: &Waker) -> Option<RequestStatus> {
        let doubt = self.doubt.load(Ordering::Acquire);
        if waker.will_wake(Waker::noop()) {
            return self.status().or(doubt.then(RequestStatus::in_doubt));
        }
        let mut state = self.state.lock();
        let doubt = doubt || self.doubt.load(Ordering::Acquire);
        let status = state.status.or(doubt.then(RequestStatus::in_doubt));
        if status.is_none() {
            state.register(waker);
        }
        status
    }

    pub(super) fn waits(&self, place: WaitingPlace) {
        self.state.lock().place = place;
    }

    pub(super) fn place(&self) -> WaitingPlace {
        self.state.lock().place
    }

    pub fn is_done(&self) -> bool {
        self.done.load(Ordering::Acquire)
    }

    /// Returns the status, if the request is complete.
    pub fn status(&self) -> Option<RequestStatus> {
        // Check the flag first, so that polling does not contend with the completing thread.
        if self.is_done() { self.state.lock().status } else { None }
    }

    /// Takes the payload of a receive into host memory.
    pub fn take_bytes(&self) -> Option<Bytes> {
        self.state.lock().bytes.take()
    }

    /// Returns the status if the request is complete, and otherwise registers `waker`. A no-op
    /// waker means that the caller is busy-polling, and skips the registration.
    pub fn poll(&self, waker: &Waker) -> Option<RequestStatus> {
        if waker.will_wake(Waker::noop()) {
            return self.status();
        }
        let mut state = self.state.lock();
        if state.status.is_none() {
            state.register(waker);
        }
        state.status
    }

    /// Waits until the request is complete.
    pub async fn done(&self) -> RequestStatus {
        std::future::poll_fn(|cx| match self.poll(cx.waker()) {
            Some(status) => Poll::Ready(status),
            None => Poll::Pending,
        })
        .await
    }
}

impl RequestState {
    fn register(&mut self, waker: &Waker) {
        match &self.waker {
            None => self.waker = Some(waker.clone()),
            Some(known) if known.will_wake(waker) => {}
            Some(_) if self.more.iter().any(|known| known.will_wake(waker)) => {}
            Some(_) => {
                if self.more.len() >= MOST_WAITING {
                    turns::wake(self.more.remove(0));
                }
                self.more.push(waker.clone());
            }
        }
    }
}
