//! The faults of a run, which its seed determines in advance.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

/// The size of the cluster.
pub const NODES: usize = 3;
/// The pause between two faults, in milliseconds. It is sometimes long enough for a full recovery.
const GAP: std::ops::Range<u64> = 300..1_500;

/// The kinds of fault. They do not overlap, because three nodes tolerate only one failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A node is killed.
    Kill,
    /// A node is paused and later resumed.
    Pause,
    /// A lock holder's node is paused until its session expires. Another call acquires the lock and
    /// writes before the first one resumes.
    Usurp,
    /// All nodes are killed at once.
    KillAll,
    /// All nodes lose power, and with it their unsynced writes.
    PowerCut,
    /// A node is disconnected from all others.
    Isolate,
    /// No packet passes from one node to another.
    OneWay,
    /// No packet passes between two nodes; both reach the third.
    TwoWay,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fault {
    pub kind: Kind,
    /// The affected node, and a second one.
    pub node: usize,
    pub other: usize,
    pub from: Duration,
    pub until: Duration,
}

impl Kind {
    /// Whether the fault can delay a call's messages. If so, a lock holder is started before it.
    pub fn delays_messages(self) -> bool {
        !matches!(self, Self::Kill | Self::KillAll | Self::PowerCut)
    }

    /// The duration in milliseconds. Half of the faults that can be long outlast a session (3 s).
    fn lasts(self, random: &mut StdRng) -> u64 {
        match self {
            Self::KillAll | Self::PowerCut => 0,
            Self::Usurp => random.random_range(5_000..6_000),
            _ if random.random_bool(0.5) => random.random_range(100..2_500),
            _ => random.random_range(5_000..7_500),
        }
    }
}

/// Draws the faults of a run, in rounds that have each kind once. The first round is complete even
/// if it takes longer than `time`.
pub fn faults(seed: u64, kinds: &[Kind], time: Duration) -> Vec<Fault> {
    let mut random = StdRng::seed_from_u64(seed);
    let (mut faults, mut now) = (Vec::new(), Duration::from_millis(500));
    loop {
        let mut round = kinds.to_vec();
        round.shuffle(&mut random);
        for kind in round {
            // Often the node that has just returned, because shards may be moving to it.
            let last = faults.last().map(|fault: &Fault| fault.node);
            let node = last.filter(|_| random.random_bool(0.5));
            let node = node.unwrap_or_else(|| random.random_range(1..=NODES));
            let other = (node + random.random_range(1..NODES) - 1) % NODES + 1;
            let from = now;
            let until = from + Duration::from_millis(kind.lasts(&mut random));
            if until > time && faults.len() >= kinds.len() {
                return faults;
            }
            faults.push(Fault { kind, node, other, from, until });
            now = until + Duration::from_millis(random.random_range(GAP));
        }
    }
}

#[test]
fn a_seed_gives_one_plan_with_one_fault_at_a_time() {
    let kinds = [Kind::Kill, Kind::Usurp, Kind::KillAll, Kind::PowerCut, Kind::TwoWay];
    let time = Duration::from_secs(100);
    let plan = faults(7, &kinds, time);
    assert_eq!(plan, faults(7, &kinds, time));
    assert_ne!(plan, faults(8, &kinds, time));
    assert!(plan.windows(2).all(|pair| pair[0].until < pair[1].from));
    assert!(plan.iter().all(|fault| fault.node != fault.other && fault.until <= time));
    for kind in kinds {
        assert!(plan.iter().any(|fault| fault.kind == kind), "no {kind:?}");
    }
}

#[test]
fn the_shortest_plan_has_every_kind() {
    let kinds = [Kind::Kill, Kind::Usurp, Kind::PowerCut];
    let plan = faults(7, &kinds, Duration::ZERO);
    assert!(kinds.iter().all(|kind| plan.iter().any(|fault| fault.kind == *kind)), "{plan:?}");
}
