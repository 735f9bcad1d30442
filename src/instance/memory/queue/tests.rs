//! The queue on a simulated node with a budget of 500 MiB.

use std::time::Duration;

use faasm_types::id::FunctionKey;

use super::deadlock::{
    BYSTANDER_GRACE, DEPENDENCY_GRACE, RECLAIM_GRACE, SPILL_GRACE, UNRELATED_PARENT_GRACE,
};
use super::*;
use crate::activity::WaitKind;
use MemoryDecision::{Deny, Grant, GrantFromHeadroom};

const MIB: u64 = 1 << 20;
const CAPACITY: u64 = 500 * MIB;
const TICK: Duration = Duration::from_millis(50);
const AT_ONCE: Duration = Duration::ZERO;

struct SimulatedNode {
    queue: MemoryQueue,
    status: HashMap<HolderId, HolderStatus>,
    now: Instant,
    spillable: u64,
}

impl SimulatedNode {
    fn new() -> Self {
        Self {
            queue: MemoryQueue::default(),
            status: HashMap::new(),
            now: Instant::now(),
            spillable: 0,
        }
    }

    /// Adds a call that already holds `mib`.
    fn call(&mut self, user: &str, depth: u32, mib: u64) -> HolderId {
        let group = PeerGroup { function: FunctionKey::new(user, "f").unwrap(), depth };
        let id = self.queue.add(group, 1 << 30, self.now);
        self.request(id, mib);
        self.queue.apply(id, Grant, self.now);
        id
    }

    fn request(&mut self, id: HolderId, mib: u64) {
        self.queue.request(id, MemoryRequest { bytes: mib * MIB, is_reservation: false }, self.now);
    }

    fn reserve(&mut self, id: HolderId, mib: u64) {
        self.queue.request(id, MemoryRequest { bytes: mib * MIB, is_reservation: true }, self.now);
    }

    fn block(&mut self, id: HolderId, kind: WaitKind) {
        self.status.entry(id).or_default().dependency = Some(kind);
    }

    fn tick(&mut self) -> Vec<(HolderId, MemoryDecision)> {
        let used: u64 = self.queue.holders.values().map(|holder| holder.size).sum();
        let available = CAPACITY.checked_sub(used).expect("grants should fit the budget");
        let spillable = self.spillable;
        let supply = MemorySupply {
            available,
            capacity: CAPACITY,
            max_capacity: CAPACITY + spillable,
            spillable,
        };
        let status = |id| self.status.get(&id).copied().unwrap_or_default();
        let decisions = self.queue.decide(supply, status, self.now);
        decisions.iter().for_each(|(id, decision)| self.queue.apply(*id, *decision, self.now));
        self.now += TICK;
        decisions
    }

    /// The next decisions within 100 s, and the time until them.
    fn next(&mut self) -> Option<(Duration, Vec<(HolderId, MemoryDecision)>)> {
        (0..2000).map(|ticks| (TICK * ticks, self.tick())).find(|(_, it)| !it.is_empty())
    }
}

/// Runs 30 calls side by side, and returns how many fail. In each step, a call requests some MiB
/// and then pauses for some ticks.
fn failures(steps: &[(u64, u32)]) -> usize {
    let mut node = SimulatedNode::new();
    let parent = node.call("alice", 0, 20);
    node.block(parent, WaitKind::Child);
    let mut calls: BTreeMap<_, _> =
        (0..30).map(|_| (node.call("alice", 1, 0), (steps.iter(), 0))).collect();
    let mut failed = 0;
    for _ in 0..100_000 {
        calls.retain(|id, (steps, pause)| {
            if node.queue.holders[id].request.is_some() {
                return true;
            }
            if *pause > 0 {
                *pause -= 1;
            } else if let Some((mib, ticks)) = steps.next() {
                node.request(*id, *mib);
                *pause = *ticks;
            } else {
                node.queue.note_progress(*id);
                node.queue.remove(*id, node.now);
                return false;
            }
            true
        });
        if calls.is_empty() {
            return failed;
        }
        for (id, _) in node.tick().into_iter().filter(|(_, decision)| *decision == Deny) {
            calls.insert(id, ([].iter(), 0));
            failed += 1;
        }
    }
    panic!("{} calls never completed", calls.len());
}

#[test]
fn calls_that_need_less_than_half_of_the_budget_do_not_deadlock() {
    assert_eq!(failures(&[(1, 0); 100]), 0, "small steps");
    assert_eq!(failures(&[(10, 0); 24]), 0, "almost half");
    assert_eq!(failures(&[(30, 100), (100, 20)]), 0, "a sleep before the growth");
    assert_eq!(failures(&[(30, 0), (100, 400), (5, 0)]), 0, "a result after a long sleep");
}

#[test]
fn calls_of_any_size_complete_if_they_request_it_at_once() {
    assert_eq!(failures(&[(475, 2)]), 0);
}

#[test]
fn a_deadlock_fails_few_calls() {
    assert!((1..10).contains(&failures(&[(30, 2), (300, 2)])));
}

#[test]
fn spinning_calls_can_fill_the_node() {
    let mut node = SimulatedNode::new();
    let start = node.now;
    for _ in 0..40 {
        let id = node.call("alice", 1, 0);
        node.status.entry(id).or_default().may_spin = true;
        node.request(id, 10);
        assert_eq!(node.next().unwrap().1, [(id, Grant)]);
    }
    assert!(node.now - start < Duration::from_secs(5));
}

#[test]
fn headroom_does_not_delay_another_user() {
    let mut node = SimulatedNode::new();
    let [_, peer, other] =
        [("alice", 10), ("alice", 240), ("bob", 0)].map(|it| node.call(it.0, 0, it.1));
    node.request(peer, 50);
    node.request(other, 50);
    assert_eq!(node.tick(), [(other, Grant)]);
}

#[test]
fn requests_wait_for_a_running_call_and_are_granted_oldest_first() {
    let mut node = SimulatedNode::new();
    let [running, older, younger] = [400, 0, 0].map(|mib| node.call("alice", 0, mib));
    node.request(younger, 300);
    node.request(older, 300);
    assert_eq!(node.next(), None);
    node.queue.remove(running, node.now);
    assert_eq!(node.tick(), [(older, Grant)]);
}

#[test]
fn a_reservation_accumulates_memory_once_only_younger_calls_are_in_its_way() {
    let mut node = SimulatedNode::new();
    let [running, large] = [200, 0].map(|mib| node.call("alice", 0, mib));
    let [first, second] = [0, 0].map(|mib| node.call("bob", 0, mib));
    node.reserve(large, 450);
    node.reserve(first, 100);
    assert_eq!(node.tick(), [(first, Grant)]);
    node.queue.remove(running, node.now);
    node.reserve(second, 100);
    assert_eq!(node.next(), None);
    node.queue.remove(first, node.now);
    assert_eq!(node.tick(), [(large, Grant)]);
}

#[test]
fn the_only_call_can_use_the_margin() {
    let mut node = SimulatedNode::new();
    let id = node.call("alice", 0, 0);
    node.request(id, 500);
    assert_eq!(node.tick(), [(id, GrantFromHeadroom)]);
}

#[test]
fn a_deadlock_fails_a_younger_growth_of_the_largest_user() {
    let mut node = SimulatedNode::new();
    let calls = [("alice", 150), ("alice", 150), ("bob", 190), ("alice", 0)];
    let calls = calls.map(|(user, mib)| node.call(user, 0, mib));
    calls.iter().for_each(|id| node.request(*id, 50));
    assert_eq!(node.next(), Some((RECLAIM_GRACE, vec![(calls[1], Deny)])));
    assert_eq!(node.next(), None, "the victim is running");
    node.request(calls[1], 20);
    assert_eq!(node.next(), Some((AT_ONCE, vec![(calls[1], Deny)])));
}

#[test]
fn the_grace_period_depends_on_whether_a_holder_can_be_waiting_for_the_requester() {
    for (kind, depth, grace) in [
        (WaitKind::Child, 1, DEPENDENCY_GRACE),
        (WaitKind::Lock, 0, DEPENDENCY_GRACE),
        (WaitKind::Child, 0, UNRELATED_PARENT_GRACE),
    ] {
        let mut node = SimulatedNode::new();
        let (holder, requester) = (node.call("alice", 0, 300), node.call("alice", depth, 0));
        node.status.insert(holder, HolderStatus { dependency: Some(kind), may_spin: true });
        node.request(requester, 300);
        assert_eq!(node.next(), Some((grace, vec![(requester, Deny)])));
    }
}

#[test]
fn children_of_a_waiting_parent_give_up_their_reservations_one_at_a_time() {
    let mut node = SimulatedNode::new();
    let parent = node.call("alice", 0, 300);
    let children = [0, 0].map(|mib| node.call("alice", 1, mib));
    children.iter().for_each(|id| node.reserve(*id, 300));
    assert_eq!(node.next(), None);
    node.block(parent, WaitKind::Child);
    assert_eq!(node.next(), Some((AT_ONCE, vec![(children[0], Deny)])));
    assert_eq!(node.next(), None);
}

#[test]
fn a_call_that_allocates_until_it_fails_waits_once_for_a_small_running_call() {
    let mut node = SimulatedNode::new();
    let [_running, prober] = [30, 400].map(|mib| node.call("alice", 0, mib));
    node.request(prober, 80);
    assert_eq!(node.next(), Some((BYSTANDER_GRACE, vec![(prober, Deny)])));
    for (mib, is_denied) in [(1, false), (40, false), (40, true)] {
        node.request(prober, mib);
        assert_eq!(node.tick()[0].1 == Deny, is_denied);
    }
}

#[test]
fn small_children_of_a_large_parent_run_side_by_side() {
    let mut node = SimulatedNode::new();
    let parent = node.call("alice", 0, 300);
    node.block(parent, WaitKind::Child);
    let children = [0; 8].map(|mib| node.call("alice", 1, mib));
    children.iter().for_each(|id| node.request(*id, 10));
    assert_eq!(node.tick(), children.map(|id| (id, Grant)));
}

#[test]
fn a_child_waits_longer_for_the_parent_of_its_cousin() {
    let mut node = SimulatedNode::new();
    for parent in [200, 200].map(|mib| node.call("alice", 0, mib)) {
        node.block(parent, WaitKind::Child);
    }
    let child = node.call("alice", 1, 0);
    node.request(child, 200);
    assert_eq!(node.next(), Some((UNRELATED_PARENT_GRACE, vec![(child, Deny)])));
}

#[test]
fn a_child_starts_without_its_reservation_at_once_if_several_parents_hold_the_memory() {
    let mut node = SimulatedNode::new();
    for parent in [200, 200].map(|mib| node.call("alice", 0, mib)) {
        node.block(parent, WaitKind::Child);
    }
    let [root, child] = [0, 1].map(|depth| node.call("alice", depth, 0));
    node.reserve(root, 200);
    node.reserve(child, 200);
    assert_eq!(node.next(), Some((AT_ONCE, vec![(child, Deny)])));
}

#[test]
fn the_largest_younger_call_fails_and_has_time_to_release_its_memory() {
    let mut node = SimulatedNode::new();
    let [_running, waiters @ ..] = [10, 400, 80, 5].map(|mib| node.call("alice", 0, mib));
    waiters.iter().for_each(|id| node.request(*id, 10));
    assert_eq!(node.next().unwrap().1, [(waiters[1], Deny)]);
    assert_eq!(node.tick(), []);
}

#[test]
fn a_request_waits_for_objects_to_spill_if_that_would_be_enough() {
    for (mib, grace) in [(100, SPILL_GRACE), (10, RECLAIM_GRACE)] {
        let mut node = SimulatedNode { spillable: mib * MIB, ..SimulatedNode::new() };
        let id = node.call("alice", 0, 0);
        node.request(id, 550);
        assert_eq!(node.next(), Some((grace, vec![(id, Deny)])));
    }
}

#[test]
fn a_call_waits_for_a_large_unrelated_parent_however_long_its_children_take() {
    let mut node = SimulatedNode::new();
    let [parent, waiter] = [300, 0].map(|mib| node.call("alice", 0, mib));
    node.block(parent, WaitKind::Child);
    node.request(waiter, 300);
    assert_eq!(node.next(), None);
}

#[test]
fn a_call_that_holds_most_of_the_budget_leaves_no_headroom() {
    let mut node = SimulatedNode::new();
    let [_older, large] = [10, 260].map(|mib| node.call("alice", 0, mib));
    node.request(large, 200);
    assert_eq!(node.tick(), [(large, Grant)]);
}

#[test]
fn calls_that_poll_in_turn_do_not_hide_a_deadlock() {
    let mut node = SimulatedNode::new();
    let [producer, pollers @ ..] = [50, 150, 150].map(|mib| node.call("alice", 0, mib));
    node.request(producer, 200);
    let decision = (0..2000).find_map(|tick| {
        for (index, id) in pollers.into_iter().enumerate() {
            let dependency = (index == tick % 2).then_some(WaitKind::Child);
            node.status.insert(id, HolderStatus { dependency, may_spin: true });
        }
        node.tick().pop()
    });
    assert_eq!(decision, Some((producer, Deny)));
}
