//! The lock requests of this node's calls, and the events that they produce.

use faasm_types::id::CallId;
use faasm_wire::consensus::locks::{FencingToken, LockMode};
use faasm_wire::state::shards::StateKey;

/// A request to the lock client. The ticket matches it with its [`LockEvent`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockRequest {
    /// Acquires a lock. Produces [`LockEvent::Response`].
    Lock { ticket: u64, call: CallId, key: StateKey, mode: LockMode },
    /// The deadline of this request has passed. It succeeds if the lock is free, and otherwise
    /// times out instead of waiting in the queue.
    Expire { ticket: u64, call: CallId },
    /// Withdraws this request, and releases the lock if it has been granted in the meantime.
    Withdraw { ticket: u64, call: CallId },
    /// Releases a lock. It produces no event.
    Unlock { call: CallId, key: StateKey, mode: LockMode },
    /// The call is blocked until one of these calls completes.
    Await { call: CallId, children: Vec<CallId> },
    /// The call no longer awaits other calls. Produces [`LockEvent::Done`].
    Resume { ticket: u64, call: CallId },
    /// The call has completed. Produces [`LockEvent::Done`] when all its locks are released.
    End { ticket: u64, call: CallId },
}

/// Observes the locks of this node's calls. The methods must not block, because they can run on the
/// driver's thread.
pub trait LockListener: Send + Sync {
    /// A call has requested a lock.
    fn on_request(&self, _call: CallId) {}
    /// A call's request has been queued.
    fn on_queued(&self, _call: CallId) {}
    /// A lock was released other than by [`LockRequest::Unlock`]: its call completed, the session
    /// ended, or the request was withdrawn after it was granted. This is called before another call
    /// on this node is granted the lock.
    fn on_revoked(&self, _call: CallId, _key: &StateKey, _mode: LockMode) {}
}

/// Why a lock was not granted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LockError {
    /// The request would deadlock, or the call already holds the lock.
    #[error("deadlock: the lock is held by this call, or by a call that is waiting for it")]
    Deadlock,
    /// The call does not hold the lock in this mode.
    #[error("the call does not hold the lock")]
    NotHeld,
    #[error("too many locks are held or requested; try again later")]
    Full,
    #[error("timed out waiting for the lock")]
    TimedOut,
    /// The node's session has ended, which released all its locks.
    #[error("this node lost its session with the cluster, so its locks were released")]
    Lost,
    #[error("{0}")]
    Invalid(String),
    /// Consensus is unavailable, for the given reason.
    #[error("{0}")]
    Unavailable(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockGrant {
    /// The log index of the grant.
    pub token: FencingToken,
    /// The epoch of the key's shard at that index or slightly later, or 0 if the shard has not been
    /// created yet.
    pub epoch: u64,
}

/// An output of the lock client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockEvent {
    /// The outcome of [`LockRequest::Lock`].
    Response {
        ticket: u64,
        call: CallId,
        key: StateKey,
        mode: LockMode,
        result: Result<LockGrant, LockError>,
    },
    /// The call's request is waiting in a lock's queue.
    Queued(CallId),
    /// The request with this ticket has taken effect.
    Done(u64),
    /// A lock was released other than by [`LockRequest::Unlock`].
    Revoked { call: CallId, key: StateKey, mode: LockMode },
}
