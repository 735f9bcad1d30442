//! Admission by reservations and estimates of memory.

use faasm_types::errno::Errno;

use super::{ScriptedNode, batch_call, root_call};
use crate::BlockedOn::{Child, Other};
use crate::CallSignal::{Blocked, MaySpin, Memory};
use crate::{CallRequirements, MemoryStatus};

fn node_with_100_mib(workers: u32) -> ScriptedNode {
    let (mut node, limit) = (ScriptedNode::new(workers), 100 << 20);
    node.state.conditions.memory = MemoryStatus { limit, available: limit, used: 0, waiters: 0 };
    node
}

fn reserving(mib: u64, call: CallRequirements) -> CallRequirements {
    CallRequirements { reserve_memory: mib << 20, ..call }
}

fn allocate(node: &mut ScriptedNode, id: u128, mib: u64) {
    node.state.conditions.memory.available -= mib << 20;
    node.signal(id, Memory(mib << 20));
}

#[test]
fn a_reservation_counts_once_and_waits_until_it_fits() {
    let mut node = node_with_100_mib(8);
    node.submit(4, &reserving(40, batch_call("alice", 1)));
    allocate(&mut node, 0, 40);
    node.signal(0, MaySpin);
    node.advance_ms(30_000);
    assert_eq!(node.reason(2), "waiting for 40MiB of memory (at most 20MiB free on a node)");
    assert_eq!(node.state.demand().waiting[1].memory, 80 << 20);
    node.complete(1);
    assert_eq!(node.ids(), [0, 2]);
}

#[test]
fn a_reservation_that_can_never_fit_fails_with_both_sizes() {
    let error =
        node_with_100_mib(1).state.check_feasible(&reserving(101, root_call("alice"))).unwrap_err();
    assert_eq!(error.code, Errno::NoMem);
    assert!(error.detail.contains("101MiB") && error.detail.contains("100MiB"), "{error}");
}

#[test]
fn one_child_starts_if_only_waiting_parents_hold_the_memory() {
    let mut node = node_with_100_mib(8);
    node.submit(2, &reserving(80, root_call("alice")));
    node.submit(2, &reserving(80, node.child_of(0)));
    assert_eq!(node.ids(), [0]);
    node.signal(0, Blocked(Child));
    assert_eq!(node.ids(), [0, 2], "the child should overtake the older root");
}

#[test]
fn calls_are_expected_to_be_as_large_as_their_siblings_until_the_batch_stalls() {
    let mut node = node_with_100_mib(1);
    node.submit(2, &batch_call("alice", 1));
    allocate(&mut node, 0, 60);
    node.signal(0, Blocked(Other));
    node.advance_ms(5_000);
    assert!(node.reason(1).starts_with("waiting for an estimated 60MiB of memory"));
    node.signal(0, MaySpin);
    node.advance_ms(500);
    assert_eq!(node.ids(), [0, 1]);
}

#[test]
fn a_full_node_starts_only_root_calls_and_one_call_of_each_batch() {
    let mut node = node_with_100_mib(8);
    node.state.conditions.memory.waiters = 1;
    node.submit(2, &CallRequirements { memory_estimate: u64::MAX, ..batch_call("alice", 1) });
    node.submit(2, &root_call("alice"));
    node.submit(2, &CallRequirements { memory_estimate: u64::MAX, ..batch_call("alice", 2) });
    assert_eq!(node.ids(), [0, 2, 3, 4]);
}

#[test]
fn small_reservations_do_not_starve_a_large_one() {
    let mut node = node_with_100_mib(8);
    node.submit(50, &reserving(30, batch_call("alice", 1)));
    node.submit(1, &reserving(90, batch_call("alice", 2)));
    for _ in 0..6 {
        node.advance_ms(300);
        node.complete(node.ids()[0]);
    }
    assert_eq!(node.ids(), [50]);
}

#[test]
fn calls_that_have_needed_no_memory_use_all_cores_of_a_full_node() {
    let mut node = node_with_100_mib(3);
    node.state.conditions.memory.waiters = 1;
    assert_eq!(node.state.demand().waiting[1].calls, 1, "the suspended call waits for memory");
    node.submit(9, &batch_call("alice", 1));
    node.complete(0);
    assert_eq!(node.ids(), [1, 2, 3]);
}

#[test]
fn the_first_completion_replaces_the_initial_estimate() {
    let mut node = node_with_100_mib(8);
    node.submit(9, &CallRequirements { memory_estimate: 90 << 20, ..batch_call("alice", 1) });
    node.signal(0, Memory(30 << 20));
    assert_eq!(node.ids(), [0]);
    node.complete(0);
    assert_eq!(node.ids(), [1, 2, 3]);
}
