//! The faults of a run. The seed determines them and their times in advance.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::history::Fault;
use crate::injection::HostFault::{self, Isolate, Kill, OneWay, Pause, TwoWay};

/// The largest share of hosts with simultaneous faults, two in five, which is occasionally exceeded
/// by one.
const SHARE: usize = 2;
/// One in this many faults may break the quorum.
const RARE: u32 = 8;

/// The mix and timing of the faults in a run.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    name: &'static str,
    /// A repeated kind is chosen more often.
    kinds: &'static [HostFault],
    /// The interval between the starts of two faults, in milliseconds.
    gap: (u64, u64),
    /// How long a fault lasts, in milliseconds.
    lasts: (u64, u64),
}

const MIXED: &[HostFault] = &[Kill, Kill, Pause, OneWay, TwoWay, Isolate];
/// The first is the default. Its faults are both shorter and longer than the failure detector's
/// timeout (3 s).
const SHAPES: [Shape; 5] = [
    Shape { name: "mixed", kinds: MIXED, gap: (300, 2_500), lasts: (200, 7_000) },
    Shape { name: "flaps", kinds: &[OneWay, TwoWay, Isolate], gap: (50, 600), lasts: (100, 1_500) },
    Shape { name: "long", kinds: MIXED, gap: (3_000, 9_000), lasts: (8_000, 30_000) },
    Shape { name: "pauses", kinds: &[Pause], gap: (300, 2_000), lasts: (1_000, 12_000) },
    Shape { name: "kills", kinds: &[Kill], gap: (500, 3_000), lasts: (100, 6_000) },
];

/// Finds a shape by name. An error lists the valid names.
pub fn shape(name: &str) -> Result<Shape, String> {
    let found = SHAPES.into_iter().find(|shape| shape.name == name);
    found.ok_or_else(|| SHAPES.map(|shape| shape.name).join(", "))
}

/// The start or the end of a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub at: Duration,
    /// The index of the fault.
    pub fault: usize,
    pub starts: bool,
}

/// Generates the faults of a run. All of them end before the run does.
pub fn faults(seed: u64, shape: Shape, hosts: usize, time: Duration) -> Vec<Fault> {
    let mut random = StdRng::seed_from_u64(seed);
    let mut faults: Vec<Fault> = Vec::new();
    let mut now = Duration::from_secs(1);
    while now < time {
        let (started, busy) = (now, busy(&faults, now));
        now += Duration::from_millis(random.random_range(shape.gap.0..shape.gap.1));
        let lasts = random.random_range(shape.lasts.0..shape.lasts.1);
        let until = started + Duration::from_millis(lasts);
        let more = usize::from(random.random_ratio(1, RARE));
        let most = hosts * SHARE / 5 + usize::from(hosts < 5) + more;
        let free: Vec<usize> = (1..=hosts).filter(|host| !busy.contains(host)).collect();
        let kind = *shape.kinds.choose(&mut random).expect("the list should not be empty");
        let wanted = kind.host_count();
        // A cut link counts as a fault of one of its two hosts.
        let chosen: Vec<usize> = free.choose_multiple(&mut random, wanted).copied().collect();
        if chosen.len() == wanted && busy.len() < most && until < time {
            faults.push(Fault { kind, hosts: chosen, from: started, until });
        }
    }
    faults
}

/// The hosts that have a fault at this time, or are about to.
fn busy(faults: &[Fault], now: Duration) -> Vec<usize> {
    let active = faults.iter().filter(|fault| fault.until > now);
    active.flat_map(|fault| fault.hosts.clone()).collect()
}

/// The steps that inject and heal the faults, in order.
pub fn steps(faults: &[Fault]) -> Vec<Step> {
    let mut steps = Vec::new();
    for (index, fault) in faults.iter().enumerate() {
        steps.push(Step { at: fault.from, fault: index, starts: true });
        steps.push(Step { at: fault.until, fault: index, starts: false });
    }
    steps.sort_by_key(|step| step.at);
    steps
}

#[test]
fn a_seed_gives_one_plan_that_is_bounded_and_has_every_kind() {
    let time = Duration::from_secs(120);
    let plan = faults(7, SHAPES[0], 5, time);
    assert_eq!(plan, faults(7, SHAPES[0], 5, time));
    assert_ne!(plan, faults(8, SHAPES[0], 5, time));
    for shape in SHAPES {
        let plan = faults(7, shape, 5, 5 * time);
        assert!(plan.len() > 10, "{} faults of {}", plan.len(), shape.name);
        assert!(plan.iter().all(|fault| shape.kinds.contains(&fault.kind)));
    }
    for kind in [Kill, Pause, OneWay, TwoWay, Isolate] {
        assert!(plan.iter().any(|fault| fault.kind == kind), "no {kind:?}");
    }
    assert!(plan.iter().all(|fault| fault.from < fault.until && fault.until < time));
    assert_eq!(steps(&plan).len(), 2 * plan.len());
}
