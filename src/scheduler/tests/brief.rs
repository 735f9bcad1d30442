//! Calls that take less time than forwarding them stay on their origin.

use std::time::Duration;

use super::{ScriptedNode, batch_call};
use crate::{BlockedOn, CallRequirements, CallSignal};

/// A call of a function whose last calls took these times, in microseconds.
fn call_after(durations: impl IntoIterator<Item = u64>) -> CallRequirements {
    let call = batch_call("alice", 1);
    for micros in durations {
        call.function.record_duration(Duration::from_micros(micros));
    }
    call
}

fn node_with_peer() -> ScriptedNode {
    let mut node = ScriptedNode::new(2);
    node.add_peer(2);
    node
}

#[test]
fn only_a_function_with_a_history_of_brief_calls_stays() {
    let brief = [5; 200];
    let cases = [
        (vec![], false),
        (vec![5; 3], false),
        (brief.to_vec(), true),
        ([&brief[..], &[900_000]].concat(), true),
        ([&brief[..], &[900_000; 2]].concat(), false),
        (vec![80; 200], false),
    ];
    for (durations, stays) in cases {
        let mut node = node_with_peer();
        node.submit(8, &call_after(durations.iter().copied()));
        let expected: &[u64] = if stays { &[1, 1] } else { &[1, 1, 2, 2] };
        assert_eq!(node.nodes(), expected, "after {} calls", durations.len());
    }
}

#[test]
fn a_long_queue_stays_while_it_moves_quickly_and_spreads_when_it_stalls() {
    let mut node = node_with_peer();
    node.submit(1_000, &call_after([5; 200]));
    for _ in 0..4 {
        for _ in 0..100 {
            node.complete(node.ids()[0]);
        }
        node.advance_ms(5);
        assert_eq!(node.nodes(), [1, 1]);
    }
    node.advance_ms(5);
    assert_eq!(node.nodes(), [1, 1, 2, 2]);
}

#[test]
fn a_brief_call_leaves_a_node_that_may_not_run_it() {
    let mut pinned = call_after([5; 200]);
    pinned.constraints.pin = vec![faasm_types::id::NodeId(2)];
    let mut node = node_with_peer();
    node.submit(1, &pinned);
    assert_eq!(node.nodes(), [2]);

    let mut node = node_with_peer();
    node.state.conditions.draining = true;
    node.submit(1, &call_after([5; 200]));
    assert_eq!(node.nodes(), [2]);
}

#[test]
fn calls_that_block_before_they_compute_spread_despite_a_brief_history() {
    let mut node = node_with_peer();
    node.submit(100, &call_after([5; 200]));
    for id in node.ids() {
        node.signal(id, CallSignal::Blocked(BlockedOn::Other));
    }
    assert_eq!(node.nodes(), [1, 1]);
    assert!(node.state.demand().waiting.iter().all(|waiting| waiting.calls == 0));
    node.advance_ms(5);
    assert_eq!(node.nodes(), [1, 1, 2, 2]);
}
