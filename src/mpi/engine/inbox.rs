//! The posted receives of a rank, and the messages that arrived before their receive. Pure: it only
//! decides which receive takes which message.
//!
//! Messages of one sender with one tag are taken in the order they came in; a receive with wild
//! cards takes the first of all that it matches; of several receives that match, the one posted
//! first takes the message.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;

use super::match_queue::MatchQueue;
use super::{Envelope, MatchPattern, MemorySpan, ProbeResult, RankRequest, SendTarget};

/// Most receives that a rank may have posted, and most messages that may wait for it: beyond this a
/// call fails with `MPI_ERR_NO_MEM`.
pub const MOST_QUEUED: usize = 1 << 17;
/// Most bytes of short messages of ranks of its own node that are kept for a rank: past this a
/// message stays with its sender, as a long one does.
pub const MOST_KEPT: u64 = 8 << 20;
/// What a kept message counts beside its bytes.
pub const OVERHEAD: u64 = 128;

/// A receive that waits for its message.
#[derive(Debug)]
pub struct PostedReceive {
    /// What it takes.
    pub pattern: MatchPattern,
    /// Where it puts that.
    pub target: SendTarget,
    /// Completed with it.
    pub request: Arc<RankRequest>,
}

/// Where a message's bytes are.
#[derive(Debug)]
pub enum MessageBody {
    /// In the memory of its sender, on this node.
    Guest(MemorySpan),
    /// With the host.
    Host(Bytes),
    /// With its sender, on another node: so many bytes, under this number.
    Away(u64, u64),
}

/// A message that waits for its receive.
#[derive(Debug)]
pub struct UnexpectedMessage {
    /// Who sent it, and how.
    pub envelope: Envelope,
    /// Its sender, by the rank in the world.
    pub from: u32,
    /// Its bytes.
    pub body: MessageBody,
    /// Completed when they are copied; the sender waits for it.
    pub request: Option<Arc<RankRequest>>,
    /// What the sender's node is told when it is taken: the credit that it gets back.
    pub credit: u64,
    /// The number under which the sender on another node waits for that; 0 if it does not.
    pub number: u64,
}

impl UnexpectedMessage {
    /// How many bytes it has.
    pub fn bytes(&self) -> u64 {
        match &self.body {
            MessageBody::Guest(span) => span.bytes(),
            MessageBody::Host(bytes) => bytes.len() as u64,
            MessageBody::Away(bytes, _) => *bytes,
        }
    }

    /// What it counts against [`MOST_KEPT`].
    fn kept(&self) -> u64 {
        match &self.body {
            MessageBody::Host(bytes) if self.credit == 0 => bytes.len() as u64 + OVERHEAD,
            _ => 0,
        }
    }
}

type ExactQueues = (u64, u32, i32);
type WildcardQueue = (u64, Option<u32>, Option<i32>);

/// A rank's posted receives, and the messages that no receive has taken yet.
#[derive(Debug, Default)]
pub struct RankInbox {
    posted: MatchQueue<WildcardQueue, PostedReceive>,
    /// Of those, the ones with a wild card.
    wild: usize,
    unexpected: MatchQueue<ExactQueues, UnexpectedMessage>,
    /// Where those are that a sender on another node waits for, by its rank and number.
    awaited: HashMap<(u32, u64), u32>,
    kept: u64,
    order: u64,
}

impl RankInbox {
    /// Takes out the receive that a message goes to.
    pub fn match_posted(&mut self, envelope: &Envelope) -> Option<PostedReceive> {
        let Envelope { context, source, tag } = *envelope;
        let mut first = self.posted.first(&(context, Some(source), Some(tag)));
        if self.wild > 0 {
            for key in
                [(context, None, Some(tag)), (context, Some(source), None), (context, None, None)]
            {
                first = [first, self.posted.first(&key)].into_iter().flatten().min();
            }
        }
        let (_, slot) = first?;
        self.remove_posted(slot)
    }

    /// Keeps a receive until its message comes; returns its slot. It is returned when there are too
    /// many.
    pub fn post(&mut self, posted: PostedReceive) -> Result<u32, PostedReceive> {
        if self.posted.len() >= MOST_QUEUED {
            return Err(posted);
        }
        let MatchPattern { context, source, tag, .. } = posted.pattern;
        self.wild += usize::from(source.is_none() || tag.is_none());
        self.order += 1;
        Ok(self.posted.push((context, source, tag), self.order, posted))
    }

    /// The message that a pattern takes: its slot.
    fn find_slot(&self, pattern: &MatchPattern) -> Option<u32> {
        let MatchPattern { context, source, tag, .. } = *pattern;
        if let (Some(source), Some(tag)) = (source, tag) {
            return self.unexpected.first(&(context, source, tag)).map(|(_, slot)| slot);
        }
        self.unexpected.first_where(|&(context, source, tag)| {
            pattern.takes(&Envelope { context, source, tag })
        })
    }

    /// The first message that a pattern takes.
    pub fn find(&self, pattern: &MatchPattern) -> Option<ProbeResult> {
        let found = self.unexpected.get(self.find_slot(pattern)?)?;
        Some(ProbeResult { envelope: found.envelope, bytes: found.bytes() })
    }

    /// Takes it out.
    pub fn take(&mut self, pattern: &MatchPattern) -> Option<UnexpectedMessage> {
        let slot = self.find_slot(pattern)?;
        self.remove_unexpected(slot)
    }

    /// Whether no receive waits.
    pub fn posted_none(&self) -> bool {
        self.posted.len() == 0
    }

    /// Whether no message waits, either.
    pub fn is_empty(&self) -> bool {
        self.posted_none() && self.unexpected.len() == 0
    }

    /// Whether another message may wait.
    pub fn has_room(&self) -> bool {
        self.unexpected.len() < MOST_QUEUED
    }

    /// Whether the host may keep so many bytes more.
    pub fn may_keep(&self, bytes: u64) -> bool {
        self.kept.saturating_add(bytes + OVERHEAD) <= MOST_KEPT
    }

    /// Keeps a message until it is asked for; returns its slot. It is returned when there are too
    /// many; what a credit was taken for always has room.
    pub fn keep(&mut self, message: UnexpectedMessage) -> Result<u32, UnexpectedMessage> {
        if message.credit == 0 && !self.has_room() {
            return Err(message);
        }
        Ok(self.keep_anyway(message))
    }

    /// The same for a message that was admitted before.
    pub fn keep_anyway(&mut self, message: UnexpectedMessage) -> u32 {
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

    /// Withdraws a posted receive.
    pub fn withdraw(&mut self, slot: u32, request: &Arc<RankRequest>) -> Option<PostedReceive> {
        let same = |posted: &PostedReceive| Arc::ptr_eq(&posted.request, request);
        self.posted.get(slot).is_some_and(same).then(|| self.remove_posted(slot))?
    }

    /// Withdraws a message whose sender waits for it.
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

    /// Withdraws a message of a sender on another node, by its number.
    pub fn withdraw_away(&mut self, from: u32, number: u64) -> Option<UnexpectedMessage> {
        let slot = *self.awaited.get(&(from, number))?;
        self.remove_unexpected(slot)
    }

    /// The bytes of a message that waits without them, and the credit that they cost; false if it
    /// does not wait, or has them.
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

    /// The receives that wait.
    pub fn posted(&self) -> impl Iterator<Item = &PostedReceive> {
        self.posted.values()
    }

    /// Takes out the receives that `wanted` wants.
    pub fn drain_posted(&mut self, wanted: impl Fn(&PostedReceive) -> bool) -> Vec<PostedReceive> {
        let drained = self.posted.drain_where(wanted);
        self.wild -= drained.iter().filter(|posted| is_wild(posted)).count();
        drained
    }

    /// Takes out the messages that `wanted` wants.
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
        Some(posted)
    }

    fn remove_unexpected(&mut self, slot: u32) -> Option<UnexpectedMessage> {
        let message = self.unexpected.remove(slot)?;
        self.gone(&message);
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
