//! Listings that have more than one page, over HTTP and in the command line.

use std::collections::BTreeSet;

use faasm::api::calls::{CallsView, SchedulesView};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use serde::de::DeserializeOwned;

/// More than one page.
const MANY: usize = 1_040;
const CLIENTS: usize = 16;

/// Sends [`MANY`] requests to a new node; `line` makes each from its number.
fn node_after(line: impl Fn(usize) -> String + Sync) -> Processes {
    let cluster = Processes::up(1);
    cluster.must_upload(1, "echo", "");
    std::thread::scope(|scope| {
        for client in 0..CLIENTS {
            let (cluster, line) = (&cluster, &line);
            scope.spawn(move || {
                for number in (client..MANY).step_by(CLIENTS) {
                    let response = cluster.request(1, &line(number), b"");
                    assert_eq!(response.status / 100, 2, "{}", response.text());
                }
            });
        }
    });
    cluster
}

fn printed<T: DeserializeOwned>(cluster: &Processes, args: &[&str]) -> T {
    let output = cluster.faasm(&[args, &["--json"]].concat());
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

#[test]
fn schedules_are_paged_and_a_replacement_does_not_move_one_to_another_page() {
    let put = |number| format!("PUT /v1/schedules/alice/s{number}?function=echo&cron=@yearly");
    let cluster = node_after(put);
    let first: SchedulesView = cluster.request(1, "GET /v1/schedules", b"").json();
    let next = first.next.expect("there should be a second page");
    // This is one of the oldest, which are on the second page.
    assert_eq!(cluster.request(1, &put(0), b"").status, 200);
    let second: SchedulesView =
        cluster.request(1, &format!("GET /v1/schedules?after={next}"), b"").json();
    let names: BTreeSet<_> =
        first.schedules.into_iter().chain(second.schedules).map(|it| it.schedule).collect();
    assert_eq!((names.len(), second.next), (MANY, None));
    let all: SchedulesView = printed(&cluster, &["schedule", "ls"]);
    assert!(all.schedules.iter().map(|it| &it.schedule).eq(&names));
}

#[test]
fn ps_follows_pages_up_to_its_limit() {
    let cluster = node_after(|_| "POST /v1/functions/alice/echo/invoke".to_owned());
    let all: CallsView = printed(&cluster, &["ps", "--all", "--limit", "2000"]);
    assert_eq!((all.calls.len(), all.next), (MANY, None));
}

#[test]
fn running_calls_are_paged() {
    let cluster = Processes::up(2);
    cluster.must_upload(1, "sleep", "");
    let submit =
        |at: usize| cluster.submit(1, "sleep", &format!("arg=60000&node={}", at % 2 + 1), b"");
    let made: BTreeSet<String> = (0..7).map(submit).collect();
    wait_for("all calls to be listed", WAIT_TIMEOUT, || {
        let all: CallsView = cluster.request(1, "GET /v1/calls", b"").json();
        (all.calls.len() == made.len()).then_some(())
    });
    let mut page: CallsView = printed(&cluster, &["ps", "--limit", "3"]);
    let mut listed = BTreeSet::new();
    loop {
        listed.extend(page.calls.into_iter().map(|call| call.call));
        let Some(next) = page.next else { break };
        page = printed(&cluster, &["ps", "--limit", "3", "--after", &next]);
    }
    assert_eq!(listed, made);
}

#[test]
fn schedule_add_prints_the_next_three_times() {
    let cluster = Processes::up(1);
    cluster.must_upload(1, "echo", "");
    let output = cluster.faasm(&["schedule", "add", "six", "0 12 * 1 1 * 2100", "alice/echo"]);
    let text = String::from_utf8_lossy(&output.stdout);
    let times: Vec<_> = text.lines().skip(1).map(str::trim).collect();
    assert_eq!(times, ["00", "01", "02"].map(|hour| format!("Fri 2100-01-01 {hour}:12:00 UTC")));
}
