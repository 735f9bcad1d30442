//! Fan-outs, reservations, locality hints and wait reasons, on three nodes.

use std::time::Duration;

use faasm_records::InvokeRequest;
use faasm_types::errno::Errno;
use faasm_types::id::{CallId, FunctionKey, NodeId};
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::calls::scheduling::{Near, SchedulingOptions};
use faasm_wire::function::PlacementPolicy;
use faasm_wire::state::shards::StateKey;
use tokio::time::sleep;

use super::durable_calls::{agreed_outcome, on_node, on_three_nodes, on_three_nodes_with, request};
use super::guests::GuestProgram;
use super::process::NODE_MEMORY;
use super::setup;
use super::world::{CallSimSetup, CallSimWorld, SimCallNode};

/// Long enough for calls to be placed, and shorter than a child of a fan-out.
const PLACEMENT_TIME: Duration = Duration::from_millis(500);

fn call_of(program: GuestProgram, scheduling: SchedulingOptions) -> InvokeRequest {
    let (input, timeout) = (program.to_input(), Some(Duration::from_secs(100)));
    InvokeRequest { input, timeout, scheduling, idempotency: None, ..request() }
}

fn long_call(scheduling: SchedulingOptions) -> InvokeRequest {
    call_of(GuestProgram::chain(0), scheduling)
}

fn fan_out(children: u8) -> InvokeRequest {
    call_of(GuestProgram::fan_out(children), SchedulingOptions::default())
}

fn cores(count: usize) -> SchedulingOptions {
    SchedulingOptions { cpus: Some(Cpus::try_from(count as f64).unwrap()), ..Default::default() }
}

fn memory(bytes: u64) -> SchedulingOptions {
    SchedulingOptions { reserve_memory: Some(bytes), ..Default::default() }
}

async fn submit(node: &SimCallNode, request: InvokeRequest) -> CallId {
    let submitted = on_node(node, |service| async move { service.invoker.submit(request).await });
    let call = submitted.await.unwrap().expect("the call should be accepted");
    sleep(PLACEMENT_TIME).await;
    call
}

/// The number of chained calls that have started on each node.
fn children_by_node(world: &CallSimWorld) -> [usize; 3] {
    let executions = &world.state().checks.executions;
    let on = |node| executions.iter().filter(|it| it.call != it.root && it.node.0 == node).count();
    [1, 2, 3].map(on)
}

#[test]
fn a_fan_out_takes_each_core_once_and_the_rest_waits_at_its_origin() {
    on_three_nodes(|world, nodes| async move {
        let root = submit(&nodes[0], fan_out(30)).await;
        assert_eq!(children_by_node(&world), [world.workers; 3]);
        let listed = nodes[0].service.records.local_summaries(None, None, 100);
        let waiting = listed.iter().filter(|call| call.note.contains("core")).count();
        assert_eq!(waiting, 30 - 3 * world.workers, "{listed:?}");
        assert_eq!(agreed_outcome(&nodes, root).await, Ok(0));
    });
}

#[test]
fn a_call_keeps_its_core_while_its_input_is_fetched() {
    on_three_nodes(|world, nodes| async move {
        let program = GuestProgram { padding: 70_000, ..GuestProgram::fan_out(30) };
        submit(&nodes[0], call_of(program, SchedulingOptions::default())).await;
        assert_eq!(children_by_node(&world), [world.workers; 3]);
        assert_eq!(nodes[0].scheduler.queue_len(), 30 - 3 * world.workers);
    });
}

#[test]
fn an_awaited_child_overtakes_its_queued_siblings() {
    on_three_nodes(|world, nodes| async move {
        let parent = call_of(GuestProgram::awaiting_last(60), SchedulingOptions::default());
        submit(&nodes[0], parent).await;
        sleep(PLACEMENT_TIME).await;
        assert_eq!(world.state().checks.executions[0].ended, Some(Ok(0)));
    });
}

#[test]
fn queued_calls_survive_the_loss_of_another_node() {
    on_three_nodes(|world, nodes| async move {
        submit(&nodes[0], fan_out(30)).await;
        world.kill(NodeId(2));
        sleep(Duration::from_secs(30)).await;
        let state = world.state();
        let children = state.checks.executions.iter().filter(|it| it.call != it.root);
        assert_eq!(children.filter(|it| it.ended == Some(Ok(0))).count(), 30 - world.workers);
    });
}

#[test]
fn a_parent_waits_for_its_backlog_instead_of_filling_the_queue() {
    // These nodes queue 20 calls per user, and hold at most 60.
    let small = CallSimSetup { impatient_clients: true, ..setup(0, None) };
    on_three_nodes_with(small, |world, nodes| async move {
        let root = submit(&nodes[0], fan_out(200)).await;
        sleep(Duration::from_secs(30)).await;
        assert_eq!(agreed_outcome(&nodes, root).await, Ok(0));
        assert_eq!(children_by_node(&world).iter().sum::<usize>(), 200);
    });
}

#[test]
fn a_call_waits_for_its_reservation_and_every_node_can_tell_why() {
    for resource in ["core", "memory"] {
        on_three_nodes(|world, nodes| async move {
            let options = match resource {
                "core" => cores(world.workers),
                _ => memory(NODE_MEMORY / 3 * 2),
            };
            for _ in &nodes {
                submit(&nodes[0], long_call(options.clone())).await;
            }
            let last = submit(&nodes[0], long_call(options)).await;
            for node in &nodes {
                let reason = node.service.records.record(last).await.unwrap().details.wait_reason;
                assert!(reason.as_ref().is_some_and(|it| it.contains(resource)), "{reason:?}");
            }
            sleep(Duration::from_secs(15)).await;
            assert_eq!(world.state().checks.executions.len(), 3);
            assert_eq!(agreed_outcome(&nodes, last).await, Ok(0));
        });
    }
}

#[test]
fn a_call_that_can_never_fit_fails_at_once_with_both_sizes() {
    on_three_nodes(|world, nodes| async move {
        let workers = world.workers.to_string();
        for (options, code, sizes) in [
            (cores(99), Errno::Limit, ["99", workers.as_str()]),
            (memory(900 << 20), Errno::NoMem, ["900", "800"]),
            (memory(2 << 30), Errno::Inval, ["2147483648", "1073741824"]),
        ] {
            let error =
                nodes[0].service.invoker.submit(long_call(options)).await.unwrap_err().error;
            assert_eq!(error.code, code);
            assert!(sizes.iter().all(|size| error.detail.contains(size)), "{error}");
        }
    });
}

#[test]
fn reservations_are_rejected_until_the_upgrade_is_finalized() {
    let upgrading = CallSimSetup { finalize_after: Some(Duration::from_secs(5)), ..setup(0, None) };
    on_three_nodes_with(upgrading, |_, nodes| async move {
        let error = nodes[0].service.invoker.submit(long_call(cores(1))).await.unwrap_err().error;
        assert!(error.detail.contains("faasm upgrade finalize"), "{error}");
        sleep(Duration::from_secs(6)).await;
        let call = submit(&nodes[0], long_call(cores(1))).await;
        assert_eq!(agreed_outcome(&nodes, call).await, Ok(0));
    });
}

#[test]
fn a_call_runs_near_its_value_or_object() {
    on_three_nodes(|world, nodes| async move {
        let values = ["a", "b", "c", "d"].map(|key| {
            let shard = StateKey { user: "alice".into(), key: key.into() }.shard();
            (Near::Value(key.into()), world.primary_of(shard))
        });
        let object = (Near::Object { holders: vec![NodeId(3)], len: 16 << 20 }, NodeId(3));
        for (near, expected) in values.into_iter().chain([object]) {
            let options = SchedulingOptions { near: Some(near), ..Default::default() };
            submit(&nodes[0], call_of(GuestProgram::fan_out(0), options)).await;
            assert_eq!(world.state().checks.executions.last().unwrap().node, expected);
        }
    });
}

#[test]
fn descendants_on_other_nodes_inherit_only_a_requested_policy() {
    for policy in [None, Some(PlacementPolicy::Locality)] {
        on_three_nodes(|world, nodes| async move {
            let chain = call_of(GuestProgram::chain(2), SchedulingOptions::default());
            submit(&nodes[0], InvokeRequest { policy, pin: vec![NodeId(2)], ..chain }).await;
            let last = world.state().checks.executions[2].call;
            let live = nodes.iter().find_map(|node| node.service.calls.live(last)).unwrap();
            assert_eq!(live.spec.tree.policy, policy);
            assert_eq!(live.spec.needs.policy, policy.unwrap_or_default());
        });
    }
}

#[test]
fn an_adopted_call_keeps_its_options() {
    on_three_nodes(|world, nodes| async move {
        let key = FunctionKey::new("alice", "again").unwrap();
        let options = SchedulingOptions { cpus: "0.25".parse().ok(), ..Default::default() };
        let policy = Some(PlacementPolicy::BinPack);
        let call = submit(&nodes[0], InvokeRequest { key, policy, ..long_call(options) }).await;
        world.kill(NodeId(1));
        sleep(Duration::from_secs(10)).await;
        let live = nodes[1..].iter().find_map(|node| node.service.calls.live(call)).unwrap();
        assert_eq!(live.spec.tree.policy, policy);
        let reserved: u64 = nodes[1..].iter().map(|node| node.scheduler.demand().cpus_used).sum();
        assert_eq!(reserved, 250);
    });
}

#[test]
fn a_tree_is_active_until_its_last_call_completes() {
    on_three_nodes(|_, nodes| async move {
        let detached = call_of(GuestProgram::chain(2), SchedulingOptions::default());
        let root = submit(&nodes[0], detached).await;
        assert_eq!(agreed_outcome(&nodes, root).await, Ok(0));
        let is_active = |node: &SimCallNode| node.service.calls.active_trees(vec![root]) == [root];
        assert!(nodes.iter().any(is_active));
        sleep(Duration::from_secs(25)).await;
        assert!(!nodes.iter().any(is_active));
    });
}
