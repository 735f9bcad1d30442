//! Proposal deduplication, as in the client sessions of Ongaro's dissertation (section 6.3). A
//! resent proposal may appear in the log twice. It is executed once, and the duplicate gets the
//! cached response.

use std::collections::BTreeMap;

use crate::id::Incarnation;
use crate::wire::consensus::{CommandResponse, RequestId};

/// The maximum span of one node's pending proposal numbers. Proposers enforce it, so nobody is
/// waiting for a proposal below the window.
pub const WINDOW: u64 = 1024;

/// The responses to the last [`WINDOW`] proposals of a node's latest incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecentAnswers {
    incarnation: Incarnation,
    newest: u64,
    given: BTreeMap<u64, (u64, CommandResponse)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposalStatus {
    /// Not applied yet.
    Fresh,
    /// Already applied at this index, with this response.
    Before(u64, CommandResponse),
    /// From an earlier incarnation or below the window. Nobody is waiting for it.
    Stale,
}

impl RecentAnswers {
    pub fn new(incarnation: Incarnation) -> Self {
        Self { incarnation, newest: 0, given: BTreeMap::new() }
    }

    /// Rebuilds the cache from the output of [`RecentAnswers::list`].
    pub fn restore(
        incarnation: Incarnation,
        newest: u64,
        given: impl IntoIterator<Item = (u64, u64, CommandResponse)>,
    ) -> Self {
        let given = given.into_iter().map(|(number, index, r)| (number, (index, r))).collect();
        Self { incarnation, newest, given }
    }

    /// The latest incarnation that has proposed a command.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The highest proposal number applied for this incarnation.
    pub fn newest(&self) -> u64 {
        self.newest
    }

    /// The number, log index and response of each cached proposal, ordered by number.
    pub fn list(&self) -> impl Iterator<Item = (u64, u64, CommandResponse)> {
        self.given.iter().map(|(number, (index, response))| (*number, *index, response.clone()))
    }

    pub fn seen(&self, id: RequestId) -> ProposalStatus {
        if id.incarnation > self.incarnation {
            return ProposalStatus::Fresh;
        }
        if id.incarnation < self.incarnation {
            return ProposalStatus::Stale;
        }
        if let Some((index, response)) = self.given.get(&id.number) {
            return ProposalStatus::Before(*index, response.clone());
        }
        if id.number.saturating_add(WINDOW) <= self.newest {
            ProposalStatus::Stale
        } else {
            ProposalStatus::Fresh
        }
    }

    /// Caches the response to a [`ProposalStatus::Fresh`] proposal. A newer incarnation clears the
    /// cache.
    pub fn note(&mut self, id: RequestId, index: u64, response: CommandResponse) {
        debug_assert_eq!(self.seen(id), ProposalStatus::Fresh, "executed a proposal twice");
        if id.incarnation > self.incarnation {
            *self = Self::new(id.incarnation);
        }
        self.newest = self.newest.max(id.number);
        self.given.insert(id.number, (index, response));
        let lowest = self.newest.saturating_sub(WINDOW - 1);
        while self.given.first_key_value().is_some_and(|(number, _)| *number < lowest) {
            self.given.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::NodeId;

    fn id(incarnation: u64, number: u64) -> RequestId {
        RequestId { node: NodeId(1), incarnation: Incarnation(incarnation), number }
    }

    #[test]
    fn a_repeat_gets_the_first_answer() {
        let mut answers = RecentAnswers::new(Incarnation(1));
        assert_eq!(answers.seen(id(1, 1)), ProposalStatus::Fresh);
        answers.note(id(1, 1), 7, CommandResponse::NotFound);
        assert_eq!(answers.seen(id(1, 1)), ProposalStatus::Before(7, CommandResponse::NotFound));
        assert_eq!(answers.seen(id(1, 2)), ProposalStatus::Fresh);
    }

    #[test]
    fn numbers_may_come_in_any_order_inside_the_window() {
        let mut answers = RecentAnswers::new(Incarnation(1));
        answers.note(id(1, WINDOW), 5, CommandResponse::Done);
        assert_eq!(answers.seen(id(1, 1)), ProposalStatus::Fresh);
        answers.note(id(1, WINDOW + 1), 6, CommandResponse::Done);
        assert_eq!(answers.seen(id(1, 1)), ProposalStatus::Stale);
        assert_eq!(answers.seen(id(1, 2)), ProposalStatus::Fresh);
    }

    #[test]
    fn the_window_is_bounded() {
        let mut answers = RecentAnswers::new(Incarnation(1));
        for number in 1..=3 * WINDOW {
            answers.note(id(1, number), number, CommandResponse::Done);
        }
        assert_eq!(answers.list().count() as u64, WINDOW);
        assert_eq!(answers.seen(id(1, 2 * WINDOW)), ProposalStatus::Stale);
        assert_eq!(answers.seen(id(1, 2 * WINDOW + 1)), {
            ProposalStatus::Before(2 * WINDOW + 1, CommandResponse::Done)
        });
    }

    #[test]
    fn a_newer_life_ends_the_older_one() {
        let mut answers = RecentAnswers::new(Incarnation(1));
        answers.note(id(1, 1), 5, CommandResponse::Done);
        assert_eq!(answers.seen(id(2, 1)), ProposalStatus::Fresh);
        answers.note(id(2, 1), 6, CommandResponse::NotFound);
        assert_eq!(answers.seen(id(1, 2)), ProposalStatus::Stale);
        assert_eq!(answers.seen(id(2, 1)), ProposalStatus::Before(6, CommandResponse::NotFound));
    }
}
