//! Requests from collectives to call a user-defined operation. Only the program's own rank may run
//! its code, so the rank serves them in its next wait or test.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::combine::UserCall;
use crate::mpi::constants as c;

/// The reduced elements, or an error class.
type UserOpAnswer = std::result::Result<Vec<u8>, i32>;

/// A request to compute `input op inout`.
#[derive(Debug)]
pub struct UserOpJob {
    pub user: Arc<UserCall>,
    pub input: Bytes,
    pub inout: Vec<u8>,
    reply: oneshot::Sender<UserOpAnswer>,
}

impl UserOpJob {
    /// Creates a request and the channel on which its result arrives.
    pub fn new(
        user: Arc<UserCall>,
        input: Bytes,
        inout: Vec<u8>,
    ) -> (Self, oneshot::Receiver<UserOpAnswer>) {
        let (reply, answer) = oneshot::channel();
        (Self { user, input, inout, reply }, answer)
    }

    pub fn answer(self, answer: UserOpAnswer) {
        drop(self.reply.send(answer));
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
    jobs: VecDeque<UserOpJob>,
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
    pub fn will_be_used(&self) {
        self.used.store(true, Ordering::Release);
    }

    /// Enqueues a request, or fails it at once if the queue is closed.
    pub fn push(&self, job: UserOpJob) {
        let mut state = self.state.lock();
        if state.closed {
            drop(state);
            return job.answer(Err(c::MPI_ERR_OTHER));
        }
        state.jobs.push_back(job);
        let waker = state.waker.take();
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    pub fn take(&self) -> Option<UserOpJob> {
        self.state.lock().jobs.pop_front()
    }

    /// Dequeues a request, or registers the task to be woken when there is one.
    pub fn poll(&self, context: &Context<'_>) -> Poll<UserOpJob> {
        let mut state = self.state.lock();
        match state.jobs.pop_front() {
            Some(job) => Poll::Ready(job),
            None => {
                state.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }

    /// Fails all queued and future requests, because the rank can no longer run guest code.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        let jobs = std::mem::take(&mut state.jobs);
        drop(state);
        jobs.into_iter().for_each(|job| job.answer(Err(c::MPI_ERR_OTHER)));
    }
}
