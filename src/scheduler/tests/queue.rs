//! The order in which queued calls start.

use std::time::Instant;

use faasm_types::id::{CallId, Name, NodeId};

use super::{ScriptedNode, batch_call, root_call, waiting};
use crate::{CallRequirements, NodeConditions, PlacementState, WaitingCall};

fn queue(entries: &[(&str, u128)]) -> PlacementState<u128> {
    let mut queue = PlacementState::new(NodeId(1), 1, 1, NodeConditions::unlimited(Instant::now()));
    entries.iter().for_each(|(user, id)| queue.enqueue(waiting(*id, &root_call(user))));
    queue
}

fn drain(queue: &mut PlacementState<u128>) -> Vec<u128> {
    let run_next = || {
        let (id, placement) = queue.next_start()?;
        queue.release(placement.unwrap().ticket());
        Some(id)
    };
    std::iter::from_fn(run_next).collect()
}

#[test]
fn users_take_turns_and_one_user_keeps_its_order() {
    let mut queue = queue(&[("a", 1), ("a", 2), ("a", 3), ("b", 10), ("c", 20), ("c", 21)]);
    assert_eq!(drain(&mut queue), [1, 10, 20, 2, 21, 3]);
    assert_eq!(queue.queue_len(), 0);
}

#[test]
fn a_removed_entry_is_skipped() {
    let mut queue = queue(&[("a", 1), ("a", 2), ("b", 10)]);
    assert_eq!(queue.take_queued(CallId(1)), Some(1));
    assert_eq!(queue.take_queued(CallId(1)), None);
    assert_eq!(drain(&mut queue), [2, 10]);
}

#[test]
fn what_cannot_start_blocks_neither_its_user_nor_others() {
    let (mut queue, limited) =
        (queue(&[]), CallRequirements { max_instances: 1, ..root_call("a") });
    let instance = limited.function.try_acquire(1);
    (1000..2000).for_each(|id| queue.enqueue(waiting(id, &limited)));
    queue.enqueue(waiting(2, &root_call("a")));
    queue.enqueue(waiting(10, &root_call("b")));
    assert_eq!(drain(&mut queue), [2, 10]);
    drop(instance);
    queue.on_timer();
    assert_eq!(drain(&mut queue), Vec::from_iter(1000..2000));
}

#[test]
fn batches_of_one_user_are_served_in_arrival_order_after_rejected_calls() {
    let (mut queue, calls) = (queue(&[]), [0, 1, 2].map(|batch| batch_call("a", batch)));
    (1..=6).for_each(|id| queue.enqueue(waiting(id, &calls[id as usize % 3])));
    assert_eq!(queue.queued_by(&Name::new("a").unwrap()), 6);
    queue.enqueue(WaitingCall { was_rejected: true, ..waiting(7, &calls[0]) });
    assert_eq!(drain(&mut queue), [7, 1, 2, 3, 4, 5, 6]);
}

#[test]
fn a_user_who_comes_back_gets_a_turn_again() {
    let mut queue = queue(&[("a", 1)]);
    queue.take_queued(CallId(1));
    assert_eq!(queue.queued_by(&Name::new("a").unwrap()), 0);
    assert_eq!(queue.next_start(), None);
    queue.enqueue(waiting(2, &root_call("a")));
    assert_eq!(drain(&mut queue), [2]);
}

#[test]
fn a_batch_behind_hundreds_of_blocked_ones_does_not_starve() {
    let mut node = ScriptedNode::new(1);
    let reserving = |batch| CallRequirements { cpus: Some(1_000), ..batch_call("a", batch) };
    node.submit(1, &reserving(0));
    for batch in 1..500 {
        node.submit(1, &CallRequirements { max_instances: 0, ..reserving(batch) });
    }
    node.submit(1, &reserving(500));
    node.complete(0);
    node.advance_ms(50);
    assert_eq!(node.ids(), [500]);
}
