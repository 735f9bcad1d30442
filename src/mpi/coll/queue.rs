//! Requests from collectives to call a user-defined operation. Only the program's own rank may run
//! its code, so the rank serves them in its next wait or test.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::combine::BoundUserOp;
use crate::constants as c;
use crate::image::persist;

/// The reduced elements, or an error class.
type UserOpResult = std::result::Result<Vec<u8>, i32>;

/// A request to compute `input op inout`.
#[derive(Debug)]
pub struct UserOpRequest {
    pub user: Arc<BoundUserOp>,
    pub input: Bytes,
    pub inout: Vec<u8>,
    reply: oneshot::Sender<UserOpResult>,
}

impl UserOpRequest {
    /// Creates a request and the channel on which its result arrives.
    pub fn new(
        user: Arc<BoundUserOp>,
        input: Bytes,
        inout: Vec<u8>,
    ) -> (Self, oneshot::Receiver<UserOpResult>) {
        let (reply, receiver) = oneshot::channel();
        (Self { user, input, inout, reply }, receiver)
    }

    pub fn complete(self, result: UserOpResult) {
        drop(self.reply.send(result));
    }
}

/// The requests that are waiting for a rank. Each collective has at most one, so the limit on MPI
/// requests bounds the queue.
#[derive(Debug, Default)]
pub struct UserOpQueue {
    used: AtomicBool,
    state: Mutex<UserOpState>,
}

#[derive(Debug, Default)]
struct UserOpState {
    requests: VecDeque<UserOpRequest>,
    waker: Option<Waker>,
    closed: bool,
}

impl UserOpQueue {
    /// Whether the rank has ever created a user-defined operation. If not, the
    /// queue need not be checked.
    pub fn is_used(&self) -> bool {
        self.used.load(Ordering::Acquire)
    }

    /// Announces that requests will follow.
    pub fn mark_used(&self) {
        self.used.store(true, Ordering::Release);
    }

    /// Enqueues a request, or fails it at once if the queue is closed.
    pub fn push(&self, request: UserOpRequest) {
        let mut state = self.state.lock();
        if state.closed {
            drop(state);
            return request.complete(Err(c::MPI_ERR_OTHER));
        }
        state.requests.push_back(request);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub fn pop(&self) -> Option<UserOpRequest> {
        self.state.lock().requests.pop_front()
    }

    /// Dequeues a request, or registers the task to be woken when there is one.
    pub fn poll(&self, context: &Context<'_>) -> Poll<UserOpRequest> {
        let mut state = self.state.lock();
        let request = state.requests.pop_front();
        if request.is_none() {
            state.waker = Some(context.waker().clone());
        }
        request.map_or(Poll::Pending, Poll::Ready)
    }

    /// Fails all queued and future requests, because the rank can no longer run guest code.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let requests = std::mem::take(&mut state.requests);
        drop(state);
        requests.into_iter().for_each(|request| request.complete(Err(c::MPI_ERR_OTHER)));
    }
}

// The queue is empty at a checkpoint, because no collective is in progress.
persist! { struct UserOpQueue { used } rebuilt { state } }
