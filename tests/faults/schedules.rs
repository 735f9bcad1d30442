//! Schedules and listings while a node is killed.

use std::sync::atomic::{AtomicUsize, Ordering};

use faasm::api::calls::{CallsView, SchedulesView};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

const SCHEDULES: usize = 20;

fn put(name: usize) -> String {
    format!("PUT /v1/schedules/alice/s{name}?function=echo&cron=@yearly")
}

fn cluster_with_schedules() -> Processes {
    let cluster = Processes::up(3);
    cluster.must_upload(1, "echo", "");
    for name in 0..SCHEDULES {
        let add = || (cluster.request(1, &put(name), b"").status == 200).then_some(());
        wait_for("the schedule to be added", WAIT_TIMEOUT, add);
    }
    cluster
}

#[test]
fn no_schedule_is_lost_when_the_node_that_replaces_it_is_killed() {
    let cluster = cluster_with_schedules();
    let replaced = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for name in 0..SCHEDULES {
            let (cluster, replaced) = (&cluster, &replaced);
            // The first one is too large for one record of the log.
            let input = vec![7; if name == 0 { 1_200_000 } else { 10 }];
            scope.spawn(move || {
                let responses =
                    (0..1_000).map_while(|_| cluster.try_request(1, &put(name), &input).ok());
                responses.for_each(|_| _ = replaced.fetch_add(1, Ordering::Relaxed));
            });
        }
        let is_busy = || (replaced.load(Ordering::Relaxed) > 5 * SCHEDULES).then_some(());
        wait_for("replacements", WAIT_TIMEOUT, is_busy);
        cluster.kill(1);
    });
    for name in 0..SCHEDULES {
        let status = wait_for("the schedule's shard", WAIT_TIMEOUT, || {
            let status =
                cluster.request(2, &format!("DELETE /v1/schedules/alice/s{name}"), b"").status;
            (status != 503).then_some(status)
        });
        assert_eq!(status, 200, "s{name} should still exist");
    }
}

#[test]
fn listings_are_complete_or_fail_after_a_node_is_killed() {
    let cluster = cluster_with_schedules();
    (0..30).for_each(|_| drop(cluster.submit(1, "echo", "in=1h", b"")));
    cluster.kill(3);
    let listing = |line: &str| {
        wait_for("a listing", WAIT_TIMEOUT, || {
            let response = cluster.request(1, line, b"");
            assert!(matches!(response.status, 200 | 503), "{}", response.text());
            (response.status == 200).then_some(response)
        })
    };
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let listed: SchedulesView = listing("GET /v1/schedules").json();
            assert_eq!(listed.schedules.len(), SCHEDULES);
        });
        assert_eq!(listing("GET /v1/calls?phase=all").json::<CallsView>().calls.len(), 30);
    });
}
