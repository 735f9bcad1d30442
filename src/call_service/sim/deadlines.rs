//! The deadlines of calls, with and without a timeout in their requests.

use std::time::Duration;

use faasm_jobs::{JobSpec, RankMapping};
use faasm_records::InvokeRequest;
use faasm_records::schedules::{self, ScheduleRule};
use faasm_types::id::{FunctionKey, Name};
use faasm_util::clock;
use faasm_wire::protocol::PROTOCOL_0_5;

use super::durable_calls::{on_node, on_three_nodes, request};

/// Creates a non-durable, a durable, a delayed and a scheduled call, and checks their deadlines.
fn assert_deadline(function: &'static str, timeout: Option<Duration>, expected: Duration) {
    on_three_nodes(|world, nodes| async move {
        let key = FunctionKey::new("alice", function).unwrap();
        let request = InvokeRequest { key, timeout, idempotency: None, ..request() };
        let made = on_node(&nodes[0], |service| async move {
            service.invoker.invoke(request.clone()).await.unwrap();
            service.invoker.submit(request.clone()).await.unwrap();
            service.invoker.submit_at(request.clone(), clock::now_ms() + 500).await.unwrap();
            let rule = ScheduleRule::new("8 0 0 * * *".into(), String::new());
            schedules::add(&service.invoker, &Name::new("once").unwrap(), rule, request).await
        });
        made.await.unwrap().expect("all calls should be accepted");
        tokio::time::sleep(Duration::from_secs(10)).await;
        let state = world.state();
        assert_eq!(state.checks.executions.len(), 4);
        for execution in &state.checks.executions {
            // The clocks of simulated nodes are up to 10 % off.
            let given = execution.deadline - execution.started;
            assert!((expected * 8 / 10..expected * 12 / 10).contains(&given), "{given:?}");
        }
    });
}

#[test]
fn the_default_deadline_is_the_run_time_of_a_long_function() {
    assert_deadline("long", None, Duration::from_secs(3_600));
}

#[test]
fn the_default_deadline_is_at_least_five_minutes() {
    assert_deadline("short", None, Duration::from_secs(300));
}

#[test]
fn a_timeout_overrides_the_run_time() {
    assert_deadline("long", Some(Duration::from_secs(20)), Duration::from_secs(20));
}

#[test]
fn the_ranks_of_a_job_have_its_deadline_of_three_days_on_every_node() {
    const TIMEOUT: Duration = Duration::from_secs(3 * 24 * 3600);
    on_three_nodes(|world, nodes| async move {
        nodes.iter().for_each(|node| world.version_of(node.process.node).raise(PROTOCOL_0_5));
        let job = JobSpec { map_by: RankMapping::Node, ..JobSpec::with_ranks(3) };
        let request = InvokeRequest { job: Some(job), timeout: Some(TIMEOUT), ..request() };
        on_node(&nodes[0], |service| async move { service.invoker.submit(request).await })
            .await
            .unwrap()
            .unwrap();
        for node in &nodes {
            let remaining = on_node(node, |service| async move {
                for _ in 0..1_000 {
                    let deadline = service
                        .calls
                        .read(|tree| tree.hosted().map(|it| it.spec.tree.deadline).min());
                    if let Some(deadline) = deadline {
                        return clock::remaining(deadline);
                    }
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
                panic!("the node runs no rank");
            });
            assert!(remaining.await.unwrap() > TIMEOUT * 8 / 10);
        }
    });
}
