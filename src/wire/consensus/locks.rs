//! The commands and responses of the replicated table of global locks.

use faasm_types::id::CallId;
use rkyv::{Archive, Deserialize, Serialize};

use crate::consensus::SessionId;
use crate::state::shards::StateKey;

/// How a lock is held.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum LockMode {
    /// Shared with other readers.
    Read,
    /// Exclusive.
    Write,
}

/// A holder of a lock or a waiter for one: a call, within one session of its node.
#[derive(
    Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug,
)]
pub struct LockOwner {
    pub call: CallId,
    /// The lock is released when this session ends.
    pub session: SessionId,
}

/// The fencing token of a grant: the log index that granted it.
pub type FencingToken = u64;

/// The credentials that a lock holder sends to the primary with each operation on the key.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct LockProof {
    pub token: FencingToken,
    pub mode: LockMode,
    /// The epoch of the key's shard when the lock was granted. A primary of an earlier epoch
    /// rejects it.
    pub epoch: u64,
}

/// A command of the lock table.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum LockCommand {
    /// Acquires a lock, or joins its queue.
    Acquire { key: StateKey, mode: LockMode, holder: LockOwner },
    /// Leaves the queue, or releases the lock if it has been granted in the meantime.
    Withdraw { key: StateKey, holder: LockOwner },
    /// Releases a lock that is held in this mode.
    Release { key: StateKey, mode: LockMode, holder: LockOwner },
    /// Removes all locks, requests and awaits of these completed calls.
    End { holders: Vec<LockOwner> },
    /// Records for deadlock detection that a call awaits another one, or none (`None`).
    Await { holder: LockOwner, child: Option<CallId> },
    /// Records that a call awaits any one of several calls, until [`LockCommand::Await`] clears it.
    AwaitAny { holder: LockOwner, children: Vec<CallId> },
}

/// The response to a [`LockCommand`].
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockResponse {
    /// The lock was granted with this token, or, for a release, was held with it.
    Granted(FencingToken),
    /// The request was queued, or the await recorded. A later log entry grants the lock.
    Queued,
    /// The request would deadlock, or the call already holds the lock.
    Deadlock,
    /// The call does not hold the lock that it tried to release.
    NotHeld,
    /// A limit on locks, requests or awaits has been reached.
    Full,
}
