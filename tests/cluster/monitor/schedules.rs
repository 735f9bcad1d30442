//! Running, pausing and resuming schedules, and their last results.

use faasm::api::calls::CallsView;
use faasm::api::schedules::{ScheduleView, SchedulesView};
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::records::upload_outcomes;

/// Runs `faasm schedule`, which must succeed, and returns what it printed.
fn schedule(cluster: &Processes, args: &[&str]) -> String {
    cluster.run_ok(&[&["schedule"], args].concat())
}

fn only_schedule(cluster: &Processes) -> ScheduleView {
    cluster.request(1, "GET /v1/schedules", b"").json::<SchedulesView>().schedules.remove(0)
}

/// Starts the schedule's call by hand, and returns its id once it has completed.
fn run(cluster: &Processes) -> String {
    let call = schedule(cluster, &["run", "alice/s"]).trim().to_owned();
    assert_eq!(cluster.record(1, &call, "20s").phase, "done");
    call
}

#[test]
fn a_paused_schedule_and_the_results_of_its_calls_survive_a_restart() {
    let cluster = Processes::up(1);
    upload_outcomes(&cluster, "f", "n1");
    schedule(&cluster, &["add", "s", "@yearly", "alice/f", "--", "f", "3", "0", "1", "9"]);
    assert_eq!(only_schedule(&cluster).last_run, None);
    assert_eq!(schedule(&cluster, &["pause", "alice/s"]), "Paused alice/s\n");
    let first = run(&cluster);
    let replaced = schedule(&cluster, &["add", "s", "* * * * * *", "alice/f", "--input", "5"]);
    assert!(replaced.contains("stays paused"), "{replaced}");

    cluster.kill(1);
    cluster.restart();
    let listed = schedule(&cluster, &["ls"]);
    assert!(
        listed.contains("paused") && listed.contains(&format!("succeeded  {first}")),
        "{listed}"
    );
    let children = cluster.record(1, &first, "0s").children.expect("the summary should be stored");
    assert_eq!((children.succeeded, children.failed, children.failures[0].result), (3, 1, Some(9)));

    let resumed: ScheduleView = cluster.request(1, "POST /v1/schedules/alice/s/resume", b"").json();
    wait_for("the resumed schedule to fire", WAIT_TIMEOUT, || {
        only_schedule(&cluster).last_run.filter(|run| run.result == Some(5))
    });
    schedule(&cluster, &["pause", "alice/s"]);
    let calls: CallsView = cluster.request(1, "GET /v1/calls?function=alice/f", b"").json();
    let mut fired = calls.calls.iter().filter(|call| call.call != first);
    assert!(fired.all(|call| call.since_us / 1000 >= resumed.next_ms), "a missed time fired");

    let deleted = cluster.faasm(&["delete", "alice/f"]);
    let warning = String::from_utf8_lossy(&deleted.stderr);
    assert!(
        deleted.status.success() && warning.contains("schedule alice/s still calls"),
        "{warning}"
    );
    assert_eq!(cluster.request(1, "POST /v1/schedules/alice/s/run", b"").status, 404);
    schedule(&cluster, &["resume", "alice/s"]);
    wait_for("the missing function to be reported", WAIT_TIMEOUT, || {
        only_schedule(&cluster).last_run?.error.filter(|error| error.code == "FAASM_ENOENT")
    });
    assert_eq!(cluster.request(1, "POST /v1/schedules/alice/other/pause", b"").status, 404);
}
