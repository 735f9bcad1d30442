//! Propagates one rank's error in a collective.
//!
//! When a rank abandons a collective, receives from it in that collective fail with its error, and
//! messages to it are discarded and completed. The collective thus fails on all ranks that depend
//! on that rank, and nothing else is affected.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::failure::is_collective;
use super::inbox::{PostedReceive, UnexpectedMessage};
use super::world::{RankWorld, fail_all};
use super::{Envelope, MatchPattern, RequestStatus};
use crate::mpi::constants as c;
use crate::wire::mpi::MpiTold;

/// The most entries that are remembered. The oldest are evicted first.
const MOST: usize = 1 << 12;
/// The bits of a tag that number a communicator's collectives. The others distinguish messages
/// within one collective.
const NUMBER: i32 = 0x3fff_ffff;

/// A context, the number of a collective in it, and a world rank.
type CollectivePart = (u64, i32, u32);

/// The ranks that have abandoned a collective, with their error classes.
#[derive(Debug, Default)]
pub struct FailedCollectives {
    known: HashMap<CollectivePart, i32>,
    order: VecDeque<CollectivePart>,
}

impl FailedCollectives {
    /// Returns `false` if the entry is already known.
    fn add(&mut self, part: CollectivePart, class: i32) -> bool {
        if self.known.contains_key(&part) {
            return false;
        }
        if self.order.len() >= MOST
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
        self.order.push_back(part);
        self.known.insert(part, class);
        debug_assert_eq!(self.known.len(), self.order.len(), "the eviction queue is out of sync");
        true
    }

    /// Returns the error class, if the rank has abandoned this collective.
    fn of(&self, context: u64, tag: i32, rank: u32) -> Option<i32> {
        self.known.get(&(context, tag & NUMBER, rank)).copied()
    }

    /// Returns the error class, if the source of a receive has abandoned its collective.
    pub fn no_receive(&self, pattern: &MatchPattern) -> Option<i32> {
        if self.known.is_empty() || !is_collective(pattern.context) {
            return None;
        }
        self.of(pattern.context, pattern.tag?, pattern.world_source?)
    }
}

impl RankWorld {
    /// Returns the error class, if the rank has abandoned this collective.
    pub(super) fn has_left_collective(&self, rank: u32, context: u64, tag: i32) -> Option<i32> {
        if !self.trouble.load(Ordering::Acquire) {
            return None;
        }
        self.fate.lock().left_collectives.of(context, tag, rank)
    }

    /// Whether the receiver of a message has abandoned its collective. If the receiver is local,
    /// call this with its inbox locked.
    pub(super) fn is_idle(&self, to: u32, envelope: &Envelope) -> bool {
        is_collective(envelope.context)
            && self.has_left_collective(to, envelope.context, envelope.tag).is_some()
    }

    /// Records that a local rank has abandoned a collective, and notifies the other nodes.
    pub(super) fn leave_collective(
        self: &Arc<Self>,
        rank: u32,
        context: u64,
        tag: i32,
        class: i32,
    ) {
        if self.left_collective(rank, context, tag, class) {
            self.tell_all(&MpiTold::Parted(rank, context, tag & NUMBER, class));
        }
    }

    /// Records that a rank on any node has abandoned a collective, and completes the local requests
    /// that depend on it. Returns `false` if nothing has changed.
    pub(super) fn left_collective(
        self: &Arc<Self>,
        rank: u32,
        context: u64,
        tag: i32,
        class: i32,
    ) -> bool {
        if !is_collective(context) {
            return false;
        }
        let class =
            if (1..=c::MPI_ERR_LASTCODE).contains(&class) { class } else { c::MPI_ERR_OTHER };
        if !self.fate.lock().left_collectives.add((context, tag & NUMBER, rank), class) {
            return false;
        }
        self.trouble.store(true, Ordering::Release);
        for (receiver, place) in self.places_here() {
            let of = |other_context: u64, other_tag: Option<i32>| {
                other_context == context
                    && other_tag.is_some_and(|other| other & NUMBER == tag & NUMBER)
            };
            let its = |posted: &PostedReceive| {
                of(posted.pattern.context, posted.pattern.tag)
                    && (receiver == rank || posted.pattern.world_source == Some(rank))
            };
            let to_it = |message: &UnexpectedMessage| {
                receiver == rank && of(message.envelope.context, Some(message.envelope.tag))
            };
            let mut inbox = place.inbox.lock();
            let (posted, sent) = (inbox.drain_posted(its), inbox.drain_unexpected(to_it));
            drop(inbox);
            fail_all(posted, Vec::new(), class);
            sent.iter().for_each(|message| self.settle(receiver, message, RequestStatus::EMPTY));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_known_by_their_number_and_the_oldest_are_forgotten() {
        let mut left = FailedCollectives::default();
        assert!(left.add((3, 7, 1), 15));
        assert!(!left.add((3, 7, 1), 16), "the first error should be kept");
        let pattern = |context, tag, rank| MatchPattern {
            context,
            source: Some(0),
            world_source: Some(rank),
            tag: Some(tag),
        };
        assert_eq!(left.no_receive(&pattern(3, 7, 1)), Some(15));
        assert_eq!(left.no_receive(&pattern(3, 7 | 1 << 30, 1)), Some(15));
        for other in [pattern(5, 7, 1), pattern(3, 8, 1), pattern(3, 7, 2), pattern(2, 7, 1)] {
            assert_eq!(left.no_receive(&other), None);
        }
        for number in 0..MOST {
            left.add((5, i32::try_from(number).unwrap(), 0), 15);
        }
        assert_eq!(left.no_receive(&pattern(3, 7, 1)), None);
        assert_eq!((left.known.len(), left.order.len()), (MOST, MOST));
    }
}
