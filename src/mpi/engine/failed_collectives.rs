//! Propagates one rank's error in a collective.
//!
//! When a rank abandons a collective, receives from it in that collective fail with its error, and
//! messages to it are discarded and completed. The collective thus fails on all ranks that depend
//! on that rank, and nothing else is affected.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use faasm_wire::mpi::MpiMessageKind;

use super::failure::is_collective;
use super::inbox::{PostedReceive, UnexpectedMessage};
use super::world::{RankWorld, fail_all};
use super::{Envelope, MatchPattern, RequestStatus};
use crate::constants as c;

/// The most entries that are remembered. The oldest are evicted first.
const MAX_ENTRIES: usize = 1 << 12;
/// The bits of a tag that number a communicator's collectives. The others distinguish messages
/// within one collective.
const SEQUENCE_MASK: i32 = 0x3fff_ffff;

/// A context, the number of a collective in it, and a world rank.
type AbandonedKey = (u64, i32, u32);

/// The ranks that have abandoned a collective, with their error classes.
#[derive(Debug, Default)]
pub struct FailedCollectives {
    errors: HashMap<AbandonedKey, i32>,
    order: VecDeque<AbandonedKey>,
}

impl FailedCollectives {
    /// Returns `false` if the entry is already known.
    fn add(&mut self, key: AbandonedKey, class: i32) -> bool {
        if self.errors.contains_key(&key) {
            return false;
        }
        if self.order.len() >= MAX_ENTRIES
            && let Some(oldest) = self.order.pop_front()
        {
            self.errors.remove(&oldest);
        }
        self.order.push_back(key);
        self.errors.insert(key, class);
        debug_assert_eq!(self.errors.len(), self.order.len(), "the eviction queue is out of sync");
        true
    }

    /// Returns the error class, if the rank has abandoned this collective.
    fn get(&self, context: u64, tag: i32, rank: u32) -> Option<i32> {
        self.errors.get(&(context, tag & SEQUENCE_MASK, rank)).copied()
    }

    /// Returns the error class, if the source of a receive has abandoned its collective.
    pub fn receive_error(&self, pattern: &MatchPattern) -> Option<i32> {
        if self.errors.is_empty() || !is_collective(pattern.context) {
            return None;
        }
        self.get(pattern.context, pattern.tag?, pattern.world_source?)
    }
}

impl RankWorld {
    /// Returns the error class, if the rank has abandoned this collective.
    pub(super) fn collective_error(&self, rank: u32, context: u64, tag: i32) -> Option<i32> {
        self.lock_failures()?.abandoned_collectives.get(context, tag, rank)
    }

    /// Whether the receiver of a message has abandoned its collective. If the receiver is local,
    /// call this with its inbox locked.
    pub(super) fn is_abandoned_by(&self, to: u32, envelope: &Envelope) -> bool {
        is_collective(envelope.context)
            && self.collective_error(to, envelope.context, envelope.tag).is_some()
    }

    /// Records that a local rank has abandoned a collective, and notifies the other nodes.
    pub(super) fn abandon_collective(
        self: &Arc<Self>,
        rank: u32,
        context: u64,
        tag: i32,
        class: i32,
    ) {
        if is_collective(context) && self.collective_error(rank, context, tag).is_none() {
            // This comes first, because a local rank may exit as soon as it sees the error.
            let sequence = tag & SEQUENCE_MASK;
            self.broadcast(&MpiMessageKind::CollectiveFailed(rank, context, sequence, class));
            self.on_collective_abandoned(rank, context, tag, class);
        }
    }

    /// Records that a rank on any node has abandoned a collective, and completes the local requests
    /// that depend on it.
    pub(super) fn on_collective_abandoned(
        self: &Arc<Self>,
        rank: u32,
        context: u64,
        tag: i32,
        class: i32,
    ) {
        if !is_collective(context) {
            return;
        }
        let class =
            if (1..=c::MPI_ERR_LASTCODE).contains(&class) { class } else { c::MPI_ERR_OTHER };
        let key = (context, tag & SEQUENCE_MASK, rank);
        if !self.failures.lock().abandoned_collectives.add(key, class) {
            return;
        }
        self.has_failures.store(true, Ordering::Release);
        for (receiver, local) in self.local_ranks() {
            let is_same_collective = |other_context: u64, other_tag: Option<i32>| {
                other_context == context
                    && other_tag.is_some_and(|other| other & SEQUENCE_MASK == tag & SEQUENCE_MASK)
            };
            let is_affected = |posted: &PostedReceive| {
                is_same_collective(posted.pattern.context, posted.pattern.tag)
                    && (receiver == rank || posted.pattern.world_source == Some(rank))
            };
            let is_to_rank = |message: &UnexpectedMessage| {
                receiver == rank
                    && is_same_collective(message.envelope.context, Some(message.envelope.tag))
            };
            let mut inbox = local.mailbox.lock();
            let (posted, sent) =
                (inbox.drain_posted(is_affected), inbox.drain_unexpected(is_to_rank));
            drop(inbox);
            for message in sent {
                self.acknowledge_message(receiver, &message);
                if let Some(sender) = message.request {
                    sender.complete(RequestStatus::EMPTY, None);
                }
            }
            fail_all(posted, Vec::new(), class);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_match_by_sequence_number_and_the_oldest_are_evicted() {
        let mut abandoned = FailedCollectives::default();
        assert!(abandoned.add((3, 7, 1), 15));
        assert!(!abandoned.add((3, 7, 1), 16), "the first error should be kept");
        let pattern = |context, tag, rank| MatchPattern {
            context,
            source: Some(0),
            world_source: Some(rank),
            tag: Some(tag),
        };
        assert_eq!(abandoned.receive_error(&pattern(3, 7, 1)), Some(15));
        assert_eq!(abandoned.receive_error(&pattern(3, 7 | 1 << 30, 1)), Some(15));
        for other in [pattern(5, 7, 1), pattern(3, 8, 1), pattern(3, 7, 2), pattern(2, 7, 1)] {
            assert_eq!(abandoned.receive_error(&other), None);
        }
        for number in 0..MAX_ENTRIES {
            abandoned.add((5, i32::try_from(number).unwrap(), 0), 15);
        }
        assert_eq!(abandoned.receive_error(&pattern(3, 7, 1)), None);
        assert_eq!((abandoned.errors.len(), abandoned.order.len()), (MAX_ENTRIES, MAX_ENTRIES));
    }
}
