//! Requests: the completion of a send, a receive or a collective. A request completes exactly once,
//! with a status.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use super::{Envelope, MatchPattern};
use crate::constants as c;
use crate::handoff;
use crate::image::persist;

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
    pub fn failure_pending() -> Self {
        Self::failed(c::MPIX_ERR_PROC_FAILED_PENDING)
    }

    pub fn failed(class: i32) -> Self {
        Self { error: class, ..Self::EMPTY }
    }
}

/// Where a pending request is queued, so that it can be cancelled.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum QueueLocation {
    /// It is not queued, or no longer.
    #[default]
    Unqueued,
    /// In this slot of its own rank's posted receives.
    Posted(u32),
    /// In the unexpected messages of a local rank: that rank, and the slot.
    Unexpected(u32, u32),
    /// Among the pending remote sends, with this id.
    Remote(u64),
}

/// A pending or completed send, receive or collective.
#[derive(Debug, Default)]
pub struct RankRequest {
    done: AtomicBool,
    /// Set on a receive from `MPI_ANY_SOURCE` while its communicator has an unacknowledged failure.
    has_pending_failure: AtomicBool,
    /// Set on a receive whose source has finalized, and which can therefore only be cancelled.
    is_source_finalized: AtomicBool,
    state: Mutex<RequestState>,
    /// Set for a send or a receive.
    pub peer: Option<RequestPeer>,
}

/// The other side of a send or a receive, which the stack of a blocked rank shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestPeer {
    pub is_send: bool,
    /// Its rank in the world. `None` matches any, as for the tag.
    pub rank: Option<u32>,
    pub tag: Option<i32>,
}

#[derive(Debug, Default)]
struct RequestState {
    status: Option<RequestStatus>,
    bytes: Option<Bytes>,
    location: QueueLocation,
    /// Set by [`RankRequest::cancel_if_receiver_exits`].
    is_cancelling: bool,
    /// There is nearly always one waiter, which then needs no allocation.
    waker: Option<Waker>,
    extra_wakers: Vec<Waker>,
}

/// The limit on additional wakers. Beyond it, the oldest is woken and must register again.
const MAX_EXTRA_WAKERS: usize = 64;

impl RankRequest {
    pub fn pending() -> Arc<Self> {
        Arc::default()
    }

    pub fn pending_send(to: u32, tag: i32) -> Arc<Self> {
        let peer = RequestPeer { is_send: true, rank: Some(to), tag: Some(tag) };
        Arc::new(Self { peer: Some(peer), ..Self::default() })
    }

    pub fn pending_receive(pattern: &MatchPattern) -> Arc<Self> {
        let peer = RequestPeer { is_send: false, rank: pattern.world_source, tag: pattern.tag };
        Arc::new(Self { peer: Some(peer), ..Self::default() })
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
        state.apply_cancellation();
        state.bytes = bytes;
        state.location = QueueLocation::Unqueued;
        let (waker, extra_wakers) = (state.waker.take(), std::mem::take(&mut state.extra_wakers));
        self.done.store(true, Ordering::Release);
        drop(state);
        waker.into_iter().chain(extra_wakers).for_each(handoff::wake);
    }

    pub fn fail(&self, class: i32) {
        self.complete(RequestStatus::failed(class), None);
    }

    /// Makes a send count as cancelled if its receiver exits, or has exited, without receiving it.
    pub fn cancel_if_receiver_exits(&self) {
        let mut state = self.state.lock();
        state.is_cancelling = true;
        state.apply_cancellation();
    }

    /// Makes waits and tests report `MPIX_ERR_PROC_FAILED_PENDING`. The request stays pending.
    pub(super) fn mark_pending_failure(&self) {
        self.set_flag_and_wake(&self.has_pending_failure);
    }

    /// Records that the source has finalized. The request can still be tested and cancelled, but a
    /// wait that nothing else can end fails it.
    pub(super) fn mark_source_finalized(&self) {
        self.set_flag_and_wake(&self.is_source_finalized);
    }

    pub fn is_source_finalized(&self) -> bool {
        self.is_source_finalized.load(Ordering::Acquire)
    }

    /// Fails a receive whose source has finalized.
    pub fn fail_if_source_finalized(&self) {
        if self.is_source_finalized() {
            self.fail(c::MPIX_ERR_PROC_FAILED);
        }
    }

    /// Sets a flag and wakes the waiters, unless the request is complete.
    fn set_flag_and_wake(&self, flag: &AtomicBool) {
        let mut state = self.state.lock();
        if state.status.is_some() {
            return;
        }
        flag.store(true, Ordering::Release);
        let (waker, extra_wakers) = (state.waker.take(), std::mem::take(&mut state.extra_wakers));
        drop(state);
        waker.into_iter().chain(extra_wakers).for_each(handoff::wake);
    }

    /// Called when the rank has acknowledged the failures.
    pub(super) fn clear_pending_failure(&self) {
        self.has_pending_failure.store(false, Ordering::Release);
    }

    /// Whether the request is interrupted by an unacknowledged failure.
    pub fn has_pending_failure(&self) -> bool {
        self.has_pending_failure.load(Ordering::Acquire) && !self.is_done()
    }

    /// Like [`Self::poll`], but also returns a status if the request has a pending failure.
    pub fn poll_interruptible(&self, waker: &Waker) -> Option<RequestStatus> {
        let failure_pending = self.has_pending_failure.load(Ordering::Acquire);
        if waker.will_wake(Waker::noop()) {
            return self.status().or(failure_pending.then(RequestStatus::failure_pending));
        }
        let mut state = self.state.lock();
        let failure_pending = failure_pending || self.has_pending_failure.load(Ordering::Acquire);
        let status = state.status.or(failure_pending.then(RequestStatus::failure_pending));
        if status.is_none() {
            state.register(waker);
        }
        status
    }

    pub(super) fn set_location(&self, location: QueueLocation) {
        self.state.lock().location = location;
    }

    pub(super) fn location(&self) -> QueueLocation {
        self.state.lock().location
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
        std::future::poll_fn(|cx| self.poll(cx.waker()).map_or(Poll::Pending, Poll::Ready)).await
    }
}

impl RequestState {
    fn apply_cancellation(&mut self) {
        if self.is_cancelling && self.status.is_some_and(|it| it.error == c::MPIX_ERR_PROC_FAILED) {
            self.status = Some(RequestStatus { cancelled: true, ..RequestStatus::EMPTY });
        }
    }

    fn register(&mut self, waker: &Waker) {
        match &self.waker {
            None => self.waker = Some(waker.clone()),
            Some(known) if known.will_wake(waker) => {}
            Some(_) if self.extra_wakers.iter().any(|known| known.will_wake(waker)) => {}
            Some(_) => {
                if self.extra_wakers.len() >= MAX_EXTRA_WAKERS {
                    handoff::wake(self.extra_wakers.remove(0));
                }
                self.extra_wakers.push(waker.clone());
            }
        }
    }
}

persist! { struct RequestStatus { source, tag, error, bytes, cancelled } }
persist! {
    struct RequestState { status, bytes, is_cancelling }
    rebuilt { location, waker, extra_wakers }
}
persist! {
    struct RankRequest { done, state }
    rebuilt { has_pending_failure, is_source_finalized, peer }
    if |it| it.is_done() == it.state.lock().status.is_some()
}
