//! Nothing that a call from a snapshot changed is visible to another.

use faasm_testkit::processes::Processes;
use faasm_testkit::users::User;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

use super::{PLAIN, RESTORED, Upload, call, value};

/// The memory that a call uses besides its data, initial heap and stack.
const EXTRAS: [&str; 4] = ["heap", "grow", "mmap", "value"];
const ENDINGS: [&str; 5] = ["return", "exit", "trap", "loop", "cancel"];

fn inspect(user: &User<'_>, name: &str) -> String {
    let (result, report) = call(user, name, "arg=look", "");
    assert_eq!(result, 0);
    report
}

/// Runs a call that changes all of its state, and checks that it terminates as it was told to.
fn write(user: &User<'_>, seed: usize, extra: &str, ending: &str) {
    let query = format!("arg=write&arg={seed}&arg={extra}&arg={ending}");
    let invoke = |query: &str| user.invoke(1, RESTORED, query, &[0x5e; 50_000]);
    match ending {
        "return" => assert_eq!(invoke(&query).header("faasm-result"), "0", "{query}"),
        "exit" => assert_eq!(invoke(&query).header("faasm-result"), "5", "{query}"),
        "trap" => assert_eq!(invoke(&query).code(), "FAASM_EFAILED"),
        "loop" => assert_eq!(invoke(&format!("{query}&timeout=100ms")).code(), "FAASM_ETIMEDOUT"),
        _ => {
            let before = value(user, "written");
            let id = user.submit(1, RESTORED, &query);
            let has_written = || (value(user, "written") != before).then_some(());
            wait_for("the call has changed its state", WAIT_TIMEOUT, has_written);
            assert!(user.request(1, &format!("DELETE /v1/calls/{id}"), b"").status < 300);
            let record = user.request(1, &format!("GET /v1/calls/{id}?wait=20s"), b"").text();
            assert!(record.contains("FAASM_ECANCELLED"), "{record}");
        }
    }
}

/// Uploads the guest, and returns the report of the first call from its snapshot.
fn first_report(user: &User<'_>) -> String {
    Upload::of("snapshots/leftovers").register_both(user);
    let (first, plain) = (inspect(user, RESTORED), inspect(user, PLAIN));
    // The last line describes the layout of the memory, which a snapshot changes.
    let portable = |report: &str| report.rsplit_once('\n').expect("several lines").0.to_owned();
    assert_eq!(portable(&first), portable(&plain));
    assert!(first.contains("global 13 thread-local 11\nnext descriptor 4,"), "{first}");
    first
}

#[test]
fn a_call_leaves_nothing_however_it_terminates() {
    let cluster = Processes::up(1);
    let alice = cluster.add_user("alice", &[]);
    let first = first_report(&alice);
    let cases = EXTRAS.iter().flat_map(|extra| ENDINGS.map(|ending| (extra, ending)));
    for (seed, (extra, ending)) in cases.enumerate() {
        write(&alice, seed, extra, ending);
        assert_eq!(inspect(&alice, RESTORED), first, "after {extra} and {ending}");
    }
}

#[test]
fn concurrent_calls_of_two_users_leave_nothing() {
    let cluster = Processes::up(1);
    let users = ["alice", "bob"].map(|name| cluster.add_user(name, &[]));
    let reports = users.each_ref().map(first_report);
    std::thread::scope(|scope| {
        for thread in 0..6 {
            let (user, first) = (&users[thread % 2], &reports[thread % 2]);
            // Enough calls for an instance to be reused until its resident pages are trimmed.
            scope.spawn(move || {
                for round in 0..60 {
                    let (extra, ending) = match round % 20 {
                        9 => ("grow", "exit"),
                        19 => ("heap", "trap"),
                        other => (["heap", "mmap", "value"][other % 3], ENDINGS[other % 2]),
                    };
                    write(user, thread * 100 + round, extra, ending);
                    assert_eq!(&inspect(user, RESTORED), first, "thread {thread}, round {round}");
                }
            });
        }
    });
}
