//! When and where a call gets a core.

use std::sync::Arc;

use faasm_types::errno::Errno;
use faasm_types::id::{CallId, Incarnation, NodeId};
use faasm_wire::calls::load::{SchedulerMessage, StartMode, StartTerms};

use super::{ScriptedNode, batch_call, root_call};
use crate::BlockedOn::{Child, Data, Other};
use crate::CallSignal::{Blocked, MaySpin, MaySpinLocally, SliceEnded, Threads};
use crate::{CallRequirements, NotPlaced, PreferredNodes, RemoteStart, UnmetDemand, WaitReason};

fn reserving(cpus: u32) -> CallRequirements {
    CallRequirements { cpus: Some(cpus), ..batch_call("alice", 1) }
}

#[test]
fn a_joining_node_is_probed_and_takes_queued_calls_at_once() {
    let mut node = ScriptedNode::new(2);
    node.submit(5, &batch_call("alice", 1));
    assert_eq!(node.reason(4), "waiting for 1 core (none is free)");
    let unmet = UnmetDemand { reason: WaitReason::Cores, calls: 3, cpus: 3_000, memory: 0 };
    assert_eq!(node.state.demand().waiting[0], unmet);
    node.add_peer(2);
    assert_eq!(node.state.take_messages(), [(NodeId(2), SchedulerMessage::Probe)]);
    assert_eq!(node.nodes(), [1, 1, 2, 2]);
}

#[test]
fn a_busy_node_answers_a_probe_once_a_core_is_free() {
    let mut node = ScriptedNode::new(1);
    node.submit(1, &root_call("alice"));
    node.state.on_message(NodeId(2), Incarnation(1), SchedulerMessage::Probe);
    assert_eq!(node.state.take_messages(), []);
    node.complete(0);
    assert!(matches!(node.state.take_messages()[..], [(NodeId(2), SchedulerMessage::Offer(_))]));
}

#[test]
fn an_only_child_takes_the_core_of_its_parent_unless_that_keeps_computing() {
    for (signal, nodes) in [(Blocked(Child), [1, 1]), (SliceEnded, [1, 2])] {
        let mut node = ScriptedNode::new(1);
        node.add_peer(1);
        node.submit(1, &root_call("alice"));
        node.submit(1, &node.child_of(0));
        node.signal(0, SliceEnded);
        assert_eq!(node.nodes(), [1]);
        node.signal(0, signal);
        assert_eq!(node.nodes(), nodes);
    }
}

#[test]
fn threads_and_loads_occupy_cores_and_sleeps_do_not() {
    let (mut node, call) = (ScriptedNode::new(2), batch_call("alice", 1));
    node.submit(1, &call);
    node.signal(0, Threads(2));
    node.signal(0, Blocked(Data));
    node.submit(3, &call);
    assert_eq!(node.ids(), [0]);
    node.signal(0, Blocked(Other));
    assert_eq!(node.ids(), [0, 1, 2]);
}

#[test]
fn reserved_cores_are_released_only_by_a_wait_for_a_child() {
    let mut node = ScriptedNode::new(1);
    node.submit(4, &reserving(400));
    node.signal(0, Blocked(Other));
    node.signal(1, MaySpin);
    node.advance_ms(30_000);
    assert_eq!(node.reason(2), "waiting for 0.4 cores (at most 0.2 cores free on a node)");
    node.signal(0, Blocked(Child));
    node.submit(2, &reserving(0));
    assert_eq!(node.ids(), [0, 1, 2, 4, 5]);
}

#[test]
fn a_stalled_batch_adds_a_call_per_worker_every_ten_seconds() {
    let mut node = ScriptedNode::new(2);
    node.submit(9, &batch_call("alice", 1));
    node.advance_ms(9_900);
    assert_eq!(node.started.len(), 2);
    node.advance_ms(10_200);
    assert_eq!(node.started.len(), 6);
}

#[test]
fn before_finalization_calls_prefer_free_cores_and_wait_for_none() {
    let mut node = ScriptedNode::new(1);
    node.state.conditions.finalized = false;
    node.add_peer(1);
    node.submit(4, &batch_call("alice", 1));
    assert_eq!(node.nodes(), [1, 2, 1, 2]);
}

#[test]
fn a_call_fails_once_no_node_has_enough_cores() {
    let mut node = ScriptedNode::new(2);
    let error = node.state.check_feasible(&reserving(2_500)).unwrap_err();
    assert_eq!(error.code, Errno::Limit);
    assert!(error.detail.contains("2.5 cores") && error.detail.contains("has 2 cores"), "{error}");
    node.state.views.set_members([NodeId(2)].into_iter());
    assert_eq!(node.state.check_feasible(&reserving(2_500)), Ok(()), "its size is unknown");
    node.add_peer(3);
    node.submit(2, &reserving(2_500));
    node.advance_ms(10);
    assert_eq!((node.nodes(), node.state.queue_len()), (vec![2], 1));
    node.state.set_connected(&[]);
    node.advance_ms(10);
    assert!(node.reason(1).starts_with("waiting for a node with 2.5 cores"), "it may restart");
    assert!(node.state.check_feasible(&reserving(4_000)).is_err());
    node.state.views.set_members(std::iter::empty());
    node.advance_ms(10);
    assert_eq!(node.evicted, [NotPlaced::Infeasible(error)]);
}

#[test]
fn a_call_waits_for_its_preferred_node_in_proportion_to_its_data() {
    let mut node = ScriptedNode::new(1);
    node.add_peer(1);
    let near = Some(Arc::new(PreferredNodes { nodes: vec![NodeId(2)], bytes: Some(10 << 20) }));
    node.submit(2, &CallRequirements { near, ..batch_call("alice", 1) });
    node.advance_ms(35);
    assert_eq!(node.reason(1), "waiting for a core near its data, on n2");
    node.advance_ms(5);
    assert_eq!(node.nodes(), [2, 1]);
}

#[test]
fn a_user_below_an_equal_share_needs_no_free_core_and_gets_the_next_one() {
    let mut node = ScriptedNode::new(4);
    node.submit(10, &batch_call("alice", 1));
    node.submit(10, &batch_call("bob", 1));
    assert_eq!(node.ids(), [0, 1, 2, 3, 10, 11]);
    [0, 1, 10, 2].into_iter().for_each(|id| node.complete(id));
    assert_eq!(node.ids(), [3, 11, 12, 4]);
}

#[test]
fn pins_and_instance_limits_are_wait_reasons() {
    let (mut node, mut pinned) = (ScriptedNode::new(1), root_call("alice"));
    pinned.constraints.pin = vec![NodeId(2), NodeId(3)];
    let limited = CallRequirements { max_instances: 1, ..root_call("alice") };
    let _instance = limited.function.try_acquire(1);
    node.submit(1, &pinned);
    node.submit(1, &limited);
    assert_eq!(node.reason(0), "waiting for n2 or n3, to which it is pinned");
    assert_eq!(node.reason(1), "waiting for an instance (the function's limit is 1 per node)");
}

#[test]
fn reservations_do_not_keep_another_user_from_an_equal_share() {
    let mut node = ScriptedNode::new(4);
    node.submit(10, &reserving(1_000));
    node.submit(10, &CallRequirements { cpus: Some(1_000), ..batch_call("bob", 1) });
    node.advance_ms(11_000);
    assert_eq!(node.ids(), [0, 1, 2, 3, 10, 11]);
}

#[test]
fn an_expedited_call_overtakes_its_siblings_and_needs_no_free_core() {
    let mut node = ScriptedNode::new(1);
    node.submit(4, &batch_call("alice", 1));
    for _ in 0..2 {
        node.state.expedite(CallId(2));
        node.dispatch();
        assert_eq!(node.ids(), [0, 2]);
    }
}

#[test]
fn a_mapped_value_doubles_a_batch_only_if_its_calls_must_share_a_node() {
    for (has_peer, pin, started) in
        [(true, vec![], 2), (true, vec![NodeId(1)], 8), (false, vec![], 8)]
    {
        let (mut node, mut call) = (ScriptedNode::new(1), batch_call("alice", 1));
        call.constraints.pin = pin;
        if has_peer {
            node.add_peer(1);
        }
        node.submit(8, &call);
        node.signal(0, MaySpinLocally);
        node.advance_ms(1_000);
        assert_eq!(node.started.len(), started, "{has_peer}, {:?}", call.constraints);
    }
}

#[test]
fn root_calls_spread_evenly_over_busy_nodes() {
    let mut node = ScriptedNode::new(1);
    node.add_peer(1);
    node.submit(8, &root_call("alice"));
    assert_eq!(node.nodes(), [1, 2].repeat(4));
}

#[test]
fn small_reservations_of_another_origin_do_not_starve_a_large_one() {
    let mut node = ScriptedNode::new(2);
    let terms = StartTerms {
        ticket: 1,
        mode: StartMode::FreeCore,
        max_wait_ms: 0,
        batch: Some(1),
        memory_estimate: 0,
    };
    let (small, remote) = (reserving(1_000), Some(RemoteStart { from: NodeId(2), terms }));
    let holder = node.state.admit(&small, remote).unwrap();
    node.submit(1, &reserving(2_000));
    node.advance_ms(1_100);
    assert_eq!(node.state.admit(&small, remote), None);
    node.state.release(holder);
    node.dispatch();
    assert_eq!(node.ids(), [0]);
}
