//! The network of a deterministic simulation: its faults, and the delays of its packets.
//!
//! Times are in microseconds. A change to the order of the random draws changes the run of every
//! seed, including the seeds that regression tests name.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use rand::Rng;
use rand::rngs::StdRng;

/// The uniform distributions from which a network draws its delays.
#[derive(Debug, Clone)]
pub struct NetworkDelays {
    pub normal: Range<u64>,
    /// The delay of a packet that is delayed or retransmitted.
    pub late: Range<u64>,
    /// The delay of a duplicate, if its distribution differs from that of the original.
    pub duplicate: Option<Range<u64>>,
    /// The fixed delay from a node to itself, if such packets are exempt from faults.
    pub loopback: Option<u64>,
    /// Whether [`SimNetwork::arrivals`] preserves the order of the normal packets on each link.
    pub is_ordered: bool,
}

/// A network between nodes that are identified by `N`. The simulation queues the packets itself.
#[derive(Debug, Clone)]
pub struct SimNetwork<N> {
    /// Packets lost, per thousand.
    pub loss: u32,
    /// Packets duplicated, per thousand.
    pub duplicated: u32,
    /// Packets delayed enough to be reordered, per thousand.
    pub delayed: u32,
    /// Directed links that deliver no packets.
    pub cut: BTreeSet<(N, N)>,
    delays: NetworkDelays,
    /// When the last ordered packet on each link arrives.
    last_arrivals: BTreeMap<(N, N), u64>,
}

impl<N: Copy + Ord> SimNetwork<N> {
    /// Creates a network without faults.
    pub fn new(delays: NetworkDelays) -> Self {
        Self {
            loss: 0,
            duplicated: 0,
            delayed: 0,
            cut: BTreeSet::new(),
            delays,
            last_arrivals: BTreeMap::new(),
        }
    }

    /// The arrival times of a packet that is sent now. Empty if it is lost or its link is cut.
    pub fn arrivals(&mut self, from: N, to: N, now: u64, rng: &mut StdRng) -> Vec<u64> {
        if let Some(delay) = self.delays.loopback.filter(|_| from == to) {
            return vec![now + delay];
        }
        if self.cut.contains(&(from, to)) || chance(self.loss, rng) {
            return Vec::new();
        }
        let is_duplicated = chance(self.duplicated, rng);
        let is_late = chance(self.delayed, rng);
        let range = if is_late { &self.delays.late } else { &self.delays.normal };
        let mut at = now + rng.random_range(range.clone());
        if self.delays.is_ordered && !is_late {
            let last = self.last_arrivals.entry((from, to)).or_default();
            at = at.max(*last + 1);
            *last = at;
        }
        let mut arrivals = vec![at];
        if is_duplicated {
            arrivals.push(now + self.duplicate_delay(range, rng));
        }
        arrivals
    }

    /// The delays of a datagram and of its duplicate. Empty if it is lost. The caller checks the
    /// link when the datagram arrives.
    pub fn datagram_delays(&self, rng: &mut StdRng) -> Vec<u64> {
        let is_lost = chance(self.loss, rng);
        let mut delays = vec![rng.random_range(self.delays.normal.clone())];
        if is_lost {
            return Vec::new();
        }
        if chance(self.duplicated, rng) {
            delays.push(self.duplicate_delay(&self.delays.normal, rng));
        }
        delays
    }

    /// The delay of a packet that is retransmitted if it is lost. The caller orders its streams,
    /// and checks the link when the packet arrives.
    pub fn reliable_delay(&self, rng: &mut StdRng) -> u64 {
        let is_lost = chance(self.loss, rng);
        let delay = rng.random_range(self.delays.normal.clone());
        if is_lost { delay + rng.random_range(self.delays.late.clone()) } else { delay }
    }

    fn duplicate_delay(&self, original: &Range<u64>, rng: &mut StdRng) -> u64 {
        rng.random_range(self.delays.duplicate.as_ref().unwrap_or(original).clone())
    }

    /// Whether the links between two nodes work in both directions.
    pub fn is_connected(&self, a: N, b: N) -> bool {
        !self.cut.contains(&(a, b)) && !self.cut.contains(&(b, a))
    }

    /// Cuts all links between `side` and the other nodes.
    pub fn partition(&mut self, side: &[N], all: &[N]) {
        for other in all.iter().filter(|other| !side.contains(other)) {
            for node in side {
                self.cut.extend([(*node, *other), (*other, *node)]);
            }
        }
    }

    /// Cuts the links to a node, those from it, or both.
    pub fn isolate(&mut self, node: N, all: &[N], inward: bool, outward: bool) {
        for other in all.iter().filter(|other| **other != node) {
            if inward {
                self.cut.insert((*other, node));
            }
            if outward {
                self.cut.insert((node, *other));
            }
        }
    }

    /// Removes all faults.
    pub fn heal(&mut self) {
        self.loss = 0;
        self.duplicated = 0;
        self.delayed = 0;
        self.cut.clear();
    }
}

fn chance(per_thousand: u32, rng: &mut StdRng) -> bool {
    rng.random_range(0..1000) < per_thousand
}
