//! Global reader-writer locks with fencing tokens, replicated through Raft.
//!
//! The design follows Chubby (Burrows, 2006): a lock is tied to a session, and each grant carries a
//! token, like Chubby's sequencer, that the storage checks. It differs in these ways:
//! - A lock belongs to a call. It is released when the call completes or its node's session ends.
//! - The wait queues are part of the replicated state, and locks are granted in FIFO order.
//! - Deadlocks are detected, including those that involve calls awaiting other calls.
//! - There is no lock-delay, because the state checks the token on every operation under a lock.
//!
//! Why this is safe:
//! - Grants are a deterministic function of the log, so all nodes agree on the holders at each
//!   index. A writer is granted a lock only when it has no holder.
//! - The token is the log index of the grant, so a later holder has a higher token than all
//!   conflicting holders before it.
//! - A node considers its session expired before the leader ends it, so it stops using its locks
//!   before they are granted again. The exception is a node that an admin removes.
//! - Tokens fence off such a node, and requests that were delayed. The primary of a key's shard
//!   first applies the log up to the request's token, and rejects a write token that no longer
//!   holds the lock. It also records the highest token with the value and rejects lower ones.
//!
//! | file | responsibility |
//! |---|---|
//! | `table`, `commands` | the replicated table of holders and waiters, and its commands |
//! | `cycles` | deadlock detection |
//! | `client`, `core` | proposing the requests of this node's calls, in a safe order |
//! | `handle`, `request`, `shared` | the interface to the rest of the node |

pub(super) mod client;
pub(super) mod commands;
pub(super) mod core;
pub(super) mod cycles;
pub(super) mod handle;
pub(super) mod request;
pub(super) mod shared;
pub mod table;
