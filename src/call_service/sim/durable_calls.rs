//! Durable calls: repeated requests with an idempotency key, restarts, and the loss of a
//! coordinator.

use std::sync::Arc;
use std::time::Duration;

use faasm_records::InvokeRequest;
use faasm_types::errno::Errno;
use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_util::clock;
use faasm_wire::calls::CallPhase;

use super::guests::GuestProgram;
use super::invariants::ObservedResult;
use super::setup;
use super::world::{CallSimSetup, CallSimWorld, SimCallNode};
use crate::CallService;

pub fn on_three_nodes<F: Future<Output = ()>>(
    act: impl FnOnce(Arc<CallSimWorld>, Vec<SimCallNode>) -> F,
) {
    on_three_nodes_with(setup(0, None), act);
}

pub fn on_three_nodes_with<F: Future<Output = ()>>(
    setup: CallSimSetup,
    act: impl FnOnce(Arc<CallSimWorld>, Vec<SimCallNode>) -> F,
) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(async {
        let worlds = (0..).map(|seed| CallSimWorld::new(seed, setup));
        let fits = |world: &Arc<CallSimWorld>| world.state().nodes.len() == 3;
        let world = worlds.into_iter().find(fits).expect("some seed has three nodes");
        // Sessions are opened, and known.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let nodes = world.state().nodes.values().cloned().collect();
        act(world.clone(), nodes).await;
        world.close();
    });
}

/// Runs a task as a node, by its clock; `None` if the node is killed first.
pub fn on_node<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    node: &SimCallNode,
    task: impl FnOnce(CallService) -> F,
) -> impl Future<Output = Option<T>> {
    let (send, receive) = tokio::sync::oneshot::channel();
    let task = task(node.service.clone());
    node.process.spawn(Box::pin(async move { drop(send.send(task.await)) }));
    async { receive.await.ok() }
}

pub fn request() -> InvokeRequest {
    InvokeRequest {
        actor: None,
        key: FunctionKey::new("alice", "once").unwrap(),
        input: GuestProgram { seed: 1, depth: 0, padding: 0 }.to_input(),
        args: Vec::new(),
        timeout: Some(Duration::from_secs(30)),
        policy: None,
        scheduling: Default::default(),
        pin: Vec::new(),
        idempotency: Some("key".to_owned()),
        trace: 0,
        caller_span: 0,
        job: None,
    }
}

/// Checks that all nodes see the same outcome, and returns it.
pub async fn agreed_outcome(nodes: &[SimCallNode], call: CallId) -> ObservedResult {
    let mut ends = Vec::new();
    for node in nodes {
        let record =
            node.service.records.wait(call, Duration::from_secs(30)).await.expect("it is known");
        assert_eq!(record.phase, CallPhase::Done);
        ends.push(record.result.expect("it has ended").map_err(|error| error.code));
    }
    assert!(ends.iter().all(|end| *end == ends[0]), "{ends:?}");
    ends[0]
}

pub fn keyed(key: usize) -> InvokeRequest {
    InvokeRequest { idempotency: Some(format!("key{key}")), ..request() }
}

/// Kills these nodes and starts them at once.
fn restart(world: &Arc<CallSimWorld>, nodes: &[u64]) {
    for node in nodes.iter().copied().map(NodeId) {
        world.kill(node);
        world.start(node);
    }
}

fn running(world: &CallSimWorld) -> Vec<SimCallNode> {
    world.state().nodes.values().cloned().collect()
}

#[test]
fn requests_with_one_key_at_once_make_one_call() {
    on_three_nodes(|world, nodes| async move {
        let submits = nodes.iter().map(|node| node.service.invoker.submit(request()));
        let calls = futures_util::future::join_all(submits).await;
        let call = *calls[0].as_ref().expect("it is accepted");
        assert!(calls.iter().all(|one| one.as_ref().is_ok_and(|one| *one == call)), "{calls:?}");
        agreed_outcome(&nodes, call).await.expect("it does well");
        let runs = world.state().checks.executions.iter().filter(|e| e.call == call).count();
        assert_eq!(runs, 1);
    });
}

#[test]
fn an_unconfirmed_submission_names_its_call_unless_it_is_safe_to_repeat() {
    on_three_nodes(|world, nodes| async move {
        let unkeyed = || InvokeRequest { idempotency: None, ..request() };
        world.state().rows.loses_responses = true;
        let submitted = on_node(&nodes[0], |CallService { invoker, .. }| async move {
            tokio::join!(
                invoker.submit(unkeyed()),
                invoker.submit_at(unkeyed(), clock::now_ms() + 5_000),
                invoker.submit(request())
            )
        });
        let (immediate, delayed, keyed) = submitted.await.unwrap();
        world.state().rows.loses_responses = false;
        assert_eq!(keyed.unwrap_err().call, None);
        for failure in [immediate.unwrap_err(), delayed.unwrap_err()] {
            assert_eq!(failure.error.code, Errno::Unavailable);
            let call = failure.call.expect("the error should name the call");
            agreed_outcome(&nodes, call).await.expect("the call should run");
            let runs = world.state().checks.executions.iter().filter(|e| e.call == call).count();
            assert_eq!(runs, 1);
        }
    });
}

#[test]
fn durable_calls_and_their_outcomes_survive_a_full_restart() {
    on_three_nodes(|world, nodes| async move {
        let mut calls = Vec::new();
        for key in 0..30 {
            calls.push(
                nodes[key % 3].service.invoker.submit(keyed(key)).await.expect("it is accepted"),
            );
        }
        for call in &calls {
            agreed_outcome(&nodes, *call).await.expect("it does well");
        }
        let runs = world.state().checks.executions.len();
        restart(&world, &[1, 2, 3]);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let nodes = running(&world);
        for (key, call) in calls.into_iter().enumerate() {
            agreed_outcome(&nodes, call).await.expect("as before");
            let again = nodes[(key + 1) % 3].service.invoker.submit(keyed(key)).await;
            assert_eq!(again.expect("it is known"), call);
        }
        assert_eq!(world.state().checks.executions.len(), runs, "a call ran again");
    });
}

/// Kills the coordinator of a running call. Returns the call's outcome and its number of
/// executions.
fn kill_coordinator(function: &'static str, killed: &'static [u64]) -> (ObservedResult, usize) {
    let (sender, end) = std::sync::mpsc::channel();
    on_three_nodes(|world, nodes| async move {
        let key = FunctionKey::new("alice", function).unwrap();
        let program = GuestProgram { seed: 1, depth: 0, padding: 0 };
        let first = InvokeRequest { key, input: program.to_input(), ..request() };
        // Runs long enough to be in flight when its coordinator dies, and completes when retried.
        let input = GuestProgram::chain(0).to_input();
        let call = nodes[0].service.invoker.submit(InvokeRequest { input, ..first }).await;
        let call = call.expect("it is accepted");
        tokio::time::sleep(Duration::from_millis(300)).await;
        restart(&world, killed);
        tokio::time::sleep(Duration::from_secs(1)).await;
        let end = agreed_outcome(&running(&world), call).await;
        let runs = world.state().checks.executions.iter().filter(|e| e.call == call).count();
        sender.send((end, runs)).unwrap();
    });
    end.recv().unwrap()
}

#[test]
fn a_call_with_retries_survives_the_loss_of_its_coordinator() {
    assert_eq!(kill_coordinator("again", &[1]), (Ok(0), 2));
    assert_eq!(kill_coordinator("again", &[1, 2, 3]), (Ok(0), 2));
}

#[test]
fn a_call_without_retries_fails_on_all_nodes_when_its_coordinator_is_lost() {
    assert_eq!(kill_coordinator("once", &[1]), (Err(Errno::HostLost), 1));
    assert_eq!(kill_coordinator("once", &[1, 2, 3]), (Err(Errno::HostLost), 1));
}

#[test]
fn a_stale_coordinator_neither_completes_nor_cancels_the_retry() {
    on_three_nodes(|world, nodes| async move {
        let key = FunctionKey::new("alice", "again").unwrap();
        let input = GuestProgram::chain(0).to_input();
        let long = InvokeRequest { key, input, pin: vec![NodeId(1)], ..request() };
        // The coordinator runs the first attempt itself, and the retry runs elsewhere.
        let call = nodes[0].service.invoker.submit(InvokeRequest { pin: Vec::new(), ..long }).await;
        let call = call.expect("it is accepted");
        tokio::time::sleep(Duration::from_millis(300)).await;
        nodes[0].process.set_paused(true);
        tokio::time::sleep(Duration::from_secs(8)).await;
        let tries = |world: &CallSimWorld| {
            let state = world.state();
            state.checks.executions.iter().filter(|e| e.call == call).count()
        };
        assert_eq!(tries(&world), 2, "the call should be retried while its coordinator is paused");
        nodes[0].process.set_paused(false);
        world.tick();
        assert_eq!(agreed_outcome(&nodes, call).await, Ok(0));
        assert_eq!(tries(&world), 2);
    });
}

#[test]
fn a_client_that_leaves_does_not_cancel_a_call_with_a_key() {
    on_three_nodes(|_, nodes| async move {
        let left = tokio::time::timeout(
            Duration::from_millis(1),
            nodes[0].service.invoker.invoke(request()),
        );
        assert!(left.await.is_err(), "the client left before the end");
        tokio::time::sleep(Duration::from_secs(1)).await;
        let call = nodes[1].service.invoker.submit(request()).await.expect("it is known");
        agreed_outcome(&nodes, call).await.expect("it went on");
    });
}

#[test]
fn a_new_coordinator_counts_the_retries_of_its_predecessor() {
    on_three_nodes(|world, nodes| async move {
        let key = FunctionKey::new("alice", "again").unwrap();
        let input = GuestProgram::chain(0).to_input();
        let long = InvokeRequest { key, input, pin: vec![NodeId(2), NodeId(3)], ..request() };
        let call = nodes[0].service.invoker.submit(long).await.expect("it is accepted");
        let starts = || -> Vec<NodeId> {
            let state = world.state();
            state.checks.executions.iter().filter(|e| e.call == call).map(|e| e.node).collect()
        };
        // The function has two retries: both are used by killing the node that runs it.
        for count in 1..=3 {
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(starts().len(), count);
            restart(&world, &[if count < 3 { starts()[count - 1].0 } else { 1 }]);
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(agreed_outcome(&running(&world), call).await, Err(Errno::HostLost));
        assert_eq!(starts().len(), 3);
        let record = running(&world)[0].service.records.record(call).await.expect("it is known");
        assert_eq!(record.attempt.tries(), 2);
    });
}
