//! Tests of the scheduler's handle: queueing, and which load reports are trusted.

use std::sync::Arc;

use faasm_net::Peer;
use faasm_types::id::{BlobHash, CallId, Incarnation, Name, NodeId};
use faasm_wire::calls::CapacityReport;
use faasm_wire::encode;
use faasm_wire::function::PlacementPolicy;
use faasm_wire::load::{LoadReport, LoadRumor, MAX_RUMORS, NodeLoad};

use super::{PlacementConstraints, QueuedStart, Scheduler, SchedulerParts};

fn scheduler(run_permits: usize) -> Scheduler {
    Scheduler::new(SchedulerParts {
        me: NodeId(1),
        run_permits,
        capacity: 100,
        queue_per_user: 3,
        modules: Arc::new(Vec::new),
        accepting: Arc::new(|| true),
    })
}

fn queued_start(call: u128, user: &str, pin: &[u64]) -> QueuedStart {
    let pin = pin.iter().map(|node| NodeId(*node)).collect();
    QueuedStart {
        call: CallId(call),
        user: Name::new(user).unwrap(),
        user_permits: Arc::default(),
        constraints: PlacementConstraints {
            policy: PlacementPolicy::BinPack,
            pin,
            wasm: BlobHash::of(b"module"),
        },
        movable: true,
        reserved: false,
        function: Arc::default(),
        on_placed: Box::new(drop),
    }
}

fn report(rumors: Vec<LoadRumor>) -> Vec<u8> {
    let capacity = CapacityReport {
        free_run_permits: 4,
        free_instance_permits: 4,
        ..CapacityReport::default()
    };
    let own = NodeLoad { seq: 1, capacity, accepting: true, ..NodeLoad::default() };
    encode(&LoadReport { own, rumors }).to_vec()
}

fn peer(node: u64) -> Peer {
    Peer { node: NodeId(node), incarnation: Incarnation(1), link: 1 }
}

#[test]
fn each_user_has_a_separate_bounded_queue() {
    let scheduler = scheduler(0);
    assert!((1..=3).all(|call| scheduler.enqueue(queued_start(call, "alice", &[]), 10)));
    assert!(!scheduler.enqueue(queued_start(4, "alice", &[]), 10));
    assert!(scheduler.is_queue_full(&Name::new("alice").unwrap()));
    assert!(scheduler.enqueue(queued_start(5, "bob", &[]), 10));
    assert!(scheduler.take_queued(CallId(2)).is_some());
    assert!(scheduler.enqueue(queued_start(6, "alice", &[]), 10));
}

#[test]
fn calls_pinned_only_to_failed_nodes_are_stranded() {
    let scheduler = scheduler(0);
    for (call, pin) in [(1, &[2][..]), (2, &[2, 3]), (3, &[1, 2])] {
        scheduler.enqueue(queued_start(call, "alice", pin), 10);
    }
    assert_eq!(scheduler.stranded(&|node| node == NodeId(3)), [CallId(1)]);
}

#[test]
fn a_queued_call_is_offloaded_to_a_node_that_reports_capacity() {
    let scheduler = scheduler(0);
    scheduler.enqueue(queued_start(1, "alice", &[]), 10);
    scheduler.handle_report(peer(2), &report(Vec::new())).unwrap();
    assert_eq!(scheduler.queue_len(), 0);
}

#[test]
fn an_oversized_report_is_rejected_and_a_rumor_about_this_node_is_ignored() {
    let rumor = |node| LoadRumor {
        node,
        incarnation: 1,
        age_ms: 0,
        free_run_permits: 9,
        free_instance_permits: 9,
        running: 0,
        accepting: true,
        tags: [0; 4],
    };
    let scheduler = scheduler(1);
    let up = (1..=3).map(|node| (NodeId(node), Incarnation(1))).collect();
    scheduler.tick(scheduler.load(), up);
    assert!(scheduler.handle_report(peer(2), &report(vec![rumor(3); MAX_RUMORS + 1])).is_err());
    scheduler.handle_report(peer(2), &report(vec![rumor(1), rumor(3), rumor(4)])).unwrap();
    assert_eq!(scheduler.view_ages().len(), 2, "of the sender and of n3");
}
