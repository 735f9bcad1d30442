//! Counts the traffic that one rank sends, by destination.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use faasm_types::id::NodeId;
use faasm_wire::jobs::{MAX_RANKS_FOR_RANK_TRAFFIC, SentTraffic};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct SentCounters {
    /// One entry for each initial rank, allocated on the first send.
    initial: OnceLock<Box<[SentCounts]>>,
    /// The traffic to spawned ranks, with their nodes.
    spawned: Mutex<Vec<(NodeId, SentTraffic)>>,
    /// Set while the rank sends only the messages of its restore, which do not count.
    is_restoring: AtomicBool,
}

#[derive(Debug, Default)]
struct SentCounts {
    messages: AtomicU64,
    bytes: AtomicU64,
}

impl SentCounters {
    /// Counts one message to one of the job's `initial_ranks`.
    pub fn record(&self, to: u32, initial_ranks: usize, bytes: u64) {
        if let Some(sent) = self.initial(initial_ranks).get(to as usize) {
            // These atomics are cheap, because there is rarely more than one writer.
            sent.messages.fetch_add(1, Ordering::Relaxed);
            sent.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
    }

    /// Counts one message to a spawned rank. A job that has started many ranks reports its traffic
    /// by node, so the later ranks of a node share one entry, which bounds the table.
    pub fn record_spawned(&self, to: u32, node: NodeId, bytes: u64) {
        let is_late = |rank: u32| rank >= MAX_RANKS_FOR_RANK_TRAFFIC;
        let mut all = self.spawned.lock();
        let found = all.iter_mut().find(|(host, sent)| {
            sent.to == to || (is_late(to) && is_late(sent.to) && *host == node)
        });
        match found {
            Some((_, sent)) => {
                (sent.messages, sent.bytes) = (sent.messages + 1, sent.bytes.saturating_add(bytes));
            }
            None => all.push((node, SentTraffic { to, messages: 1, bytes })),
        }
    }

    /// Replaces the counts of the `initial_ranks` with those that [`Self::totals`] has returned.
    pub fn restore(&self, totals: &[SentTraffic], initial_ranks: usize) {
        let mut totals = totals.iter().peekable();
        for (to, sent) in (0..).zip(self.initial(initial_ranks)) {
            let total = totals.next_if(|total| total.to == to);
            sent.messages.store(total.map_or(0, |total| total.messages), Ordering::Relaxed);
            sent.bytes.store(total.map_or(0, |total| total.bytes), Ordering::Relaxed);
        }
    }

    pub fn set_restoring(&self, is_restoring: bool) {
        self.is_restoring.store(is_restoring, Ordering::Relaxed);
    }

    pub fn is_restoring(&self) -> bool {
        self.is_restoring.load(Ordering::Relaxed)
    }

    fn initial(&self, ranks: usize) -> &[SentCounts] {
        self.initial.get_or_init(|| (0..ranks).map(|_| SentCounts::default()).collect())
    }

    /// Returns the destinations that have received messages, in ascending order.
    pub fn totals(&self) -> Vec<SentTraffic> {
        let initial = (0..).zip(self.initial.get().into_iter().flatten());
        let initial = initial.map(|(to, sent)| SentTraffic {
            to,
            messages: sent.messages.load(Ordering::Relaxed),
            bytes: sent.bytes.load(Ordering::Relaxed),
        });
        let mut all: Vec<_> = initial.filter(|sent| sent.messages > 0).collect();
        all.extend(self.spawned.lock().iter().map(|(_, sent)| *sent));
        all.sort_unstable_by_key(|sent| sent.to);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_ranks_of_a_node_share_an_entry() {
        let counters = SentCounters::default();
        (1..10_001).for_each(|to| counters.record_spawned(to, NodeId(u64::from(to % 2)), 3));
        let totals = counters.totals();
        assert_eq!(totals.len(), MAX_RANKS_FOR_RANK_TRAFFIC as usize - 1 + 2);
        assert_eq!(totals.iter().map(|sent| sent.bytes).sum::<u64>(), 30_000);
    }
}
