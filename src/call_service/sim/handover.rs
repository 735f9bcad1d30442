//! What a node hands over at shutdown, and conflicting writes to a row.

use std::time::Duration;

use bytes::Bytes;
use faasm_calls::completion::CallPayload;
use faasm_records::InvokeRequest;
use faasm_types::id::{Attempt, CallId, FunctionKey, NodeId};
use faasm_util::clock;
use faasm_wire::calls::records::{RowOp, RowRequest, RowResponse};
use faasm_wire::calls::{PayloadKey, PayloadKind};

use super::durable_calls::{agreed_outcome, keyed, on_three_nodes, request};
use super::guests::GuestProgram;

#[test]
fn large_outputs_of_each_attempt_survive_a_shutdown() {
    on_three_nodes(|world, nodes| async move {
        let output = |attempt: u32| Bytes::from(vec![attempt as u8; 70_000]);
        let kind = PayloadKind::Output;
        let keep = |attempt| {
            let key = PayloadKey { call: CallId(1), attempt: Attempt(attempt), kind };
            nodes[0].service.calls.payloads.store_if_large(
                "alice",
                key,
                &CallPayload::InMemory(output(attempt)),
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
fn queued_calls_move_without_a_retry_when_their_coordinator_shuts_down() {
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
            assert_eq!(agreed_outcome(&nodes[1..], call).await, Ok(0));
        }
    });
}

#[test]
fn a_different_outcome_under_the_same_token_is_rejected() {
    on_three_nodes(|world, nodes| async move {
        let call = nodes[0].service.invoker.submit(request()).await.expect("it is accepted");
        agreed_outcome(&nodes, call).await.expect("it does well");
        let op =
            RowOp::Complete { fencing_token: 1, offset: 0, ended_ms: 1, code: -8, node: NodeId(1) };
        let late = RowRequest { call, user: "alice".to_owned(), op };
        let (answer, _) = world.state().rows.apply_request(&late, &Bytes::new());
        assert!(matches!(answer, RowResponse::Conflict(_)), "{answer:?}");
    });
}
