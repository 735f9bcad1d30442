//! What is under way: a send, a receive, or a collective; complete once, with a status.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

use super::Envelope;
use crate::mpi::constants as c;
use crate::mpi::turns;

/// What came of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestStatus {
    /// From whom, by the rank in the communicator.
    pub source: i32,
    /// With which tag.
    pub tag: i32,
    /// The error's class, or `MPI_SUCCESS`.
    pub error: i32,
    /// How many bytes came.
    pub bytes: u64,
    /// Whether it was cancelled.
    pub cancelled: bool,
}

impl RequestStatus {
    /// Of a send, or of what has no status of its own.
    pub const EMPTY: Self = Self {
        source: c::MPI_ANY_SOURCE,
        tag: c::MPI_ANY_TAG,
        error: c::MPI_SUCCESS,
        bytes: 0,
        cancelled: false,
    };

    /// Of a receive that took a message.
    pub(super) fn received(envelope: &Envelope, bytes: u64, error: i32) -> Self {
        let source = i32::try_from(envelope.source).unwrap_or(c::MPI_ANY_SOURCE);
        Self { source, tag: envelope.tag, error, bytes, cancelled: false }
    }

    /// Of a receive that may wait for a process that has failed.
    pub fn in_doubt() -> Self {
        Self::failed(c::MPIX_ERR_PROC_FAILED_PENDING)
    }

    /// Of something that failed.
    pub fn failed(class: i32) -> Self {
        Self { error: class, ..Self::EMPTY }
    }
}

/// Where it waits for its counterpart.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitingPlace {
    /// Nowhere, or not any more.
    #[default]
    Nowhere,
    /// Among the posted receives of its rank, in this slot.
    Posted(u32),
    /// Among the messages for a rank of this node, in this slot.
    Kept(u32, u32),
    /// It goes to another node, under this number.
    Away(u64),
}

/// A send, a receive or a collective, until it is complete and after.
#[derive(Debug, Default)]
pub struct RankRequest {
    done: AtomicBool,
    /// Whether it may wait for a process that has failed, and its rank does not know that yet.
    doubt: AtomicBool,
    /// Whether it waits for a rank that has ended, and can only be cancelled.
    vain: AtomicBool,
    state: Mutex<RequestState>,
}

#[derive(Debug, Default)]
struct RequestState {
    status: Option<RequestStatus>,
    bytes: Option<Bytes>,
    place: WaitingPlace,
    /// Who waits; nearly always one.
    waker: Option<Waker>,
    more: Vec<Waker>,
}

/// Most that wait for one request at once: the last ones take the place of the first.
const MOST_WAITING: usize = 64;

impl RankRequest {
    /// One that is under way.
    pub fn pending() -> Arc<Self> {
        Arc::default()
    }

    /// One that is complete.
    pub fn completed(status: RequestStatus) -> Arc<Self> {
        let state = Mutex::new(RequestState { status: Some(status), ..RequestState::default() });
        Arc::new(Self { done: AtomicBool::new(true), state, ..Self::default() })
    }

    /// Completes it, the first time only. Wakes who waits.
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

    /// Completes it with an error.
    pub fn fail(&self, class: i32) {
        self.complete(RequestStatus::failed(class), None);
    }

    /// It may wait for a process that has failed: whoever waits is told that, and it goes on.
    pub(super) fn doubts(&self) {
        self.stirs(&self.doubt);
    }

    /// It waits for a rank that has ended in order: it can be tested and cancelled, but who waits for it
    /// alone is told.
    pub(super) fn in_vain(&self) {
        self.stirs(&self.vain);
    }

    /// Fails if it waits in vain.
    pub fn fail_if_in_vain(&self) {
        if self.vain.load(Ordering::Acquire) {
            self.fail(c::MPIX_ERR_PROC_FAILED);
        }
    }

    /// Notes this, unless it is complete, and wakes who waits.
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

    /// Its rank knows of those failures now.
    pub(super) fn trusts(&self) {
        self.doubt.store(false, Ordering::Release);
    }

    /// Whether it may wait for a process that has failed.
    pub fn is_in_doubt(&self) -> bool {
        self.doubt.load(Ordering::Acquire) && !self.is_done()
    }

    /// What a wait or a test is to say: what came of it, or that it is in doubt. Else has `waker`
    /// woken when there is something to say.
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

    /// Notes where it waits.
    pub(super) fn waits(&self, place: WaitingPlace) {
        self.state.lock().place = place;
    }

    /// Where it waits.
    pub(super) fn place(&self) -> WaitingPlace {
        self.state.lock().place
    }

    /// Whether it is complete.
    pub fn is_done(&self) -> bool {
        self.done.load(Ordering::Acquire)
    }

    /// What came of it, once it is complete.
    pub fn status(&self) -> Option<RequestStatus> {
        // The lock is left to who completes it.
        if self.is_done() { self.state.lock().status } else { None }
    }

    /// The bytes of a receive into the host's memory.
    pub fn take_bytes(&self) -> Option<Bytes> {
        self.state.lock().bytes.take()
    }

    /// Looks whether it is complete, and else has `waker` woken when it is.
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

    /// Waits until it is complete.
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
