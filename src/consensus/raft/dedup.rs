//! Proposal deduplication, as in the client sessions of Ongaro's dissertation (section 6.3). A
//! resent proposal may appear in the log twice. It is executed once, and the duplicate gets the
//! cached response.

use std::collections::BTreeMap;

use faasm_types::id::Incarnation;
use faasm_wire::consensus::{CommandResponse, RequestId};

/// The maximum span of one node's pending proposal numbers. Proposers enforce it, so nobody is
/// waiting for a proposal below the window.
pub const DEDUP_WINDOW: u64 = 1024;

/// The responses to the last [`DEDUP_WINDOW`] proposals of a node's latest incarnation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecentResponses {
    incarnation: Incarnation,
    highest_number: u64,
    responses: BTreeMap<u64, (u64, CommandResponse)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProposalStatus {
    /// Not applied yet.
    Fresh,
    /// Already applied at this index, with this response.
    Duplicate(u64, CommandResponse),
    /// From an earlier incarnation or below the window. Nobody is waiting for it.
    Stale,
}

impl RecentResponses {
    pub fn new(incarnation: Incarnation) -> Self {
        Self { incarnation, highest_number: 0, responses: BTreeMap::new() }
    }

    /// Rebuilds the cache from the output of [`RecentResponses::list`].
    pub fn restore(
        incarnation: Incarnation,
        highest_number: u64,
        responses: impl IntoIterator<Item = (u64, u64, CommandResponse)>,
    ) -> Self {
        let responses =
            responses.into_iter().map(|(number, index, r)| (number, (index, r))).collect();
        Self { incarnation, highest_number, responses }
    }

    /// The latest incarnation that has proposed a command.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The highest proposal number applied for this incarnation.
    pub fn highest_number(&self) -> u64 {
        self.highest_number
    }

    /// The number, log index and response of each cached proposal, ordered by number.
    pub fn list(&self) -> impl Iterator<Item = (u64, u64, CommandResponse)> {
        self.responses.iter().map(|(number, (index, response))| (*number, *index, response.clone()))
    }

    pub fn status(&self, id: RequestId) -> ProposalStatus {
        if id.incarnation > self.incarnation {
            return ProposalStatus::Fresh;
        }
        if id.incarnation < self.incarnation {
            return ProposalStatus::Stale;
        }
        if let Some((index, response)) = self.responses.get(&id.number) {
            return ProposalStatus::Duplicate(*index, response.clone());
        }
        let is_stale = id.number.saturating_add(DEDUP_WINDOW) <= self.highest_number;
        if is_stale { ProposalStatus::Stale } else { ProposalStatus::Fresh }
    }

    /// Caches the response to a [`ProposalStatus::Fresh`] proposal. A newer incarnation clears the
    /// cache.
    pub fn record(&mut self, id: RequestId, index: u64, response: CommandResponse) {
        debug_assert_eq!(self.status(id), ProposalStatus::Fresh, "executed a proposal twice");
        if id.incarnation > self.incarnation {
            *self = Self::new(id.incarnation);
        }
        self.highest_number = self.highest_number.max(id.number);
        self.responses.insert(id.number, (index, response));
        let lowest = self.highest_number.saturating_sub(DEDUP_WINDOW - 1);
        while self.responses.first_key_value().is_some_and(|(number, _)| *number < lowest) {
            self.responses.pop_first();
        }
    }
}

#[cfg(test)]
mod tests {
    use faasm_types::id::NodeId;

    use super::*;

    fn id(incarnation: u64, number: u64) -> RequestId {
        RequestId { node: NodeId(1), incarnation: Incarnation(incarnation), number }
    }

    #[test]
    fn a_duplicate_gets_the_original_response() {
        let mut responses = RecentResponses::new(Incarnation(1));
        assert_eq!(responses.status(id(1, 1)), ProposalStatus::Fresh);
        responses.record(id(1, 1), 7, CommandResponse::NotFound);
        assert_eq!(
            responses.status(id(1, 1)),
            ProposalStatus::Duplicate(7, CommandResponse::NotFound)
        );
        assert_eq!(responses.status(id(1, 2)), ProposalStatus::Fresh);
    }

    #[test]
    fn numbers_may_come_in_any_order_inside_the_window() {
        let mut responses = RecentResponses::new(Incarnation(1));
        responses.record(id(1, DEDUP_WINDOW), 5, CommandResponse::Done);
        assert_eq!(responses.status(id(1, 1)), ProposalStatus::Fresh);
        responses.record(id(1, DEDUP_WINDOW + 1), 6, CommandResponse::Done);
        assert_eq!(responses.status(id(1, 1)), ProposalStatus::Stale);
        assert_eq!(responses.status(id(1, 2)), ProposalStatus::Fresh);
    }

    #[test]
    fn the_window_is_bounded() {
        let mut responses = RecentResponses::new(Incarnation(1));
        for number in 1..=3 * DEDUP_WINDOW {
            responses.record(id(1, number), number, CommandResponse::Done);
        }
        assert_eq!(responses.list().count() as u64, DEDUP_WINDOW);
        assert_eq!(responses.status(id(1, 2 * DEDUP_WINDOW)), ProposalStatus::Stale);
        assert_eq!(responses.status(id(1, 2 * DEDUP_WINDOW + 1)), {
            ProposalStatus::Duplicate(2 * DEDUP_WINDOW + 1, CommandResponse::Done)
        });
    }

    #[test]
    fn a_newer_incarnation_supersedes_the_older_one() {
        let mut responses = RecentResponses::new(Incarnation(1));
        responses.record(id(1, 1), 5, CommandResponse::Done);
        assert_eq!(responses.status(id(2, 1)), ProposalStatus::Fresh);
        responses.record(id(2, 1), 6, CommandResponse::NotFound);
        assert_eq!(responses.status(id(1, 2)), ProposalStatus::Stale);
        assert_eq!(
            responses.status(id(2, 1)),
            ProposalStatus::Duplicate(6, CommandResponse::NotFound)
        );
    }
}
