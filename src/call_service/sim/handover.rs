//! What a node hands over at shutdown, and conflicting writes to a row.

use std::time::Duration;

use bytes::Bytes;

use super::guests::GuestProgram;
use super::repeats::{ends_for_all, keyed, on_three_nodes, request};
use crate::calls::completion::CallPayload;
use crate::clock;
use crate::id::{Attempt, CallId, FunctionKey, NodeId};
use crate::records::InvokeRequest;
use crate::wire::calls::{PayloadKey, PayloadKind};
use crate::wire::records::{RowAnswer, RowOp, RowRequest};

#[test]
fn large_outputs_of_each_try_outlive_a_node_that_stops() {
    on_three_nodes(|world, nodes| async move {
        let output = |attempt: u32| Bytes::from(vec![attempt as u8; 70_000]);
        let kind = PayloadKind::Output;
        let keep = |attempt| {
            let key = PayloadKey { call: CallId(1), attempt: Attempt(attempt), kind };
            nodes[0].service.calls.payloads.keep_large(
                "alice",
                key,
                &CallPayload::Here(output(attempt)),
            )
        };
        let kept = [keep(0), keep(1)];
        nodes[0].service.drain(Duration::ZERO).await;
        world.kill(NodeId(1));
        tokio::time::sleep(Duration::from_secs(4)).await;
        let until = clock::now() + Duration::from_secs(5);
        for (attempt, payload) in (0..).zip(&kept) {
            for node in &nodes[1..] {
                let bytes = node.service.calls.payloads.get(CallId(1), kind, payload, until).await;
                assert_eq!(bytes, Ok(output(attempt)));
            }
        }
    });
}

#[test]
fn calls_that_wait_when_their_home_stops_run_elsewhere_without_retries() {
    on_three_nodes(|world, nodes| async move {
        let mut calls = Vec::new();
        // Each node runs three of them at once.
        for number in 0..12 {
            let key = FunctionKey::new("alice", "narrow").unwrap();
            let input = GuestProgram::chain(0).to_input();
            let long = InvokeRequest { key, input, ..keyed(number) };
            calls.push(nodes[0].service.invoker.submit(long).await.expect("it is accepted"));
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        calls.retain(|call| world.state().checks.executions.iter().all(|e| e.call != *call));
        assert_eq!(calls.len(), 3);
        nodes[0].service.drain(Duration::ZERO).await;
        world.kill(NodeId(1));
        for call in calls {
            assert_eq!(ends_for_all(&nodes[1..], call).await, Ok(0));
        }
    });
}

#[test]
fn a_second_end_in_the_same_term_is_not_taken_for_a_repeat_of_the_first() {
    on_three_nodes(|world, nodes| async move {
        let call = nodes[0].service.invoker.submit(request()).await.expect("it is accepted");
        ends_for_all(&nodes, call).await.expect("it does well");
        let op = RowOp::End { term: 1, from: 0, ended_ms: 1, code: -8, node: NodeId(1) };
        let late = RowRequest { call, user: "alice".to_owned(), op };
        let (answer, _) = world.state().rows.ask(&late, &Bytes::new());
        assert!(matches!(answer, RowAnswer::Other(_)), "{answer:?}");
    });
}
