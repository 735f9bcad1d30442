//! Cancellation of a completed chained call whose descendants still run, on several nodes.

use std::sync::Arc;
use std::time::Duration;

use faasm_calls::tree::TreeEvent;
use faasm_types::errno::Errno;
use faasm_types::id::{CallId, FunctionKey};

use super::durable_calls::{on_three_nodes, request};
use super::guests::GuestProgram;
use super::invariants::AttemptRun;
use super::world::{CallSimWorld, SimCallNode};

/// Waits until only the last call of the chain is running, and returns it.
async fn last_of(world: &CallSimWorld, root: CallId) -> AttemptRun {
    loop {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let state = world.state();
        let in_tree: Vec<_> = state.checks.executions.iter().filter(|e| e.root == root).collect();
        let running: Vec<_> = in_tree.iter().filter(|e| e.ended.is_none()).collect();
        if let ([last], true) = (&running[..], in_tree.len() > 3) {
            return AttemptRun::clone(last);
        }
    }
}

async fn parent_of(node: &SimCallNode, call: CallId) -> CallId {
    let record = node.service.records.record(call).await.expect("it is known");
    record.parent.expect("it was chained")
}

/// Cancels the ancestor `levels` above the last call of the chain, once through each node.
fn cancel_ancestor(levels: usize) {
    for through in 0..3 {
        on_three_nodes(|world: Arc<CallSimWorld>, nodes: Vec<SimCallNode>| async move {
            let mut request = request();
            request.key = FunctionKey::new("alice", "again").unwrap();
            request.input = GuestProgram::chain(3).to_input();
            let root = nodes[0].service.invoker.submit(request).await.expect("it is accepted");
            let last = last_of(&world, root).await;
            let mut call = last.call;
            for _ in 0..levels {
                call = parent_of(&nodes[1], call).await;
            }
            nodes[through].service.records.cancel(call).await.expect("it is known");
            tokio::time::sleep(Duration::from_secs(1)).await;
            let state = world.state();
            let now = state.checks.executions.iter().find(|e| e.call == last.call);
            let ended = now.and_then(|execution| execution.ended);
            assert_eq!(
                ended,
                Some(Err(Errno::Cancelled)),
                "cancelled {levels} above, by {through}"
            );
        });
    }
}

#[test]
fn a_cancel_reaches_the_child_of_a_completed_call() {
    cancel_ancestor(1);
}

#[test]
fn a_cancel_reaches_descendants_of_completed_children() {
    cancel_ancestor(2);
}

#[test]
fn a_call_that_came_on_a_new_connection_does_not_end_with_the_old_one() {
    on_three_nodes(|world: Arc<CallSimWorld>, nodes: Vec<SimCallNode>| async move {
        let mut request = request();
        (request.input, request.pin) =
            (GuestProgram::chain(1).to_input(), vec![nodes[1].process.node]);
        let root = nodes[0].service.invoker.submit(request).await.expect("it is accepted");
        tokio::time::sleep(Duration::from_millis(10)).await;
        let link = nodes[1].table.borrow()[&nodes[0].process.node].up.map(|peer| peer.link);
        nodes[1].service.calls.handle(TreeEvent::Disconnected(nodes[0].process.node, link));
        tokio::time::sleep(Duration::from_millis(100)).await;
        let state = world.state();
        let lost = |e: &&AttemptRun| e.root == root && e.ended == Some(Err(Errno::Cancelled));
        assert_eq!(state.checks.executions.iter().find(lost).map(|e| e.call), None);
        assert!(state.checks.executions.iter().any(|e| e.root == root));
    });
}
