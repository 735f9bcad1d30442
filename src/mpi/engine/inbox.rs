//! Message matching for one rank: the posted-receive queue and the unexpected-message queue. This
//! module only decides what matches, and copies nothing.
//!
//! As MPI requires, a receive matches the earliest suitable message, and a message matches the
//! earliest suitable receive. Each is enqueued only if it finds no match, so no entry of one queue
//! ever matches an entry of the other.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;

use super::match_queue::MatchQueue;
use super::{Envelope, MatchPattern, MemorySpan, ProbeResult, RankRequest, ReceiveTarget};

/// The limit on each queue. Beyond it, an operation fails with `MPI_ERR_NO_MEM`.
pub const MAX_QUEUED: usize = 1 << 17;
/// The limit on eager payloads from local ranks in one inbox. Beyond it, sends use the rendezvous
/// protocol.
pub const MAX_LOCAL_EAGER_BYTES: u64 = 8 << 20;
/// The bytes that a buffered message is charged in addition to its payload.
pub const MESSAGE_OVERHEAD: u64 = 128;

/// A receive that is waiting for a message.
#[derive(Debug, Clone)]
pub struct PostedReceive {
    pub pattern: MatchPattern,
    pub target: ReceiveTarget,
    pub request: Arc<RankRequest>,
}

/// Where the payload of a message is.
#[derive(Debug)]
pub enum MessageBody {
    /// In the memory of a local sender.
    Guest(MemorySpan),
    /// In host memory.
    Host(Bytes),
    /// On the sender's node: its size in bytes, and the id of the send.
    Remote(u64, u64),
}

/// A message that has arrived and has not been received yet.
#[derive(Debug)]
pub struct UnexpectedMessage {
    pub envelope: Envelope,
    /// The sender's world rank.
    pub from: u32,
    pub body: MessageBody,
    /// The request of a local sender that waits until the payload is copied.
    pub request: Option<Arc<RankRequest>>,
    /// The flow-control credit that is returned to a remote sender when the message is received.
    pub credit: u64,
    /// The id under which a remote sender waits for a response, or 0 if it does not wait.
    pub send_id: u64,
}

impl UnexpectedMessage {
    /// Creates a message from a local sender that does not wait for it.
    pub fn local(envelope: Envelope, from: u32, body: MessageBody) -> Self {
        Self { envelope, from, body, request: None, credit: 0, send_id: 0 }
    }

    pub fn bytes(&self) -> u64 {
        match &self.body {
            MessageBody::Guest(span) => span.bytes(),
            MessageBody::Host(bytes) => bytes.len() as u64,
            MessageBody::Remote(bytes, _) => *bytes,
        }
    }

    /// Returns the bytes that count against [`MAX_LOCAL_EAGER_BYTES`]. A remote payload counts
    /// against its sender's credit instead.
    fn local_eager_bytes(&self) -> u64 {
        match &self.body {
            MessageBody::Host(bytes) if self.credit == 0 => bytes.len() as u64 + MESSAGE_OVERHEAD,
            _ => 0,
        }
    }
}

type ExactKey = (u64, u32, i32);
type WildcardKey = (u64, Option<u32>, Option<i32>);

/// The two matching queues of a rank.
#[derive(Debug, Default)]
pub struct RankInbox {
    posted: MatchQueue<WildcardKey, PostedReceive>,
    /// The number of posted receives with a wildcard.
    wildcard_count: usize,
    unexpected: MatchQueue<ExactKey, UnexpectedMessage>,
    /// The slots of the messages whose remote senders wait, by sender and send id.
    remote_slots: HashMap<(u32, u64), u32>,
    local_eager_bytes: u64,
    /// The sequence number of the latest entry of either queue.
    sequence: u64,
}

impl RankInbox {
    /// Removes and returns the earliest posted receive that matches a message.
    pub fn match_posted(&mut self, envelope: &Envelope) -> Option<PostedReceive> {
        let slot = self.find_posted_slot(envelope)?;
        self.remove_posted(slot)
    }

    fn find_posted_slot(&self, envelope: &Envelope) -> Option<u32> {
        let Envelope { context, source, tag } = *envelope;
        let mut first = self.posted.first(&(context, Some(source), Some(tag)));
        if self.wildcard_count > 0 {
            for key in
                [(context, None, Some(tag)), (context, Some(source), None), (context, None, None)]
            {
                first = [first, self.posted.first(&key)].into_iter().flatten().min();
            }
        }
        first.map(|(_, slot)| slot)
    }

    /// Enqueues a receive that matches no message, and returns its slot. Gives the receive back if
    /// the queue is full.
    pub fn post(&mut self, posted: PostedReceive) -> Result<u32, PostedReceive> {
        debug_assert!(
            self.find_unexpected_slot(&posted.pattern).is_none(),
            "a queued message matches"
        );
        if self.posted.len() >= MAX_QUEUED {
            return Err(posted);
        }
        let MatchPattern { context, source, tag, .. } = posted.pattern;
        self.wildcard_count += usize::from(source.is_none() || tag.is_none());
        self.sequence += 1;
        Ok(self.posted.push((context, source, tag), self.sequence, posted))
    }

    /// Returns the slot of the earliest message that matches.
    fn find_unexpected_slot(&self, pattern: &MatchPattern) -> Option<u32> {
        let MatchPattern { context, source, tag, .. } = *pattern;
        if let (Some(source), Some(tag)) = (source, tag) {
            return self.unexpected.first(&(context, source, tag)).map(|(_, slot)| slot);
        }
        self.unexpected.first_where(|&(context, source, tag)| {
            pattern.matches(&Envelope { context, source, tag })
        })
    }

    /// Describes the earliest message that matches.
    pub fn find(&self, pattern: &MatchPattern) -> Option<ProbeResult> {
        let found = self.unexpected.get(self.find_unexpected_slot(pattern)?)?;
        Some(ProbeResult { envelope: found.envelope, bytes: found.bytes() })
    }

    /// Removes and returns the earliest message that matches.
    pub fn match_unexpected(&mut self, pattern: &MatchPattern) -> Option<UnexpectedMessage> {
        let slot = self.find_unexpected_slot(pattern)?;
        self.remove_unexpected(slot)
    }

    /// Returns the number of posted receives and of unexpected messages.
    pub fn lengths(&self) -> (usize, usize) {
        (self.posted.len(), self.unexpected.len())
    }

    pub fn has_no_posted(&self) -> bool {
        self.posted.len() == 0
    }

    /// Whether both queues are empty.
    pub fn is_empty(&self) -> bool {
        self.has_no_posted() && self.unexpected.len() == 0
    }

    /// Whether the unexpected-message queue can take another message.
    pub fn has_capacity(&self) -> bool {
        self.unexpected.len() < MAX_QUEUED
    }

    /// Whether a local eager payload of this size fits within the limit.
    pub fn can_buffer(&self, bytes: u64) -> bool {
        self.local_eager_bytes.saturating_add(bytes + MESSAGE_OVERHEAD) <= MAX_LOCAL_EAGER_BYTES
    }

    /// Enqueues a message that matches no receive, and returns its slot. Gives the message back if
    /// the queue is full, unless it was sent on credit.
    pub fn enqueue(&mut self, message: UnexpectedMessage) -> Result<u32, UnexpectedMessage> {
        if message.credit == 0 && !self.has_capacity() {
            return Err(message);
        }
        Ok(self.enqueue_admitted(message))
    }

    /// Enqueues a message that has already been admitted, regardless of the limit.
    pub fn enqueue_admitted(&mut self, message: UnexpectedMessage) -> u32 {
        debug_assert!(
            self.find_posted_slot(&message.envelope).is_none(),
            "a posted receive matches"
        );
        let Envelope { context, source, tag } = message.envelope;
        self.local_eager_bytes += message.local_eager_bytes();
        self.sequence += 1;
        let remote_key = (message.send_id > 0).then_some((message.from, message.send_id));
        let slot = self.unexpected.push((context, source, tag), self.sequence, message);
        if let Some(key) = remote_key {
            self.remote_slots.insert(key, slot);
        }
        slot
    }

    /// Removes a posted receive, if the slot still holds this request.
    pub fn cancel_receive(
        &mut self,
        slot: u32,
        request: &Arc<RankRequest>,
    ) -> Option<PostedReceive> {
        let is_same_request = |posted: &PostedReceive| Arc::ptr_eq(&posted.request, request);
        self.posted.get(slot).is_some_and(is_same_request).then(|| self.remove_posted(slot))?
    }

    /// Removes the message of a local sender, if the slot still holds this request.
    pub fn cancel_local_send(
        &mut self,
        slot: u32,
        request: &Arc<RankRequest>,
    ) -> Option<UnexpectedMessage> {
        let is_same_request = |message: &UnexpectedMessage| {
            message.request.as_ref().is_some_and(|known| Arc::ptr_eq(known, request))
        };
        self.unexpected.get(slot).filter(|message| is_same_request(message))?;
        self.remove_unexpected(slot)
    }

    /// Removes the message of a remote sender.
    pub fn cancel_remote_send(&mut self, from: u32, send_id: u64) -> Option<UnexpectedMessage> {
        let slot = *self.remote_slots.get(&(from, send_id))?;
        self.remove_unexpected(slot)
    }

    /// Attaches a payload that arrived after its envelope, and the credit that it cost. Returns
    /// `false` if the message is no longer queued, already has its payload, or has a different
    /// size.
    pub fn attach_payload(&mut self, from: u32, send_id: u64, bytes: Bytes, credit: u64) -> bool {
        let slot = self.remote_slots.get(&(from, send_id));
        let Some(message) = slot.and_then(|slot| self.unexpected.get_mut(*slot)) else {
            return false;
        };
        match message.body {
            MessageBody::Remote(size, _) if size == bytes.len() as u64 => {
                (message.body, message.credit) = (MessageBody::Host(bytes), credit);
                true
            }
            _ => false,
        }
    }

    /// Turns a restored message, given its sender and send id, into that of a sender on this node.
    /// Returns its slot, or `None` if there is no such message.
    pub fn make_local(
        &mut self,
        send: (u32, u64),
        body: Option<MessageBody>,
        request: Option<Arc<RankRequest>>,
    ) -> Option<u32> {
        let slot = self.remote_slots.remove(&send)?;
        let message = self.unexpected.get_mut(slot)?;
        if let MessageBody::Remote(..) = message.body {
            message.body = body?;
            self.local_eager_bytes += message.local_eager_bytes();
        }
        (message.request, message.send_id) = (request, 0);
        Some(slot)
    }

    /// Returns both queues, oldest first.
    pub fn in_order(&self) -> (Vec<&PostedReceive>, Vec<&UnexpectedMessage>) {
        #[rustfmt::skip]
        let Self {
            posted, unexpected,
            // A checkpoint omits these, because filling the queues rebuilds them.
            wildcard_count: _, remote_slots: _, local_eager_bytes: _, sequence: _,
        } = self;
        (posted.in_order(|_| true), unexpected.in_order(|_| true))
    }

    /// Returns the messages for which a local sender waits, oldest first.
    pub fn waiting_sends_of(&self, from: u32) -> Vec<&UnexpectedMessage> {
        self.unexpected.in_order(|message| message.from == from && message.request.is_some())
    }

    pub fn unexpected(&self) -> impl Iterator<Item = &UnexpectedMessage> {
        self.unexpected.values()
    }

    pub fn posted(&self) -> impl Iterator<Item = &PostedReceive> {
        self.posted.values()
    }

    /// Removes the receives that satisfy a predicate.
    pub fn drain_posted(
        &mut self,
        predicate: impl Fn(&PostedReceive) -> bool,
    ) -> Vec<PostedReceive> {
        let drained = self.posted.drain_where(predicate);
        self.wildcard_count -= drained.iter().filter(|posted| has_wildcard(posted)).count();
        drained
    }

    /// Removes the messages that satisfy a predicate.
    pub fn drain_unexpected(
        &mut self,
        predicate: impl Fn(&UnexpectedMessage) -> bool,
    ) -> Vec<UnexpectedMessage> {
        let drained = self.unexpected.drain_where(predicate);
        drained.iter().for_each(|message| self.account_removal(message));
        drained
    }

    fn remove_posted(&mut self, slot: u32) -> Option<PostedReceive> {
        let posted = self.posted.remove(slot)?;
        self.wildcard_count -= usize::from(has_wildcard(&posted));
        debug_assert!(
            self.wildcard_count <= self.posted.len(),
            "the wildcard count is out of sync"
        );
        Some(posted)
    }

    fn remove_unexpected(&mut self, slot: u32) -> Option<UnexpectedMessage> {
        let message = self.unexpected.remove(slot)?;
        self.account_removal(&message);
        debug_assert!(
            self.unexpected.len() > 0 || self.local_eager_bytes == 0,
            "eager bytes were leaked"
        );
        Some(message)
    }

    fn account_removal(&mut self, message: &UnexpectedMessage) {
        self.local_eager_bytes -= message.local_eager_bytes();
        if message.send_id > 0 {
            self.remote_slots.remove(&(message.from, message.send_id));
        }
    }
}

fn has_wildcard(posted: &PostedReceive) -> bool {
    posted.pattern.source.is_none() || posted.pattern.tag.is_none()
}

#[cfg(test)]
#[path = "inbox_tests.rs"]
mod tests;
