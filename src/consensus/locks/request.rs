//! Requests of this node's calls about global locks, and what the calls are told.
// The fields of the variants below say all by their names.

use crate::id::CallId;
use crate::wire::locks::{FencingToken, LockMode};
use crate::wire::shards::StateKey;

/// A request of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockRequest {
    /// A lock. Answered by [`LockNews::Answer`] with this ticket.
    Lock { ticket: u64, call: CallId, key: StateKey, mode: LockMode },
    /// The call does not want to wait in the queue for this request: it is answered as soon as it
    /// is known whether it must.
    Late { ticket: u64, call: CallId },
    /// The call no longer wants the lock of this request, whether it has it by now or not.
    GiveUp { ticket: u64, call: CallId },
    /// The call releases a lock.
    Unlock { call: CallId, key: StateKey, mode: LockMode },
    /// The call waits for one of these calls.
    Await { call: CallId, children: Vec<CallId> },
    /// The call waits for none any more. Answered by [`LockNews::Done`].
    Resume { ticket: u64, call: CallId },
    /// The call has ended. Answered by [`LockNews::Done`] when all its locks are released.
    End { ticket: u64, call: CallId },
}

/// Is told about the locks of this node's calls. It is called on the driver's thread and must not
/// wait.
pub trait LockListener: Send + Sync {
    /// A call asks for a lock.
    fn asks(&self, _call: CallId) {}
    /// A call waits in the queue for a lock.
    fn queued(&self, _call: CallId) {}
    /// A lock ended other than by [`LockRequest::Unlock`]: with its call, with the session, or
    /// because the call no longer wanted it when it was granted. This comes before another call of
    /// this node has the lock.
    fn ended(&self, _call: CallId, _key: &StateKey, _mode: LockMode) {}
}

/// Why a lock was not granted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LockError {
    /// Waiting would never end, or the call has the lock already.
    #[error("the lock is held by this call, or by one that waits for it")]
    Deadlock,
    /// The call does not hold the lock in this mode.
    #[error("the call does not hold the lock")]
    NotHeld,
    /// Too many locks, or requests.
    #[error("too many locks are held or waited for; try again")]
    Full,
    /// It was not granted in time.
    #[error("the lock was not granted in time")]
    TimedOut,
    /// The node's session is over, and all its locks with it.
    #[error("the session of this node with the cluster is over, and its locks with it")]
    Lost,
    /// There is no such key.
    #[error("{0}")]
    Invalid(String),
    /// It cannot be decided now; the text says why.
    #[error("{0}")]
    Unavailable(String),
}

/// A lock that was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LockGrant {
    /// The log index that granted it.
    pub token: FencingToken,
    /// The epoch of the key's shard, at that index or a little later; 0 before it is founded.
    pub epoch: u64,
}

/// What calls are told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LockNews {
    /// To [`LockRequest::Lock`].
    Answer {
        ticket: u64,
        call: CallId,
        key: StateKey,
        mode: LockMode,
        result: Result<LockGrant, LockError>,
    },
    /// A call stands in line.
    Queued(CallId),
    /// What was asked for under this ticket is done.
    Done(u64),
    /// A lock ended other than by [`LockRequest::Unlock`].
    Ended { call: CallId, key: StateKey, mode: LockMode },
}
