//! The methods of [`Consensus`] for global locks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tokio::time::{timeout, timeout_at};

use super::request::{LockError, LockGrant, LockListener, LockRequest};
use super::table::LockSnapshot;
use crate::consensus::ProposeError;
use crate::consensus::handle::Consensus;
use crate::consensus::inbox::{DriverInput, LockReply};
use crate::id::CallId;
use crate::wire::locks::{FencingToken, LockMode};
use crate::wire::shards::StateKey;

/// How long to wait for the driver's response after the caller's deadline, or for a deadlock check.
const ANSWER: Duration = Duration::from_secs(1);
/// How often a pending request checks whether the session has ended.
const LOOK: Duration = Duration::from_millis(100);

/// Withdraws a request if it is dropped before the response arrives.
struct LockRequestGuard<'a> {
    consensus: &'a Consensus,
    ticket: u64,
    call: CallId,
    answered: bool,
}

impl Drop for LockRequestGuard<'_> {
    fn drop(&mut self) {
        if !self.answered {
            self.consensus
                .tell_driver(LockRequest::GiveUp { ticket: self.ticket, call: self.call }, None);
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
            return Err(LockError::Invalid(
                "invalid lock key: a key must be 1 to 512 bytes long and contain no NUL".into(),
            ));
        }
        let shared = &self.inner.shared;
        if let Err(error) = self.may_ask() {
            return Err(LockError::Unavailable(error.to_string()));
        }
        if !shared.session_is_live() {
            return Err(LockError::Lost);
        }
        shared.locks.asks(call);
        let ticket = shared.locks.ticket();
        let (reply, mut answer) = oneshot::channel();
        let ask = LockRequest::Lock { ticket, call, key: key.clone(), mode };
        if !shared.locks.in_order()
            || !self.inner.inbox.put(DriverInput::Lock(ask, Some(LockReply::Grant(reply))))
        {
            return Err(LockError::Full);
        }
        let mut asked = LockRequestGuard { consensus: self, ticket, call, answered: false };
        let mut answered = timeout_at(deadline.into(), &mut answer).await;
        if answered.is_err() {
            self.tell_driver(LockRequest::Late { ticket, call }, None);
            answered = timeout(ANSWER, answer).await;
        }
        match answered {
            Ok(Ok(result)) => {
                asked.answered = true;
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
        self.tell_driver(LockRequest::Unlock { call, key: key.clone(), mode }, None);
        if self.inner.shared.session_is_live() { Ok(()) } else { Err(LockError::Lost) }
    }

    /// Records that a call is blocked until one of `children` completes, for deadlock detection.
    pub fn awaits(&self, call: CallId, children: Vec<CallId>) {
        self.inner.shared.locks.asks_quietly(call);
        self.tell_driver(LockRequest::Await { call, children }, None);
    }

    /// Records that a call no longer awaits other calls. The future resolves when that has been
    /// applied, or when this node's session ends.
    pub fn resumes(&self, call: CallId) -> BoxFuture<'static, ()> {
        let ticket = self.inner.shared.locks.ticket();
        let (reply, done) = oneshot::channel();
        self.tell_driver(LockRequest::Resume { ticket, call }, Some(LockReply::Done(reply)));
        self.done(done)
    }

    /// Releases the locks of a completed call and withdraws its requests. Returns `None` if the
    /// call never used locks. The future resolves when the release has been applied, or when this
    /// node's session ends.
    pub fn end_call(&self, call: CallId) -> Option<BoxFuture<'static, ()>> {
        if !self.inner.shared.locks.ends(call) {
            return None;
        }
        let ticket = self.inner.shared.locks.ticket();
        let (reply, done) = oneshot::channel();
        self.tell_driver(LockRequest::End { ticket, call }, Some(LockReply::Done(reply)));
        Some(self.done(done))
    }

    fn done(&self, mut done: oneshot::Receiver<()>) -> BoxFuture<'static, ()> {
        let shared = self.inner.shared.clone();
        Box::pin(async move {
            while shared.session_is_live() {
                // A closed channel means that the driver has stopped, so the session has ended or
                // soon will.
                if timeout(LOOK, &mut done).await.is_ok() {
                    return;
                }
            }
        })
    }

    /// Lists up to `max` locks from this node's replica of the table.
    pub async fn locks(
        &self,
        most: usize,
        deadline: Instant,
    ) -> Result<Vec<LockSnapshot>, ProposeError> {
        let (reply, answer) = oneshot::channel();
        self.may_ask()?;
        if !self.inner.inbox.put(DriverInput::Locks(most, reply)) {
            return Err(ProposeError::Full);
        }
        let silent =
            || ProposeError::NoQuorum("the consensus service on this node did not respond".into());
        timeout_at(deadline.into(), answer).await.map_err(|_| silent())?.map_err(|_| silent())
    }

    /// Looks for a cycle in `waits`, which only this node knows about, combined with the replicated
    /// waits. Returns this node's calls in one such cycle, or nothing if none was found.
    pub async fn circle(&self, waits: BTreeMap<CallId, Vec<CallId>>) -> Vec<CallId> {
        let (reply, answer) = oneshot::channel();
        if !self.inner.shared.locks.are_used()
            || !self.inner.inbox.put(DriverInput::Circle(waits, reply))
        {
            return Vec::new();
        }
        timeout(ANSWER, answer).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// The token of the key's write lock, if it is held according to this node's replica.
    pub fn write_locked(&self, key: &StateKey) -> Option<FencingToken> {
        self.inner.shared.locks.write_locked(key)
    }

    /// Adds a listener for the locks of this node's calls.
    pub fn listen_to_locks(&self, listener: Arc<dyn LockListener>) {
        self.inner.shared.locks.listen(listener);
    }

    /// Sends a request to the driver. If the inbox is full, the request goes to the overflow queue,
    /// as do all later ones until the driver has drained it.
    fn tell_driver(&self, ask: LockRequest, reply: Option<LockReply>) {
        let locks = &self.inner.shared.locks;
        if !locks.in_order() {
            locks.later(ask, reply);
        } else if let Err((ask, reply)) = self.inner.inbox.put_lock(ask, reply) {
            locks.later(ask, reply);
        }
    }
}
