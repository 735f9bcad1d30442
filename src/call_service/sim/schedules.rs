//! Schedules that are replaced or paused while they fire, and while nodes are killed.

use std::time::Duration;

use faasm_records::InvokeRequest;
use faasm_records::schedules::{self, ScheduleRule, ScheduleSummary};
use faasm_types::errno::CallError;
use faasm_types::id::{FunctionKey, Name};
use faasm_wire::calls::records::{ListRows, MAX_ROW_FRAGMENT};

use super::durable_calls::{on_node, on_three_nodes, request};
use super::guests::GuestProgram;
use super::world::SimCallNode;

/// An input that is written in three chunks.
const LARGE: u32 = 2 * MAX_ROW_FRAGMENT as u32 + 1_000;

fn put(
    node: &SimCallNode,
    cron: &str,
    padding: u32,
) -> impl Future<Output = Option<Result<ScheduleSummary, CallError>>> {
    let rule = ScheduleRule::new(cron.to_owned(), String::new());
    let input = GuestProgram { seed: 1, depth: 0, padding }.to_input();
    let request = InvokeRequest { input, idempotency: None, ..request() };
    on_node(node, |service| async move {
        schedules::add(&service.invoker, &Name::new("s").unwrap(), rule, request).await
    })
}

/// The expressions of all schedules.
async fn listed(node: &SimCallNode) -> Vec<String> {
    let page = schedules::list(&node.service.records, None, None, 10).await.expect("it is listed");
    page.schedules.into_iter().map(|schedule| schedule.rule.cron).collect()
}

/// The due times of the calls that were made, in seconds, the oldest first.
async fn fired(node: &SimCallNode) -> Vec<u64> {
    let (user, name, phases) = Default::default();
    let list = ListRows { user, name, phases, schedules: false, after: None, limit: 1_000 };
    let rows = node.service.records.list_roots(list).await.expect("they are listed").rows;
    rows.iter().rev().map(|row| row.requested_us / 1_000_000).collect()
}

#[test]
fn a_replacement_that_is_killed_at_any_moment_leaves_the_old_or_the_new_schedule() {
    for padding in [0, LARGE] {
        let (seen, outcomes) = std::sync::mpsc::channel();
        for after_ms in (0..40).step_by(2) {
            let seen = seen.clone();
            on_three_nodes(|world, nodes| async move {
                put(&nodes[0], "@daily", padding).await.unwrap().expect("it is added");
                let replaced = put(&nodes[0], "@weekly", padding);
                tokio::time::sleep(Duration::from_millis(after_ms)).await;
                world.kill(nodes[0].process.node);
                let is_acknowledged = replaced.await.is_some();
                let found = listed(&nodes[1]).await;
                assert!(
                    found == ["@weekly"] || (found == ["@daily"] && !is_acknowledged),
                    "{found:?}"
                );
                seen.send(found).unwrap();
                // What the killed node has staged does not block the next replacement.
                put(&nodes[1], "@monthly", padding).await.unwrap().expect("it is replaced");
                assert_eq!(listed(&nodes[2]).await, ["@monthly"]);
            });
        }
        let outcomes: Vec<_> = outcomes.try_iter().collect();
        assert_ne!(outcomes.first(), outcomes.last(), "the kills should span the replacement");
    }
}

#[test]
fn a_schedule_that_is_replaced_continuously_fires_each_time_once() {
    for padding in [0, LARGE] {
        on_three_nodes(|_, nodes| async move {
            for _ in 0..100 {
                put(&nodes[0], "*/3 * * * * *", padding).await.unwrap().expect("it is replaced");
                tokio::time::sleep(Duration::from_millis(130)).await;
            }
            let times = fired(&nodes[0]).await;
            assert!(times.len() >= 3 && times.windows(2).all(|at| at[1] == at[0] + 3), "{times:?}");
        });
    }
}

#[test]
fn a_schedule_is_removed_after_its_last_time() {
    on_three_nodes(|_, nodes| async move {
        // Simulated time begins in 1970.
        put(&nodes[0], "3,6 0 0 1 1 * 1970", 0).await.unwrap().expect("it is added");
        tokio::time::sleep(Duration::from_secs(10)).await;
        assert_eq!(fired(&nodes[0]).await, [3, 6]);
        assert_eq!(listed(&nodes[0]).await, [""; 0]);
    });
}

async fn set_paused(node: &SimCallNode, paused: bool) -> ScheduleSummary {
    let changed = on_node(node, |service| async move {
        schedules::set_paused(&service.records, &FunctionKey::new("alice", "s").unwrap(), paused)
            .await
    });
    changed.await.unwrap().expect("the change should succeed").expect("the schedule should exist")
}

#[test]
fn a_pause_skips_its_times_and_the_last_result_follows_the_calls() {
    for padding in [0, LARGE] {
        on_three_nodes(|_, nodes| async move {
            put(&nodes[0], "*/3 * * * * *", padding).await.unwrap().expect("it is added");
            tokio::time::sleep(Duration::from_secs(10)).await;
            assert_eq!(set_paused(&nodes[1], true).await.next_ms, None);
            tokio::time::sleep(Duration::from_secs(10)).await;
            let before = fired(&nodes[0]).await;
            let replaced = put(&nodes[2], "*/3 * * * * *", padding).await.unwrap().unwrap();
            let last = replaced.last_run.expect("a replacement should keep the last result");
            assert_eq!((replaced.next_ms, Some(&(last.due_ms / 1000))), (None, before.last()));

            let resumed = set_paused(&nodes[2], false).await.next_ms.unwrap() / 1000;
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert!(resumed > before.last().unwrap() + 9, "{resumed} after {before:?}");
            assert_eq!(fired(&nodes[0]).await.get(before.len()), Some(&resumed));
        });
    }
}
