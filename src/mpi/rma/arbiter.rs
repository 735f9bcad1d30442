//! Grants a target's lock to origins on any node, and holds back the batches that wait for it.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use faasm_wire::mpi::rma::{LockKind, MAX_BATCHES_IN_FLIGHT, RmaMessage, RmaMessageKind, RmaReply};

use super::error::{ProtocolViolation, rma_error};
use super::exposure::Exposure;
use super::locks::LockQueue;
use super::received::ReceivedBatch;
use super::window::Window;
use crate::constants as c;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::Result;
use crate::exchange::class_of;
use crate::image::persist;

/// The lock of a target, and what it knows about its origins, which are world ranks.
#[derive(Debug, Default)]
pub struct ArbiterState {
    queue: LockQueue,
    /// Has an entry for each rank that waits in `queue`.
    waiters: HashMap<u32, Waiter>,
    /// The remote origins whose lock request failed, with the error class. Their batches fail until
    /// they unlock.
    denied: HashMap<u32, i32>,
    /// The latest operation of each remote origin that was out of range.
    rejected: HashMap<u32, u64>,
    /// Set when a rank exits with the exclusive lock, because its update may be incomplete.
    is_poisoned: bool,
    /// Whether a task is waiting for the timeout of a stall.
    has_stall_timer: bool,
}

#[derive(Debug)]
enum Waiter {
    Local(Arc<RankRequest>),
    Remote(VecDeque<ReceivedBatch>),
}

impl Exposure {
    /// Takes the lock for an origin on this node, if that needs no wait.
    pub fn try_lock(&self, origin: u32, kind: LockKind) -> bool {
        let mut state = self.lock.0.lock();
        self.lock_error(&state).is_none() && state.queue.try_acquire(origin, kind)
    }

    /// Requests the lock for an origin on this node. Returns a request unless it was granted.
    pub(super) fn request_lock(
        &self,
        origin: u32,
        kind: LockKind,
    ) -> Result<Option<Arc<RankRequest>>> {
        let mut state = self.lock.0.lock();
        if let Some(class) = self.lock_error(&state) {
            return Err(rma_error(class));
        }
        if state.queue.acquire(origin, kind) {
            return Ok(None);
        }
        let request = RankRequest::pending();
        state.waiters.insert(origin, Waiter::Local(request.clone()));
        self.watch_stall(&mut state);
        Ok(Some(request))
    }

    /// Releases the lock of an origin on this node, or withdraws its request.
    pub fn unlock(&self, origin: u32) {
        let mut state = self.lock.0.lock();
        if state.queue.remove(origin).is_none()
            && let Some(Waiter::Local(request)) = state.waiters.remove(&origin)
        {
            request.fail(c::MPI_ERR_RMA_SYNC);
        }
        self.grant_waiters(&mut state);
    }

    /// Applies a batch from another node, now or when its origin gets the lock.
    pub(super) fn on_batch(
        &self,
        origin: u32,
        batch: ReceivedBatch,
    ) -> std::result::Result<(), ProtocolViolation> {
        let mut state = self.lock.0.lock();
        if let Some(Waiter::Remote(batches)) = state.waiters.get(&origin)
            && batches.len() >= MAX_BATCHES_IN_FLIGHT
        {
            return Err(ProtocolViolation::TooManyBatches);
        }
        self.admit(&mut state, origin, batch);
        self.grant_waiters(&mut state);
        Ok(())
    }

    /// Forgets an origin that has exited. If it held the lock, the ranks that wait for it fail.
    pub(super) fn on_origin_exit(&self, origin: u32) {
        let mut state = self.lock.0.lock();
        state.waiters.remove(&origin);
        state.denied.remove(&origin);
        state.rejected.remove(&origin);
        if let Some(kind) = state.queue.remove(origin) {
            state.is_poisoned |= kind == LockKind::Exclusive;
            self.fail_waiters(&mut state, c::MPIX_ERR_PROC_FAILED);
        }
        self.grant_waiters(&mut state);
    }

    /// Fails all waiting and future lock requests and accesses with this class.
    pub(super) fn close(&self, class: i32) {
        self.set_error(class);
        self.fail_waiters(&mut self.lock.0.lock(), class);
    }

    fn lock_error(&self, state: &ArbiterState) -> Option<i32> {
        self.error().or(state.is_poisoned.then_some(c::MPIX_ERR_PROC_FAILED))
    }

    /// Applies and answers a batch, unless it must wait. The caller then grants the lock to others.
    fn admit(&self, state: &mut ArbiterState, origin: u32, mut batch: ReceivedBatch) {
        if let Some(Waiter::Remote(batches)) = state.waiters.get_mut(&origin) {
            return batches.push_back(batch);
        }
        if let Some(kind) = batch.lock.take() {
            let is_duplicate = state.queue.is_held_by(origin).then_some(c::MPI_ERR_RMA_SYNC);
            if let Some(class) = self.lock_error(state).or(is_duplicate) {
                state.denied.insert(origin, class);
            } else if !state.queue.acquire(origin, kind) {
                state.waiters.insert(origin, Waiter::Remote(VecDeque::from([batch])));
                return;
            }
        }
        let applied = match self.error().or_else(|| state.denied.get(&origin).copied()) {
            Some(class) => Err(class),
            None => {
                let rejected = state.rejected.entry(origin).or_default();
                batch.apply(self, rejected).map_err(|error| class_of(&error))
            }
        };
        if batch.unlock {
            state.denied.remove(&origin);
            state.queue.remove(origin);
        }
        let failed = |error| (RmaReply { error, out_of_range: Vec::new() }, Vec::new());
        let (reply, fetched) = applied.unwrap_or_else(failed);
        if !fetched.is_empty() {
            self.endpoint.record_traffic(self.endpoint.rank(), origin, fetched.len() as u64);
        }
        let message = RmaMessage { window: self.window, kind: RmaMessageKind::Reply(reply) };
        self.endpoint.send_rma(origin, message, fetched.into());
    }

    fn grant_waiters(&self, state: &mut ArbiterState) {
        while let Some(origin) = state.queue.grant_next() {
            self.resume(state, origin, c::MPI_SUCCESS);
        }
        self.watch_stall(state);
    }

    /// Starts a timer if readers wait only because a writer is queued before them.
    fn watch_stall(&self, state: &mut ArbiterState) {
        let Some(stall) = state.queue.stall().filter(|_| !state.has_stall_timer) else { return };
        state.has_stall_timer = true;
        let (endpoint, id) = (Arc::downgrade(&self.endpoint), self.window);
        self.endpoint.spawn(async move {
            tokio::time::sleep(stall.timeout()).await;
            let window = endpoint.upgrade().and_then(|it| Window::find(&it, id, it.rank()));
            let Some(window) = window else { return };
            let mut state = window.exposure.lock.0.lock();
            state.has_stall_timer = false;
            state.queue.end_stall(stall);
            window.exposure.grant_waiters(&mut state);
        });
    }

    fn fail_waiters(&self, state: &mut ArbiterState, class: i32) {
        for origin in state.queue.take_waiting() {
            self.resume(state, origin, class);
        }
    }

    /// Ends the wait of an origin that has left the queue, with this error class or with success.
    fn resume(&self, state: &mut ArbiterState, origin: u32, error: i32) {
        match state.waiters.remove(&origin).expect("every rank in the queue has a waiter") {
            Waiter::Local(request) => {
                request.complete(RequestStatus { error, ..RequestStatus::EMPTY }, None);
            }
            Waiter::Remote(batches) => {
                if error != c::MPI_SUCCESS {
                    state.denied.insert(origin, error);
                }
                for batch in batches {
                    self.admit(state, origin, batch);
                }
            }
        }
    }
}

// No batch is in flight at a checkpoint, and channels number their operations anew after it.
persist! {
    struct ArbiterState { queue, is_poisoned }
    rebuilt { waiters, denied, rejected, has_stall_timer }
}
