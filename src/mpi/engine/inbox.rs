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
use super::{Envelope, MatchPattern, MemorySpan, ProbeResult, RankRequest, SendTarget};

/// The limit on each queue. Beyond it, an operation fails with `MPI_ERR_NO_MEM`.
pub const MOST_QUEUED: usize = 1 << 17;
/// The limit on eager payloads from local ranks in one inbox. Beyond it, sends use the rendezvous
/// protocol.
pub const MOST_KEPT: u64 = 8 << 20;
/// The bytes that a buffered message is charged in addition to its payload.
pub const OVERHEAD: u64 = 128;

/// A receive that is waiting for a message.
#[derive(Debug)]
pub struct PostedReceive {
    pub pattern: MatchPattern,
    pub target: SendTarget,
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
    Away(u64, u64),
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
    pub number: u64,
}

impl UnexpectedMessage {
    pub fn bytes(&self) -> u64 {
        match &self.body {
            MessageBody::Guest(span) => span.bytes(),
            MessageBody::Host(bytes) => bytes.len() as u64,
            MessageBody::Away(bytes, _) => *bytes,
        }
    }

    /// Returns the bytes that count against [`MAX_LOCAL_EAGER_BYTES`]. A remote payload counts
    /// against its sender's credit instead.
    fn kept(&self) -> u64 {
        match &self.body {
            MessageBody::Host(bytes) if self.credit == 0 => bytes.len() as u64 + OVERHEAD,
            _ => 0,
        }
    }
}

type ExactQueues = (u64, u32, i32);
type WildcardQueue = (u64, Option<u32>, Option<i32>);

/// The two matching queues of a rank.
#[derive(Debug, Default)]
pub struct RankInbox {
    posted: MatchQueue<WildcardQueue, PostedReceive>,
    /// The number of posted receives with a wildcard.
    wild: usize,
    unexpected: MatchQueue<ExactQueues, UnexpectedMessage>,
    /// The slots of the messages whose remote senders wait, by sender and send id.
    awaited: HashMap<(u32, u64), u32>,
    kept: u64,
    /// The sequence number of the latest entry of either queue.
    order: u64,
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
        if self.wild > 0 {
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
        debug_assert!(self.find_slot(&posted.pattern).is_none(), "a queued message matches");
        if self.posted.len() >= MOST_QUEUED {
            return Err(posted);
        }
        let MatchPattern { context, source, tag, .. } = posted.pattern;
        self.wild += usize::from(source.is_none() || tag.is_none());
        self.order += 1;
        Ok(self.posted.push((context, source, tag), self.order, posted))
    }

    /// Returns the slot of the earliest message that matches.
    fn find_slot(&self, pattern: &MatchPattern) -> Option<u32> {
        let MatchPattern { context, source, tag, .. } = *pattern;
        if let (Some(source), Some(tag)) = (source, tag) {
            return self.unexpected.first(&(context, source, tag)).map(|(_, slot)| slot);
        }
        self.unexpected.first_where(|&(context, source, tag)| {
            pattern.takes(&Envelope { context, source, tag })
        })
    }

    /// Describes the earliest message that matches.
    pub fn find(&self, pattern: &MatchPattern) -> Option<ProbeResult> {
        let found = self.unexpected.get(self.find_slot(pattern)?)?;
        Some(ProbeResult { envelope: found.envelope, bytes: found.bytes() })
    }

    /// Removes and returns the earliest message that matches.
    pub fn take(&mut self, pattern: &MatchPattern) -> Option<UnexpectedMessage> {
        let slot = self.find_slot(pattern)?;
        self.remove_unexpected(slot)
    }

    pub fn posted_none(&self) -> bool {
        self.posted.len() == 0
    }

    /// Whether both queues are empty.
    pub fn is_empty(&self) -> bool {
        self.posted_none() && self.unexpected.len() == 0
    }

    /// Whether the unexpected-message queue can take another message.
    pub fn has_room(&self) -> bool {
        self.unexpected.len() < MOST_QUEUED
    }

    /// Whether a local eager payload of this size fits within the limit.
    pub fn may_keep(&self, bytes: u64) -> bool {
        self.kept.saturating_add(bytes + OVERHEAD) <= MOST_KEPT
    }

    /// Enqueues a message that matches no receive, and returns its slot. Gives the message back if
    /// the queue is full, unless it was sent on credit.
    pub fn keep(&mut self, message: UnexpectedMessage) -> Result<u32, UnexpectedMessage> {
        if message.credit == 0 && !self.has_room() {
            return Err(message);
        }
        Ok(self.keep_anyway(message))
    }

    /// Enqueues a message that has already been admitted, regardless of the limit.
    pub fn keep_anyway(&mut self, message: UnexpectedMessage) -> u32 {
        debug_assert!(
            self.find_posted_slot(&message.envelope).is_none(),
            "a posted receive matches"
        );
        let Envelope { context, source, tag } = message.envelope;
        self.kept += message.kept();
        self.order += 1;
        let awaited = (message.number > 0).then_some((message.from, message.number));
        let slot = self.unexpected.push((context, source, tag), self.order, message);
        if let Some(name) = awaited {
            self.awaited.insert(name, slot);
        }
        slot
    }

    /// Removes a posted receive, if the slot still holds this request.
    pub fn withdraw(&mut self, slot: u32, request: &Arc<RankRequest>) -> Option<PostedReceive> {
        let same = |posted: &PostedReceive| Arc::ptr_eq(&posted.request, request);
        self.posted.get(slot).is_some_and(same).then(|| self.remove_posted(slot))?
    }

    /// Removes the message of a local sender, if the slot still holds this request.
    pub fn withdraw_sent(
        &mut self,
        slot: u32,
        request: &Arc<RankRequest>,
    ) -> Option<UnexpectedMessage> {
        let its = |message: &UnexpectedMessage| {
            message.request.as_ref().is_some_and(|known| Arc::ptr_eq(known, request))
        };
        self.unexpected.get(slot).is_some_and(its).then(|| self.remove_unexpected(slot))?
    }

    /// Removes the message of a remote sender.
    pub fn withdraw_away(&mut self, from: u32, number: u64) -> Option<UnexpectedMessage> {
        let slot = *self.awaited.get(&(from, number))?;
        self.remove_unexpected(slot)
    }

    /// Attaches a payload that arrived after its envelope, and the credit that it cost. Returns
    /// `false` if the message is no longer queued, already has its payload, or has a different
    /// size.
    pub fn fill(&mut self, from: u32, number: u64, bytes: Bytes, credit: u64) -> bool {
        let slot = self.awaited.get(&(from, number));
        let Some(message) = slot.and_then(|slot| self.unexpected.get_mut(*slot)) else {
            return false;
        };
        match message.body {
            MessageBody::Away(size, _) if size == bytes.len() as u64 => {
                (message.body, message.credit) = (MessageBody::Host(bytes), credit);
                true
            }
            _ => false,
        }
    }

    pub fn posted(&self) -> impl Iterator<Item = &PostedReceive> {
        self.posted.values()
    }

    /// Removes the receives that satisfy a predicate.
    pub fn drain_posted(&mut self, wanted: impl Fn(&PostedReceive) -> bool) -> Vec<PostedReceive> {
        let drained = self.posted.drain_where(wanted);
        self.wild -= drained.iter().filter(|posted| is_wild(posted)).count();
        drained
    }

    /// Removes the messages that satisfy a predicate.
    pub fn drain_unexpected(
        &mut self,
        wanted: impl Fn(&UnexpectedMessage) -> bool,
    ) -> Vec<UnexpectedMessage> {
        let drained = self.unexpected.drain_where(wanted);
        drained.iter().for_each(|message| self.gone(message));
        drained
    }

    fn remove_posted(&mut self, slot: u32) -> Option<PostedReceive> {
        let posted = self.posted.remove(slot)?;
        self.wild -= usize::from(is_wild(&posted));
        debug_assert!(self.wild <= self.posted.len(), "the wildcard count is out of sync");
        Some(posted)
    }

    fn remove_unexpected(&mut self, slot: u32) -> Option<UnexpectedMessage> {
        let message = self.unexpected.remove(slot)?;
        self.gone(&message);
        debug_assert!(self.unexpected.len() > 0 || self.kept == 0, "eager bytes were leaked");
        Some(message)
    }

    fn gone(&mut self, message: &UnexpectedMessage) {
        self.kept -= message.kept();
        if message.number > 0 {
            self.awaited.remove(&(message.from, message.number));
        }
    }
}

fn is_wild(posted: &PostedReceive) -> bool {
    posted.pattern.source.is_none() || posted.pattern.tag.is_none()
}

#[cfg(test)]
#[path = "inbox_tests.rs"]
mod tests;
