//! The methods of [`Consensus`] for global locks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::CallId;
use faasm_wire::consensus::locks::{FencingToken, LockMode};
use faasm_wire::state::shards::StateKey;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::{timeout, timeout_at};

use super::request::{LockError, LockGrant, LockListener, LockRequest};
use super::table::LockStatus;
use crate::ProposeError;
use crate::handle::Consensus;
use crate::inbox::{LockReply, RaftDriverInput};

/// How long to wait for the driver's response after the caller's deadline, or for a deadlock check.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a pending request checks whether the session has ended.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Withdraws a request if it is dropped before the response arrives.
struct LockRequestGuard<'a> {
    consensus: &'a Consensus,
    ticket: u64,
    call: CallId,
    is_resolved: bool,
}

impl Drop for LockRequestGuard<'_> {
    fn drop(&mut self) {
        if !self.is_resolved {
            let request = LockRequest::Withdraw { ticket: self.ticket, call: self.call };
            self.consensus.send_lock_request(request, None);
        }
    }
}

impl Consensus {
    /// Acquires a global lock for a call, waiting in its queue until the deadline. A free lock is
    /// acquired even if the deadline has passed. Locks are not re-entrant.
    ///
    /// Every call that used this method must be passed to [`Consensus::end_call`] when it
    /// completes. Dropping the future withdraws the request.
    pub async fn lock(
        &self,
        key: &StateKey,
        mode: LockMode,
        call: CallId,
        deadline: Instant,
    ) -> Result<LockGrant, LockError> {
        if !key.is_valid() {
            let reason = "invalid lock key: a key must be 1 to 512 bytes long and contain no NUL";
            return Err(LockError::Invalid(reason.into()));
        }
        let shared = &self.inner.shared;
        self.check_running().map_err(|error| LockError::Unavailable(error.to_string()))?;
        if !shared.session_is_live() {
            return Err(LockError::Lost);
        }
        shared.locks.on_request(call);
        let ticket = shared.locks.next_ticket();
        let (reply, mut response) = oneshot::channel();
        let request = LockRequest::Lock { ticket, call, key: key.clone(), mode };
        let input = RaftDriverInput::Lock(request, Some(LockReply::Grant(reply)));
        if !shared.locks.is_overflow_empty() || !self.inner.inbox.try_push(input) {
            return Err(LockError::Full);
        }
        let mut guard = LockRequestGuard { consensus: self, ticket, call, is_resolved: false };
        let mut outcome = timeout_at(deadline.into(), &mut response).await;
        if outcome.is_err() {
            self.send_lock_request(LockRequest::Expire { ticket, call }, None);
            outcome = timeout(RESPONSE_TIMEOUT, response).await;
        }
        match outcome {
            Ok(Ok(result)) => {
                guard.is_resolved = true;
                result
            }
            Ok(Err(_)) => Err(LockError::Unavailable(
                "the consensus service is not running on this node".into(),
            )),
            Err(_) => Err(LockError::TimedOut),
        }
    }

    /// Releases a lock that a call holds, without waiting for the release to commit. Later requests
    /// of the same call, including [`Consensus::end_call`], take effect after the release.
    pub fn unlock(&self, key: &StateKey, mode: LockMode, call: CallId) -> Result<(), LockError> {
        if !self.inner.shared.locks.release(call, key, mode) {
            return Err(LockError::NotHeld);
        }
        self.send_lock_request(LockRequest::Unlock { call, key: key.clone(), mode }, None);
        if self.inner.shared.session_is_live() { Ok(()) } else { Err(LockError::Lost) }
    }

    /// Records that a call is blocked until one of `children` completes, for deadlock detection.
    pub fn begin_await(&self, call: CallId, children: Vec<CallId>) {
        self.inner.shared.locks.register_call(call);
        self.send_lock_request(LockRequest::Await { call, children }, None);
    }

    /// Records that a call no longer awaits other calls. The future resolves when that has been
    /// applied, or when this node's session ends.
    pub fn end_await(&self, call: CallId) -> BoxFuture<'static, ()> {
        let ticket = self.inner.shared.locks.next_ticket();
        let (reply, done) = oneshot::channel();
        self.send_lock_request(LockRequest::Resume { ticket, call }, Some(LockReply::Done(reply)));
        self.wait_for_lock_request(done)
    }

    /// Releases the locks of a completed call and withdraws its requests. Returns `None` if the
    /// call never used locks. The future resolves when the release has been applied, or when this
    /// node's session ends.
    pub fn end_call(&self, call: CallId) -> Option<BoxFuture<'static, ()>> {
        if !self.inner.shared.locks.remove_call(call) {
            return None;
        }
        let ticket = self.inner.shared.locks.next_ticket();
        let (reply, done) = oneshot::channel();
        self.send_lock_request(LockRequest::End { ticket, call }, Some(LockReply::Done(reply)));
        Some(self.wait_for_lock_request(done))
    }

    fn wait_for_lock_request(&self, mut done: oneshot::Receiver<()>) -> BoxFuture<'static, ()> {
        let shared = self.inner.shared.clone();
        Box::pin(async move {
            while shared.session_is_live() {
                // A closed channel means that the driver has stopped, so the session has ended or
                // soon will.
                if timeout(SESSION_CHECK_INTERVAL, &mut done).await.is_ok() {
                    return;
                }
            }
        })
    }

    /// Lists up to `max` locks from this node's replica of the table.
    pub async fn locks(
        &self,
        max: usize,
        deadline: Instant,
    ) -> Result<Vec<LockStatus>, ProposeError> {
        let (reply, response) = oneshot::channel();
        self.submit(RaftDriverInput::ListLocks(max, reply))?;
        let locks = timeout_at(deadline.into(), response).await.ok().and_then(Result::ok);
        let reason = "the consensus service on this node did not respond";
        locks.ok_or_else(|| ProposeError::NoQuorum(reason.into()))
    }

    /// Looks for a cycle in `waits`, which only this node knows about, combined with the replicated
    /// waits. Returns this node's calls in one such cycle, or nothing if none was found.
    pub async fn find_deadlock(&self, waits: BTreeMap<CallId, Vec<CallId>>) -> Vec<CallId> {
        let (reply, response) = oneshot::channel();
        let input = RaftDriverInput::FindDeadlock(waits, reply);
        if !self.inner.shared.locks.is_in_use() || !self.inner.inbox.try_push(input) {
            return Vec::new();
        }
        timeout(RESPONSE_TIMEOUT, response).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// The token of the key's write lock, if it is held according to this node's replica.
    pub fn write_lock_token(&self, key: &StateKey) -> Option<FencingToken> {
        self.inner.shared.locks.write_lock_token(key)
    }

    /// Adds a listener for the locks of this node's calls.
    pub fn add_lock_listener(&self, listener: Arc<dyn LockListener>) {
        self.inner.shared.locks.add_listener(listener);
    }

    /// Sends a request to the driver. If the inbox is full, the request goes to the overflow queue,
    /// as do all later ones until the driver has drained it.
    fn send_lock_request(&self, request: LockRequest, reply: Option<LockReply>) {
        let locks = &self.inner.shared.locks;
        if !locks.is_overflow_empty() {
            locks.push_overflow(request, reply);
        } else if let Err((request, reply)) = self.inner.inbox.try_push_lock(request, reply) {
            locks.push_overflow(request, reply);
        }
    }
}
