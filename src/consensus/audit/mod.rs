//! The audit log: a bounded table in the replicated state, so that every node has all of it.
//!
//! A node queues its events (`queue`), proposes them in batches (`writer`), and the state machine
//! appends them (`table`). A change is proposed at once. Denied and failed requests are counted in
//! memory and proposed at intervals, so that their rate does not affect the load on Raft.

pub(super) mod local;
mod queue;
pub(super) mod table;
#[cfg(test)]
mod tests;
mod writer;
