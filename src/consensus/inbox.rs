//! The driver's inbox, bounded by message count and by bytes. Senders never block: when the inbox
//! is full, local proposals are rejected and Raft messages are dropped, since Raft retransmits
//! them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use faasm_types::id::{CallId, NodeId};
use faasm_wire::consensus::{ConsensusCommand, ConsensusMessage};
use parking_lot::Mutex;
use raft::eraftpb::Message as RaftMessage;
use tokio::sync::oneshot;

use super::locks::request::{LockError, LockGrant, LockRequest};
use super::locks::table::LockStatus;
use super::raft::proposals::ProposalsFull;
use super::{AppliedCommand, metrics};

const MAX_QUEUED_INPUTS: usize = 4096;
/// The limit on queued Raft message bytes. A larger message is accepted if no other is queued.
const MAX_QUEUED_BYTES: usize = 64 << 20;

/// The reply channel of a proposal. It is dropped if the proposal times out.
pub type ProposeReply = oneshot::Sender<Result<AppliedCommand, ProposalsFull>>;
pub type ReadReply = oneshot::Sender<Result<u64, ProposalsFull>>;

pub enum LockReply {
    Grant(oneshot::Sender<Result<LockGrant, LockError>>),
    /// Signals completion only.
    Done(oneshot::Sender<()>),
}

pub enum RaftDriverInput {
    /// A local proposal, with its encoded size and its deadline.
    Propose(ConsensusCommand, usize, Instant, ProposeReply),
    /// A local read, with its deadline.
    Read(Instant, ReadReply),
    /// A Raft message, with its encoded size.
    Raft(RaftMessage, usize),
    /// A peer's message that is not part of Raft.
    Peer(NodeId, ConsensusMessage),
    /// A lock request from a local call.
    Lock(LockRequest, Option<LockReply>),
    /// Lists at most this many locks.
    ListLocks(usize, oneshot::Sender<Vec<LockStatus>>),
    /// Finds the calls that are deadlocked, given wait-for edges between local calls that are not
    /// in the replicated state.
    FindDeadlock(BTreeMap<CallId, Vec<CallId>>, oneshot::Sender<Vec<CallId>>),
    /// Wakes the driver to check for shutdown or for completed disk writes.
    Wake,
}

impl RaftDriverInput {
    fn bytes(&self) -> usize {
        if let Self::Raft(_, bytes) = self { *bytes } else { 0 }
    }
}

/// The receiver is shared so that a restarted driver can take it over.
#[derive(Clone)]
pub struct RaftDriverInbox {
    sender: SyncSender<RaftDriverInput>,
    receiver: Arc<Mutex<Receiver<RaftDriverInput>>>,
    bytes: Arc<AtomicUsize>,
}

impl RaftDriverInbox {
    pub fn new() -> Self {
        let (sender, receiver) = sync_channel(MAX_QUEUED_INPUTS);
        Self { sender, receiver: Arc::new(Mutex::new(receiver)), bytes: Arc::default() }
    }

    /// Enqueues an input. Returns `false` if the inbox is full.
    pub fn try_push(&self, input: RaftDriverInput) -> bool {
        let bytes = input.bytes();
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let fits = bytes == 0 || before == 0 || before + bytes <= MAX_QUEUED_BYTES;
        if fits && self.sender.try_send(input).is_ok() {
            return true;
        }
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        false
    }

    /// Enqueues a lock request, or returns it if the inbox is full.
    pub fn try_push_lock(
        &self,
        request: LockRequest,
        reply: Option<LockReply>,
    ) -> Result<(), (LockRequest, Option<LockReply>)> {
        match self.sender.try_send(RaftDriverInput::Lock(request, reply)) {
            Err(TrySendError::Full(RaftDriverInput::Lock(request, reply))) => Err((request, reply)),
            // The inbox holds the receiving side too, so it is never closed.
            _ => Ok(()),
        }
    }

    /// Enqueues a peer's message, or drops and counts it if the inbox is full.
    pub fn push_or_drop(&self, input: RaftDriverInput) {
        if !self.try_push(input) {
            ::metrics::counter!(metrics::DROPPED).increment(1);
        }
    }

    /// Dequeues at most `limit` inputs, waiting up to `timeout` for the first.
    pub fn recv_batch(&self, timeout: Duration, limit: usize) -> Vec<RaftDriverInput> {
        let receiver = self.receiver.lock();
        // The inbox holds the sending side too, so it is never closed.
        let Ok(first) = receiver.recv_timeout(timeout) else { return Vec::new() };
        let mut inputs = vec![first];
        inputs.extend(receiver.try_iter().take(limit.saturating_sub(1)));
        let bytes: usize = inputs.iter().map(RaftDriverInput::bytes).sum();
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        inputs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_messages_nor_bytes_grow_without_limit() {
        let inbox = RaftDriverInbox::new();
        assert!(
            inbox.try_push(RaftDriverInput::Raft(RaftMessage::default(), 2 * MAX_QUEUED_BYTES)),
            "one always fits"
        );
        assert!(!inbox.try_push(RaftDriverInput::Raft(RaftMessage::default(), 1)));
        assert_eq!(inbox.recv_batch(Duration::ZERO, 10).len(), 1);
        for _ in 0..MAX_QUEUED_INPUTS {
            assert!(inbox.try_push(RaftDriverInput::Wake));
        }
        assert!(!inbox.try_push(RaftDriverInput::Wake));
        assert_eq!(inbox.recv_batch(Duration::ZERO, 10).len(), 10);
        assert!(
            inbox.try_push(RaftDriverInput::Raft(RaftMessage::default(), MAX_QUEUED_BYTES)),
            "bytes were given back"
        );
    }
}
