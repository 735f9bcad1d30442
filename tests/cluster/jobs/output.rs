//! The output of ranks, as the user who started the job sees it.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdout, Stdio};
use std::time::Instant;

use faasm_testkit::processes::Processes;

use super::{ABORT_TIME, upload, wait_until_idle};

fn start(cluster: &Processes, host: &str, args: &[&str]) -> (Child, BufReader<ChildStdout>) {
    let mut command = cluster.command(&["mpirun", "-n", "2", "-H", host, "--timeout", "60s"]);
    command.arg("alice/talk").args(args).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut running = command.stderr(Stdio::piped()).spawn().expect("faasm should start");
    let out = BufReader::new(running.stdout.take().expect("a pipe"));
    (running, out)
}

/// This holds wherever rank 0 runs, and nothing is added to its output.
#[test]
fn a_prompt_appears_before_its_input_is_read() {
    let cluster = Processes::reordering(2, "");
    upload(&cluster, "talk", &[]);
    for host in ["n1", "n2"] {
        let (mut running, mut out) = start(&cluster, host, &["ask"]);
        let mut stdin = running.stdin.take().expect("a pipe");
        let mut next = |bytes: usize| {
            let mut text = vec![0; bytes];
            out.read_exact(&mut text).expect("the output should arrive");
            String::from_utf8(text).expect("text")
        };
        assert_eq!(next(7), "Steps? ");
        for _ in 0..3 {
            stdin.write_all(b"1\n").expect("the write should succeed");
            assert_eq!(next(1), ".", "{host}");
        }
        drop(stdin);
        let mut rest = String::new();
        out.read_to_string(&mut rest).expect("text");
        assert_eq!(
            (rest.as_str(), running.wait().expect("the process should exit").code()),
            (" done", Some(0))
        );
    }
}

#[test]
fn output_larger_than_the_log_limit_arrives() {
    const LINES: usize = 850_000;
    let cluster = Processes::up(1);
    upload(&cluster, "talk", &[]);
    let (mut running, out) = start(&cluster, "n1", &["much", &LINES.to_string()]);
    drop(running.stdin.take());
    let mut count = 0;
    for line in out.lines().map(|line| line.expect("text")) {
        assert_eq!(line.parse(), Ok(count), "after {count} lines: {line}");
        count += 1;
    }
    assert_eq!((count, running.wait().expect("the process should exit").code()), (LINES, Some(0)));
}

#[test]
fn a_job_is_aborted_when_its_reader_exits() {
    let cluster = Processes::up(1);
    upload(&cluster, "talk", &[]);
    let (mut running, mut out) = start(&cluster, "n1", &["endless"]);
    let mut line = String::new();
    out.read_line(&mut line).expect("text");
    let left = Instant::now();
    drop(out);
    let code = running.wait().expect("the process should exit").code();
    assert!(left.elapsed() < ABORT_TIME, "{:?}", left.elapsed());
    let mut message = String::new();
    running.stderr.take().expect("a pipe").read_to_string(&mut message).expect("text");
    assert_eq!((code, message.as_str()), (Some(0), ""));
    wait_until_idle(&cluster, 1);
}
