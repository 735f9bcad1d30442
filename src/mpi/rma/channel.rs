//! Sends an origin's commands to one remote target, with flow control.
//!
//! Batching follows Nagle's algorithm: an operation is sent at once if no batch is in flight, and
//! otherwise waits for a reply, for more operations, or for a call that needs its completion.
//! Replies drive the queue, so it drains while the origin computes.
//!
//! A channel may always have one small batch in flight. Further batches need credit from a budget
//! that the job's ranks on this node share. Batches that wait for a lock can exhaust that budget,
//! but cannot block the channel of the lock's holder.

use std::sync::Arc;

use bytes::Bytes;
use faasm_wire::mpi::rma::{
    LockKind, MAX_BATCH_BYTES, MAX_BATCHES_IN_FLIGHT, RmaMessage, RmaMessageKind, RmaReply,
};
use parking_lot::Mutex;

use super::batching::QueuedOperation;
use super::error::{ProtocolViolation, rma_error};
use super::exposure::Exposure;
use super::operation::Operation;
use super::outgoing::{ChannelCommand, Completion, MAX_BACKLOG, OutgoingQueue, WaitGoal};
use crate::engine::RankRequest;
use crate::error::Result;

/// The size of the batch that needs no credit.
const SMALL_BATCH_BYTES: usize = 16 << 10;
/// A backlog or an operation of this size is worth a batch of its own.
const SEND_THRESHOLD: u64 = 16 << 10;

#[derive(Debug)]
pub struct Channel {
    origin: Arc<Exposure>,
    /// The target's world rank.
    target: u32,
    /// Batches are sent with this locked, which keeps them in order.
    queue: Mutex<OutgoingQueue>,
}

impl Channel {
    pub(super) fn new(origin: Arc<Exposure>, target: u32) -> Self {
        Self { origin, target, queue: Mutex::default() }
    }

    /// Issues an operation, which must not be empty. If the queue is now at its limit, returns a
    /// request that the caller must wait for.
    pub fn issue(
        &self,
        operation: Operation,
        request: Option<Arc<RankRequest>>,
    ) -> Result<Option<Arc<RankRequest>>> {
        let sent_bytes = operation.source.as_ref().map(|source| source.bytes());
        let is_urgent = request.is_some() || operation.bytes >= SEND_THRESHOLD;
        let queued = QueuedOperation::new(operation, &self.origin.memory, request)?;
        let mut queue = self.queue.lock();
        queue.push(ChannelCommand::Access(Box::new(queued))).map_err(rma_error)?;
        if let Some(bytes) = sent_bytes {
            self.origin.endpoint.record_traffic(self.origin.endpoint.rank(), self.target, bytes);
        }
        if is_urgent || queue.batches_in_flight() == 0 || queue.backlog() >= SEND_THRESHOLD {
            self.send_batches(&mut queue);
        }
        Ok((queue.backlog() > MAX_BACKLOG).then(|| queue.wait(WaitGoal::Capacity)))
    }

    /// Updates the target's counter. The request receives its previous value.
    pub(super) fn update_counter(&self, value: i64, replaces: bool) -> Result<Arc<RankRequest>> {
        let request = RankRequest::pending();
        let queued = QueuedOperation::on_counter(value, replaces, request.clone());
        let mut queue = self.queue.lock();
        queue.push(ChannelCommand::Access(Box::new(queued))).map_err(rma_error)?;
        self.send_batches(&mut queue);
        Ok(request)
    }

    /// Queues a lock request, which is sent with the next operation or flush.
    pub fn lock(&self, kind: LockKind) -> Result<()> {
        self.queue.lock().push(ChannelCommand::Lock(kind)).map_err(rma_error)
    }

    /// Releases the lock. The request completes when the target has applied all operations.
    pub(super) fn unlock(&self) -> Result<Arc<RankRequest>> {
        let mut queue = self.queue.lock();
        queue.push(ChannelCommand::Unlock).map_err(rma_error)?;
        let goal = queue.unlock_goal();
        Ok(self.wait(&mut queue, goal))
    }

    /// Returns a request that completes with all commands so far.
    pub fn flush(&self, completion: Completion) -> Arc<RankRequest> {
        let mut queue = self.queue.lock();
        let goal = queue.goal(completion);
        self.wait(&mut queue, goal)
    }

    /// Whether there is nothing to flush.
    pub fn is_idle(&self) -> bool {
        self.queue.lock().is_idle()
    }

    pub(super) fn on_reply(
        &self,
        reply: &RmaReply,
        body: Bytes,
    ) -> std::result::Result<(), ProtocolViolation> {
        let mut queue = self.queue.lock();
        queue.on_reply(&self.origin.memory, reply, body)?;
        self.send_batches(&mut queue);
        Ok(())
    }

    pub(super) fn fail(&self, class: i32) {
        self.queue.lock().fail(class);
    }

    fn wait(&self, queue: &mut OutgoingQueue, goal: WaitGoal) -> Arc<RankRequest> {
        let request = queue.wait(goal);
        self.send_batches(queue);
        request
    }

    /// Sends as much as flow control allows, and completes the waits that have ended.
    fn send_batches(&self, queue: &mut OutgoingQueue) {
        let origin = &*self.origin;
        while queue.has_queued() && queue.batches_in_flight() < MAX_BATCHES_IN_FLIGHT {
            let credit = origin.endpoint.windows().batch_credit();
            if credit.is_none() && queue.batches_in_flight() > 0 {
                break;
            }
            let capacity = if credit.is_some() { MAX_BATCH_BYTES } else { SMALL_BATCH_BYTES };
            let (batch, body) = queue.next_batch(&origin.memory, capacity, credit);
            let message = RmaMessage { window: origin.window, kind: RmaMessageKind::Batch(batch) };
            origin.endpoint.send_rma(self.target, message, body);
        }
        queue.wake_waiters();
    }
}
