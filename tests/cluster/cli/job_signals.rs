//! `faasm mpirun` forwards signals to the ranks. `signals.c` gives the same output and files under Open MPI.

use std::time::Duration;

use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_for;
use rustix::process::{Pid, Signal, kill_process};

use super::checkpoints::Client;

fn start(cluster: &Processes, options: &[&str], program: &str, args: &[&str]) -> Client {
    let program = guest(program);
    let common = ["mpirun", "-n", "2", "--map-by", "node", "--in-place"];
    Client::start(cluster, 1, &[&common, options, &[program.to_str().unwrap()], args].concat())
}

fn signal_after(client: &Client, line: &str, signal: Signal) {
    wait_for(line, Duration::from_secs(90), || client.read(".out").contains(line).then_some(()));
    kill_process(Pid::from_child(&client.child), signal).unwrap();
}

#[test]
fn handlers_run_in_sleeps_before_mpi_calls_and_while_those_wait() {
    let cluster = Processes::up(2);
    for (options, activity) in [(&[][..], "sleep"), (&[], "probe"), (&["--checkpoint"], "probe")] {
        let mut client = start(&cluster, options, "mpi/signals", &[activity]);
        signal_after(&client, "ready after 0", Signal::USR1);
        signal_after(&client, "ready after 10", Signal::TERM);
        assert_eq!(client.exit_code(), Some(143), "{}", client.printed());
        assert_eq!(client.read(".out").matches("rank 1 is in its handler").count(), 2);
        assert_eq!([client.read("restart.0"), client.read("restart.1")], ["saved", "saved"]);
        assert_eq!(client.read(".err").contains("--from-checkpoint"), !options.is_empty());
    }
}

#[test]
fn a_signal_without_a_handler_ends_the_job() {
    let cluster = Processes::up(2);
    for (signal, code) in [(Signal::USR2, 140), (Signal::TERM, 143)] {
        let mut client = start(&cluster, &[], "mpi/signals", &["sleep", "no handler of SIGTERM"]);
        signal_after(&client, "ready after 0", signal);
        assert_eq!(client.exit_code(), Some(code), "{}", client.printed());
        assert_eq!(client.read("restart.0"), "");
    }
    // This program does not use signals at all.
    let mut client = start(&cluster, &[], "mpi/checkpoint_files", &[]);
    client.run_step('a');
    signal_after(&client, "step a", Signal::USR1);
    assert_eq!(client.exit_code(), Some(138), "{}", client.printed());
    assert!(client.read(".out").contains("Program received signal 10"), "{}", client.printed());
}
