//! A cancellation that overtakes its call, whose large input travels on a separate stream.

use std::time::Duration;

use super::durable_calls::{on_three_nodes, request};
use super::guests::GuestProgram;

/// Too large to be sent inline.
const LARGE: u32 = 70_000;
/// About half of the cancellations arrive before the input.
const CALLS: usize = 20;

#[test]
fn a_cancel_that_comes_before_the_start_ends_the_call() {
    on_three_nodes(|world, nodes| async move {
        for at in 0..CALLS {
            let mut request = request();
            request.input = GuestProgram { padding: LARGE, ..GuestProgram::chain(0) }.to_input();
            request.pin = vec![nodes[1].process.node];
            request.idempotency = Some(format!("key{at}"));
            let call = nodes[0].service.invoker.submit(request).await.expect("it is accepted");
            nodes[at % 3].service.records.cancel(call).await.expect("it is known");
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
        let state = world.state();
        let runs = state.checks.executions.iter().find(|e| e.ended.is_none());
        assert!(runs.is_none(), "it was cancelled, and runs: {runs:?}");
    });
}
