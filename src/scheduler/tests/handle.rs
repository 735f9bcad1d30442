//! Tests of the scheduler's handle: queueing, and which load reports are trusted.

use std::sync::Arc;

use faasm_net::{Peer, ServiceId};
use faasm_types::id::{CallId, Incarnation, Name, NodeId};
use faasm_wire::calls::CapacityReport;
use faasm_wire::calls::load::{LoadReport, LoadRumor, MAX_RUMORS, NodeLoad};
use faasm_wire::encode;
use faasm_wire::protocol::{ClusterVersion, PROTOCOL_0_4};
use parking_lot::Mutex;

use super::{batch_call, root_call};
use crate::{QueuedStart, Scheduler, SchedulerParts};

fn parts(run_permits: usize) -> SchedulerParts {
    SchedulerParts { run_permits, queue_per_user: 3, ..SchedulerParts::standalone(NodeId(1), 1) }
}

fn scheduler(run_permits: usize) -> Scheduler {
    Scheduler::new(parts(run_permits))
}

fn queued_start(call: u128, user: &str, pin: &[u64]) -> QueuedStart {
    let mut requirements = root_call(user);
    requirements.constraints.pin = pin.iter().map(|node| NodeId(*node)).collect();
    QueuedStart {
        call: CallId(call),
        requirements,
        remote: None,
        movable: true,
        reserved: false,
        was_rejected: false,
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
    assert!((1..=3).all(|call| scheduler.enqueue(queued_start(call, "alice", &[]))));
    assert!(!scheduler.enqueue(queued_start(4, "alice", &[])));
    assert!(scheduler.is_queue_full(&Name::new("alice").unwrap()));
    assert!(scheduler.enqueue(queued_start(5, "bob", &[])));
    assert!(scheduler.take_queued(CallId(2)));
    assert!(scheduler.enqueue(queued_start(6, "alice", &[])));
}

#[test]
fn calls_pinned_only_to_failed_nodes_are_stranded() {
    let scheduler = scheduler(0);
    for (call, pin) in [(1, &[2][..]), (2, &[2, 3]), (3, &[1, 2])] {
        scheduler.enqueue(queued_start(call, "alice", pin));
    }
    assert_eq!(scheduler.stranded(&|node| node == NodeId(3)), [CallId(1)]);
}

#[test]
fn a_queued_call_is_offloaded_to_a_node_that_reports_capacity() {
    let scheduler = scheduler(0);
    scheduler.enqueue(queued_start(1, "alice", &[]));
    scheduler.handle_datagram(peer(2), ServiceId::Load, &report(Vec::new())).unwrap();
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
    scheduler.tick(up);
    assert!(
        scheduler
            .handle_datagram(peer(2), ServiceId::Load, &report(vec![rumor(3); MAX_RUMORS + 1]))
            .is_err()
    );
    scheduler
        .handle_datagram(peer(2), ServiceId::Load, &report(vec![rumor(1), rumor(3), rumor(4)]))
        .unwrap();
    assert_eq!(scheduler.view_ages().len(), 2, "of the sender and of n3");
}

#[test]
fn a_long_queue_of_calls_that_complete_at_once_needs_no_recursion_and_leaks_nothing() {
    let scheduler = Scheduler::new(SchedulerParts { queue_per_user: 20_000, ..parts(1) });
    let (permit, call) = (scheduler.admit(&root_call("alice"), None), batch_call("alice", 1));
    for id in 0..20_000 {
        assert!(
            scheduler.enqueue(QueuedStart {
                requirements: call.clone(),
                ..queued_start(id, "alice", &[])
            })
        );
    }
    assert_eq!(scheduler.queue_len(), 20_000);
    drop(permit);
    let held = scheduler.outstanding();
    assert!(held.iter().all(|(_, count)| *count == 0), "{held:?}");
}

#[test]
fn reports_have_the_old_form_until_finalization_and_then_the_real_worker_count() {
    let (version, sent) = (ClusterVersion::default(), Arc::new(Mutex::new(Vec::new())));
    let outbox = sent.clone();
    let sender = Scheduler::new(SchedulerParts {
        run_permits: 48,
        version: version.clone(),
        send: Arc::new(move |_, service, bytes| outbox.lock().push((service, bytes.to_vec()))),
        ..SchedulerParts::standalone(NodeId(2), 3)
    });
    let (receiver, call) = (scheduler(8), root_call("alice"));
    let _busy = sender.admit(&call, None);
    let exchange = || {
        sender.tick(vec![(NodeId(1), Incarnation(1))]);
        let (service, bytes) = sent.lock().pop().unwrap();
        receiver.handle_datagram(peer(2), service, &bytes).unwrap();
        (service, receiver.node_capacities(&call.constraints).iter().map(|it| it.cores).collect())
    };
    assert_eq!(exchange(), (ServiceId::Load, vec![1, 6]));
    version.raise(PROTOCOL_0_4);
    assert_eq!(exchange(), (ServiceId::Scheduler, vec![1, 3]));
}
