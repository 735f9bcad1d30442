//! `faasm stack`, and the stacks at a timeout.

use std::process::Stdio;

use faasm_testkit::guests::guest;
use faasm_testkit::users::User;
use faasm_testkit::wait::report_delay;

use super::{DebugSession, assert_contains, marked};

/// Uploads `hangs.c` for a user, so that its child runs on the last node.
pub(super) fn upload_hangs(session: &DebugSession, user: &str, last_node: usize) {
    session.run_ok("cc -g -O2 -pthread hangs.c -o hangs.wasm");
    session.run_ok(&format!("upload {user}/hangs hangs.wasm --pin n1"));
    session.run_ok(&format!("upload {user}/sleeper hangs.wasm --pin n{last_node}"));
}

fn assert_ranks_of_the_deadlock(text: &str, last_rank: u32, note: &str) {
    let at = |mark| marked("ranks.c", mark);
    let caller = format!("  #1 main at {}\n", at("exchange"));
    for expected in [
        format!(
            "MPI_Recv{note}\n  rank 0: receiving from rank 1 with tag 7\n  #0 exchange at {}\n{caller}",
            at("receive")
        ),
        format!(
            "MPI_Waitall{note}\n  rank 1: sending to rank 0 with tag 8, receiving from any rank with tag 9\n  #0 exchange at {}\n",
            at("wait")
        ),
        format!(": running{note}\n  #0 exchange at {}\n", at("spin")),
        format!(
            "ranks 3-{last_rank} of admin/ranks on n1, n2: blocked in MPI_Barrier{note}\n  #0 exchange at {}\n",
            at("barrier")
        ),
    ] {
        assert_contains(text, &expected);
    }
}

#[test]
fn a_deadlocked_job_shows_its_ranks_in_groups_with_their_peers() {
    let session = DebugSession::new(2);
    session.run_ok("mpicc -g -O2 ranks.c -o ranks.wasm");
    session.run_ok("upload ranks ranks.wasm");
    let mut job = session.command("mpirun -n 128 --map-by node --oversubscribe ranks hang");
    let mut job = job.stderr(Stdio::null()).spawn().unwrap();
    session.wait_for_stack("ranks", &["ranks 3-127 ", "MPI_Recv", "MPI_Waitall"]);
    let listing: serde_json::Value =
        serde_json::from_str(&session.run_ok("ps --json").stdout).unwrap();
    let call = listing["calls"][0]["root"].as_str().unwrap();
    let text = report_delay("the stacks of 128 ranks", || {
        session.wait_for_stack(call, &[&marked("ranks.c", "spin")])
    });
    assert_ranks_of_the_deadlock(&text, 127, "");
    let sizes: Vec<_> =
        session.stacks(call).groups.iter().map(|group| group.threads.len()).collect();
    assert_eq!(sizes, [1, 1, 1, 125]);
    session.run_ok(&format!("cancel {call}"));
    job.wait().unwrap();

    // The module is compiled now, so the ranks reach their places well before the deadline.
    let timed_out = session.run("mpirun -n 6 --map-by node --timeout 3 ranks hang");
    assert_eq!(timed_out.code, 124, "{timed_out:?}");
    assert_ranks_of_the_deadlock(&timed_out.stderr, 5, ", when aborted");
}

#[test]
fn threads_and_children_are_shown_while_they_hang_and_at_the_timeout() {
    let session = DebugSession::new(2);
    upload_hangs(&session, "admin", 2);
    let call = session.run_ok("invoke --async hangs").stdout.trim().to_owned();
    let [awaiting, locking, computing, sleeping] =
        ["await", "lock", "compute", "sleep"].map(|it| marked("hangs.c", it));
    let lockers = format!("threads 1-2 of call {call} of admin/hangs on n1: blocked");
    let text =
        session.wait_for_stack(&call, &[&awaiting, &locking, &computing, &sleeping, &lockers]);
    assert_contains(&text, &format!("thread 3 of call {call} of admin/hangs on n1: running\n"));
    assert_contains(&text, "of admin/sleeper on n2: blocked\n");
    session.run_ok(&format!("cancel {call}"));

    let timed_out = session.run("invoke hangs --timeout 3s");
    assert_eq!(timed_out.code, 124, "{timed_out:?}");
    for place in [&awaiting, &locking, &computing, &sleeping] {
        assert_eq!(
            timed_out.stderr.matches(&format!("{place}\n")).count(),
            1,
            "{place}: {}",
            timed_out.stderr
        );
    }
    assert_contains(
        &session.run_ok("logs hangs").stdout,
        "at the time limit, threads 1, 2 were blocked:\n",
    );

    session.run_ok("config hangs --run-time 2s");
    assert_contains(&session.run("invoke hangs").stderr, &sleeping);
}

#[test]
fn a_completed_call_has_no_stack() {
    let session = DebugSession::new(1);
    session.run_ok(&format!("upload echo {}", guest("echo").display()));
    session.run_ok("invoke echo --input x");
    let printed = session.run("stack echo");
    assert_eq!(printed.code, 122, "{printed:?}");
    assert_contains(&printed.stderr, "has completed, so it has no stack");
    assert_contains(&session.run("stack 0123456789abcdef0123456789abcdef").stderr, "FAASM_ENOENT");
}

#[test]
fn an_actor_is_found_by_its_key_and_is_not_woken() {
    let session = DebugSession::new(2);
    let source = "#include <faasm/actor.h>\n#include <unistd.h>\nFAASM_ACTOR(message)\n{\n    \
                  return message->len > 1 ? sleep(1000) : 0;\n}\n";
    std::fs::write(session.path("slow.c"), source).unwrap();
    session.run_ok("cc -g -O2 slow.c -o slow.wasm");
    session.run_ok("upload slow slow.wasm --actor volatile");
    assert_contains(&session.run("stack slow --actor eu").stderr, "hibernated or does not exist");
    session.run_ok("invoke slow --actor eu --input x");
    session.wait_for_stack("slow --actor eu", &["idle"]);
    session.run_ok("invoke slow --actor eu --async --input hang");
    session.wait_for_stack("slow --actor eu", &["at slow.c:5"]);
}

#[test]
fn stacks_and_profiles_need_the_permission_for_logs() {
    let session = DebugSession::new(1);
    let cluster = &session.cluster;
    let alice = cluster.add_user("alice", &[]);
    let bob = cluster.add_user("bob", &[]);
    upload_hangs(&session, "alice", 1);
    session.run_ok(&format!("upload alice/echo {}", guest("echo").display()));
    let submitted: serde_json::Value =
        alice.request(1, "POST /v1/functions/alice/hangs/invoke?async", b"").json();
    let call = submitted["call"].as_str().unwrap();
    session.wait_for_stack(call, &["alice/sleeper"]);
    let scoped = |scope: &str| {
        let token = session.run_ok(&format!("user token alice {scope}")).stdout.trim().to_owned();
        User { cluster, name: "alice".to_owned(), token }
    };
    let invoker = scoped("--invoke alice/hangs");
    for (user, status, function_status) in [
        (&alice, 200, 200),
        (&scoped("--read-only"), 200, 200),
        (&invoker, 200, 200),
        (&scoped("--invoke alice/echo"), 404, 403),
        (&bob, 404, 403),
    ] {
        for resource in ["stack", "profile?duration=100ms"] {
            let get = |path: &str| user.request(1, &format!("GET /v1/{path}/{resource}"), b"");
            assert_eq!(get(&format!("calls/{call}")).status, status, "{resource}");
            assert_eq!(get("functions/alice/hangs").status, function_status, "{resource}");
        }
    }
    for resource in ["stack", "profile?duration=500ms"] {
        let text = |user: &User<'_>| {
            user.request(1, &format!("GET /v1/calls/{call}/{resource}"), b"").text()
        };
        assert_contains(&text(&alice), "alice/sleeper");
        assert!(!text(&invoker).contains("sleep"), "the child is outside the token's scope");
    }
}
