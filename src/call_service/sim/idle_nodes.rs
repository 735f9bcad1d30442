//! A node whose session changes between two of its ticks, while it has no calls.

use std::time::Duration;

use faasm_records::InvokeRequest;
use futures_util::FutureExt;

use super::durable_calls::{on_node, on_three_nodes, request};
use super::guests::GuestProgram;

#[test]
fn the_end_of_an_earlier_session_does_not_abort_the_first_call() {
    on_three_nodes(|world, nodes| async move {
        let node = &nodes[0];
        // This moment is between two ticks.
        tokio::time::sleep(Duration::from_millis(7)).await;
        assert!(node.service.calls.wait_for_call().now_or_never().is_none(), "it is idle");
        world.state().sessions.replace(node.process.node);
        let request = InvokeRequest {
            input: GuestProgram::chain(0).to_input(),
            pin: vec![node.process.node],
            idempotency: None,
            ..request()
        };
        let call = on_node(node, |service| async move { service.invoker.invoke(request).await });
        let result = call.await.expect("the node runs").expect("it is accepted").result;
        assert!(result.is_ok(), "{result:?}");
    });
}
