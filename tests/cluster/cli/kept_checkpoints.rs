//! A job that has timed out or was terminated continues from its last checkpoint as a new job.

use faasm_testkit::processes::Processes;
use rustix::process::{Pid, Signal, kill_process};

use super::checkpoints::Client;

/// Checks the advice of a client whose job has ended after step a, and follows it with step b.
fn assert_continues(cluster: &Processes, first: &Client, call: &str) {
    let advice = format!("`faasm resume {call} --from-checkpoint");
    assert!(first.read(".err").contains(&advice), "{}", first.printed());
    let args = ["resume", call, "--from-checkpoint", "--timeout", "3d", "--stdin", "--save", "."];
    let mut second = Client::start(cluster, 2, &args);
    second.run_step('b');
    second.finish();
    assert_eq!([second.read(".out"), second.read("out/log-1")], ["step b\n", "ab"]);

    let failed = cluster.record(1, call, "0s");
    assert_eq!(failed.result, None, "the first job keeps its outcome");
    let next = failed.checkpoints.unwrap().continued_by.expect("the job was continued");
    assert!(second.read(".err").contains(&next), "{}", second.printed());
    assert_eq!(cluster.run_ok(&["logs", &next]).trim(), "step a\nstep b");
    assert!(cluster.run_ok(&["resume", call, "--from-checkpoint", "--detach"]).contains(&next));
}

#[test]
fn sigterm_keeps_a_checkpoint_but_sigint_does_not() {
    let cluster = &Processes::up(2);
    let signalled = |signal| {
        let (mut client, call) = Client::mpirun(cluster, &["--in-place"], &[]);
        client.run_step('a');
        if signal == Signal::INT {
            cluster.run_ok(&["suspend", &call]);
            cluster.run_ok(&["resume", &call, "--detach"]);
            client.run_step('b');
        }
        kill_process(Pid::from_child(&client.child), signal).unwrap();
        assert_eq!(client.exit_code(), Some(128 + signal.as_raw()), "{}", client.printed());
        (client, call)
    };
    let (terminated, call) = signalled(Signal::TERM);
    assert_eq!(terminated.read("out/log-1"), "a");
    assert_continues(cluster, &terminated, &call);

    let (interrupted, call) = signalled(Signal::INT);
    assert!(!interrupted.read(".err").contains("--from-checkpoint"), "{}", interrupted.printed());
    let (_, error) = cluster.try_run(1, &["resume", &call, "--from-checkpoint"]).unwrap_err();
    assert!(error.contains("discarded"), "{error}");
}

#[test]
fn a_job_takes_a_checkpoint_before_it_times_out() {
    let cluster = &Processes::up(2);
    // A first job compiles the program, which would count towards the timeout.
    Client::mpirun(cluster, &[], &[]).0.finish();
    let (mut client, call) = Client::mpirun(cluster, &["--timeout", "8s"], &[]);
    client.run_step('a');
    assert_eq!(client.exit_code(), Some(124), "{}", client.printed());
    assert_continues(cluster, &client, &call);
}
