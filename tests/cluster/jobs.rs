//! MPI jobs on a cluster of processes: placement, outcomes, and cleanup after every kind of exit.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use faasm::api::calls::{CallsView, FunctionView, FunctionsView, JobView};
use faasm_testkit::guests::guest;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};

mod abi;
mod accidents;
mod failures;
mod files;
mod fortran;
mod hybrid;
mod io;
mod output;
mod queue;
mod sharing;
mod spawn;

/// A job is aborted on all nodes within this time after a rank or a node fails.
const ABORT_TIME: Duration = Duration::from_secs(5);
/// The same bound if the failed node may have been the leader.
const ABORT_TIME_WITH_ELECTION: Duration = Duration::from_secs(8);

/// The exit code for a usage error.
const USAGE: i32 = 120;

fn upload(cluster: &Processes, name: &str, options: &[&str]) {
    let module = guest(&format!("mpi/{name}"));
    let module = module.to_str().expect("a path");
    let function = format!("alice/{name}");
    let output = cluster.faasm(&[&["upload", &function, module], options].concat());
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn mpirun(cluster: &Processes, args: &[&str]) -> Output {
    let mut command = cluster.command(&["mpirun", "--timeout", "60s"]);
    command.args(args).stdin(Stdio::null()).output().expect("faasm should start")
}

/// Runs a job that must exit with this code, and returns its stdout.
#[track_caller]
fn prints(cluster: &Processes, code: i32, args: &[&str]) -> String {
    let output = mpirun(cluster, args);
    let (out, err) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert_eq!(output.status.code(), Some(code), "{args:?}\n{out}\n{err}");
    out.into_owned()
}

/// Waits until no node has a call or a reserved permit.
#[track_caller]
fn wait_until_idle(cluster: &Processes, node: usize) {
    wait_for("no call is left", ABORT_TIME, || {
        let response = cluster.request(node, "GET /v1/calls", b"");
        (response.status != 503 && response.json::<CallsView>().calls.is_empty()).then_some(())
    });
}

fn job(cluster: &Processes, node: usize, call: &str) -> JobView {
    cluster.record(node, call, "0s").job.expect("the call should be a job")
}

/// Starts an endless job, and waits until all its ranks are running.
fn forever(cluster: &Processes, ranks: u32, query: &str) -> String {
    let query = format!("mpi={ranks}&{query}&timeout=60s&arg=forever");
    let call = cluster.submit(1, "job", &query, b"");
    wait_for("all ranks run", WAIT_TIMEOUT, || {
        let calls: CallsView = cluster.request(1, "GET /v1/calls", b"").json();
        let runs = calls.calls.iter().filter(|c| c.rank.is_some() && c.phase == "running");
        (runs.count() == ranks as usize).then_some(())
    });
    call
}

/// The number of ranks that reported each node.
fn hosts(text: &str) -> BTreeMap<String, usize> {
    let mut nodes = BTreeMap::new();
    for line in text.lines() {
        let (_, node) = line.split_once(' ').expect("a rank and a node");
        *nodes.entry(node.to_owned()).or_default() += 1;
    }
    nodes
}

#[test]
fn jobs_of_any_size_run_on_one_node_and_on_three() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "job", &[]);
    for ranks in [1, 2, 3, 4, 7, 16, 17] {
        let sum = (ranks * (ranks + 1) / 2).to_string();
        for query in ["map_by=slot", "map_by=node", "hosts=n2", "hosts=n3,n1:8"] {
            let query = format!("mpi={ranks}&{query}&arg=ring&timeout=30s");
            let response = cluster.invoke(1 + ranks % 3, "job", &query, b"");
            assert_eq!((response.status, response.text()), (200, sum.clone()), "{query}");
        }
    }
    let ranks =
        |args: &[&str]| prints(&cluster, 0, &[args, &["alice/job", "--", "hosts"]].concat());
    let on = |args: &[&str]| hosts(&ranks(args)).into_values().collect::<Vec<_>>();
    assert_eq!(on(&["-n", "6", "--map-by", "node"]), [2, 2, 2]);
    assert_eq!(on(&["-n", "5", "--hosts", "n3:4,n2"]), [1, 4]);
    assert_eq!(on(&["-n", "4", "--hosts", "n2"]), [4]);
    wait_until_idle(&cluster, 1);
    // An impossible placement is rejected immediately.
    for query in ["mpi=0", "mpi=5000", "mpi=3&hosts=n1:2", "mpi=2&hosts=n9", "map_by=node"] {
        let response = cluster.invoke(1, "job", query, b"");
        assert_eq!((response.status, response.code()), (400, "FAASM_EINVAL".to_owned()), "{query}");
    }
}

#[test]
fn the_outcome_of_a_job_follows_from_its_ranks() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "job", &[]);
    let on_three = ["-n", "5", "--map-by", "node"];
    let ends = |code, args: &[&str]| {
        let started = Instant::now();
        let text = prints(&cluster, code, &[&on_three, &["alice/job", "--"][..], args].concat());
        assert!(started.elapsed() < ABORT_TIME, "{args:?} took {:?}", started.elapsed());
        wait_until_idle(&cluster, 1);
        text
    };
    assert_eq!(ends(0, &["exit", "0", "0"]), "");
    assert!(ends(7, &["exit", "7", "3"]).contains("exited with code 7"));
    assert!(ends(3, &["abort", "3", "1"]).contains("rank 1 called MPI_Abort with 3"));
    assert!(ends(9, &["leave", "9", "2"]).contains("rank 2"));
    // Without MPI_Finalize, even the exit code 0 is a failure, like a trap.
    assert!(ends(123, &["leave", "0", "4"]).contains("without MPI_Finalize"));
    assert!(ends(123, &["trap", "0", "1"]).contains("rank 1"));
    // The other ranks receive an error and ignore it.
    upload(&cluster, "careless", &[]);
    let text = prints(&cluster, 123, &["-n", "4", "--map-by", "node", "alice/careless"]);
    assert!(text.contains("rank 1 on n"), "{text}");
    // A program without MPI is a job, too.
    assert_eq!(ends(4, &["plain", "4"]).lines().filter(|line| *line == "no MPI").count(), 5);
}

#[test]
fn output_is_streamed_and_stdin_goes_to_rank_0() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "job", &[]);
    let text = prints(&cluster, 0, &["-n", "3", "--tag-output", "alice/job", "--", "lines", "50"]);
    for rank in 0..3 {
        let of = |line: &&str| line.starts_with(&format!("[{rank}] "));
        let found: Vec<_> = text.lines().filter(of).collect();
        let expected: Vec<_> =
            (0..50).map(|line| format!("[{rank}] line {line} of rank {rank}")).collect();
        assert_eq!(found, expected);
    }
    let response = cluster.invoke(2, "job", "mpi=3&map_by=node&stream&arg=stdin", b"a\nb\nc\n");
    let mut lines: Vec<_> = response.text().lines().map(str::to_owned).collect();
    lines.sort();
    assert_eq!(lines, ["0 lines", "0 lines", "3 lines", "read a", "read b", "read c"]);

    // Read while the job runs, through a node other than its coordinator.
    let mut following = cluster.command(&["mpirun", "-n", "4", "--map-by", "node", "alice/job"]);
    let following = following.args(["--", "forever"]).stdin(Stdio::null());
    let mut running = following.stdout(Stdio::piped()).spawn().expect("faasm should start");
    let mut out = BufReader::new(running.stdout.take().expect("a pipe"));
    for _ in 0..4 {
        let mut line = String::new();
        out.read_line(&mut line).expect("the read should succeed");
        assert_eq!(line, "begun\n");
    }
    let ps = String::from_utf8(cluster.faasm(&["ps"]).stdout).expect("text");
    assert!(ps.contains("4 ranks") && ps.contains("MESSAGES"), "{ps}");
    let calls: CallsView = cluster.request(3, "GET /v1/calls", b"").json();
    let call = calls.calls.iter().find(|call| call.depth == 0).expect("the job").call.clone();
    let mut follow = cluster.command(&["logs", "--follow", &call, "--cluster", cluster.base(3)]);
    let mut follow = follow.stdout(Stdio::piped()).spawn().expect("faasm should start");
    let mut followed = BufReader::new(follow.stdout.take().expect("a pipe"));
    let mut line = String::new();
    followed.read_line(&mut line).expect("the read should succeed");
    assert_eq!(line, "begun\n");
    // When its client exits, the job is aborted on all nodes.
    running.kill().expect("the process should be running");
    running.wait().expect("the process should exit");
    followed.read_to_string(&mut line).expect("the job completes");
    assert!(follow.wait().expect("the process should exit").success());
    wait_until_idle(&cluster, 1);
}

/// As in other MPI implementations, `mpirun` takes a program file and its arguments, provides the
/// input files and keeps the output files. A second run does not upload the program again.
#[test]
fn a_program_on_this_machine_runs_with_its_files() {
    let cluster = Processes::reordering(3, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = directory.path().join("port files.x");
    std::fs::copy(guest("mpi/port_files"), &program).expect("the copy should succeed");
    std::fs::write(directory.path().join("words.txt"), "one   two three\n")
        .expect("the write should succeed");
    std::fs::write(directory.path().join("typed"), "typed\n").expect("the write should succeed");
    let mut versions = Vec::new();
    for _ in 0..2 {
        let mut command = cluster.command(&["mpirun", "-np", "3", "--map-by", "node"]);
        command.args(["--oversubscribe", "--file", "words.txt", "--save", "out"]);
        command.args(["--stdin", "typed", "./port files.x", "-i", "words.txt"]);
        let output = command
            .current_dir(&directory)
            .stdin(Stdio::null())
            .output()
            .expect("startup should succeed");
        assert!(output.status.success(), "{output:?}");
        let saved = std::fs::read_to_string(directory.path().join("out/result.txt"));
        assert_eq!(saved.expect("rank 0 should have written the file"), "rank 0\nmore\n");
        assert!(
            !directory.path().join("out/words.txt").exists(),
            "an input file was downloaded again"
        );
        let functions: FunctionsView = cluster.request(2, "GET /v1/functions", b"").json();
        let of = |f: &&FunctionView| f.function.ends_with("/port_files.x");
        versions.push(functions.functions.iter().find(of).expect("the name").version);
    }
    assert_eq!(versions[0], versions[1], "the program was uploaded again");
    let output = mpirun(&cluster, &["-n", "2", file!()]);
    assert!(String::from_utf8_lossy(&output.stderr).contains("not a WebAssembly module"));

    // This is how build systems run tests: files in the arguments are uploaded, and results are
    // downloaded.
    let faasm = cluster.command(&[]);
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/sdk/c/bin/mpirun"));
    command.env("FAASM", faasm.get_program()).env("FAASM_DATA_DIR", cluster.dir());
    command.args(["-np", "3", "--bind-to", "core", "--mca", "btl", "self", "--stdin", "typed"]);
    command.args(["./port files.x", "-i"]).arg(directory.path().join("words.txt"));
    let output = command
        .current_dir(&directory)
        .stdin(Stdio::null())
        .output()
        .expect("startup should succeed");
    assert!(output.status.success(), "{output:?}");
    let saved = std::fs::read_to_string(directory.path().join("result.txt"));
    assert_eq!(saved.expect("rank 0 should have written the file"), "rank 0\nmore\n");
}

#[test]
fn a_record_has_the_traffic_of_each_pair_of_ranks() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "job", &[]);
    upload(&cluster, "chainer", &[]);
    let call = cluster.submit(1, "job", "mpi=4&map_by=node&arg=ring", b"");
    assert_eq!(cluster.record(2, &call, "20s").result, Some(0));
    let job = job(&cluster, 2, &call);
    assert_eq!((job.ranks, job.nodes.len()), (4, 3));
    for rank in 0..4 {
        let (from, to) = (rank.to_string(), ((rank + 1) % 4).to_string());
        let row = job.traffic.iter().find(|row| row.from == from && row.to == to);
        let row = row.unwrap_or_else(|| panic!("nothing from {from} to {to}: {:?}", job.traffic));
        assert!(row.messages >= 1 && row.bytes >= 4, "{row:?}");
    }
    let shown = cluster.faasm(&["status", &call]);
    assert!(String::from_utf8_lossy(&shown.stdout).contains("FROM \\ TO"));
    // A function chains a job.
    let response = cluster.invoke(3, "chainer", "timeout=20s", b"5");
    assert_eq!((response.status, response.text().as_str()), (200, "15"));
    assert_eq!(cluster.invoke(3, "chainer", "timeout=20s", b"0").header("faasm-result"), "1");
}

#[test]
fn a_cancelled_or_timed_out_job_leaks_nothing() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "job", &[]);
    let call = forever(&cluster, 6, "map_by=node");
    assert_eq!(cluster.request(2, &format!("DELETE /v1/calls/{call}"), b"").status, 200);
    let error = cluster.record(3, &call, "5s").error.expect("the job should be cancelled");
    assert_eq!(error.code, "FAASM_ECANCELLED");
    wait_until_idle(&cluster, 3);
    let response = cluster.invoke(1, "job", "mpi=3&map_by=node&timeout=1s&arg=busy", b"");
    assert_eq!(response.code(), "FAASM_ETIMEDOUT");
    wait_until_idle(&cluster, 2);
}

#[test]
fn a_deadlocked_job_times_out_and_reports_where_its_ranks_are_blocked() {
    let cluster = Processes::reordering(2, "");
    upload(&cluster, "stuck", &[]);
    let query = "mpi=4&hosts=n1:2,n2:2&timeout=2s";
    let message = |text: &str| {
        let named = ["ranks 0, 2 waited in MPI_Recv", "rank 1 waited in MPI_Barrier"];
        let named = named.iter().chain(&["rank 3 waited in non-MPI code"]);
        named.filter(|named| !text.contains(**named)).copied().collect::<Vec<_>>()
    };
    let response = cluster.invoke(1, "stuck", query, b"");
    assert_eq!(response.code(), "FAASM_ETIMEDOUT");
    assert!(message(&response.text()).is_empty(), "{}", response.text());
    wait_until_idle(&cluster, 1);
    // The client that cancels it gets the same outcome.
    let call = cluster.submit(2, "stuck", "mpi=4&hosts=n1:2,n2:2&timeout=60s", b"");
    wait_for("all ranks wait", WAIT_TIMEOUT, || {
        let calls: CallsView = cluster.request(1, "GET /v1/calls", b"").json();
        let sent = calls.calls.iter().filter_map(|call| call.rank.as_ref());
        (sent.map(|rank| rank.messages).sum::<u64>() >= 4).then_some(())
    });
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(cluster.request(2, &format!("DELETE /v1/calls/{call}"), b"").status, 200);
    let error = cluster.record(1, &call, "5s").error.expect("the job should be cancelled");
    assert!(message(&error.detail).is_empty(), "{}", error.detail);
    wait_until_idle(&cluster, 2);
}

#[test]
fn several_ranks_of_a_program_without_mpi_cause_a_warning() {
    let cluster = Processes::up(1);
    let warns = |ranks: &str, name: &str| {
        let output = mpirun(&cluster, &["-n", ranks, guest(name).to_str().expect("a path")]);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("calls no MPI function")
    };
    assert!(warns("2", "args"));
    assert!(!warns("1", "args"));
    assert!(!warns("2", "mpi/env_files"));
}

/// Environment variables, the files of all ranks, and invalid options.
#[test]
fn mpirun_behaves_like_other_launchers() {
    let cluster = Processes::reordering(2, "");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let run = |args: &[&str], set: &str| {
        let mut command = cluster.command(&["mpirun", "--timeout", "60s"]);
        command.args(args).current_dir(&directory).env("GIVEN", set).stdin(Stdio::null());
        command.output().expect("faasm should start")
    };
    upload(&cluster, "env_files", &[]);
    let args = ["-c", "3", "--map-by", "node", "-x", "A=b c", "-x", "GIVEN", "-x", "PMI_RANK=9"];
    let args = [&args[..], &["--save", "out", "alice/env_files", "-x"]].concat();
    let output = run(&args, "here");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(text.lines().filter(|line| *line == "b c here 9 -x").count(), 3, "{text}");
    for (name, text) in
        [("mine.0", "0"), ("mine.1", "1"), ("mine.2", "2"), ("of/2", "2"), ("same", "all")]
    {
        let found = std::fs::read_to_string(directory.path().join("out").join(name));
        assert_eq!(found.expect(name), text);
    }
    // Options may also follow the program, if its own arguments come after `--`.
    let output =
        run(&["-n", "1", "alice/env_files", "-x", "A=b c", "-x", "GIVEN", "--", "-x"], "2");
    assert!(String::from_utf8_lossy(&output.stdout).contains("b c 2 "), "{output:?}");
    for wrong in [&["-x", "=1"][..], &["-H", "n1:0"], &["--bogus"], &["-Q"]] {
        let output = run(&[&["-n", "2"], wrong, &["alice/env_files"]].concat(), "");
        assert_eq!(output.status.code(), Some(USAGE), "{wrong:?}: {output:?}");
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(why.contains(wrong[wrong.len() - 1]), "{why}");
    }
}

/// Interactive input works wherever rank 0 runs, and also over HTTP through a node that is not the
/// job's coordinator.
#[test]
fn rank_0_reads_stdin_interactively() {
    let cluster = Processes::reordering(2, "");
    upload(&cluster, "job", &[]);
    for host in ["n1", "n2"] {
        let mut command = cluster.command(&["mpirun", "-n", "2", "--hosts", host]);
        command.args(["--timeout", "60s", "alice/job", "--", "stdin"]).stdin(Stdio::piped());
        let mut running = command.stdout(Stdio::piped()).spawn().expect("faasm should start");
        let mut stdin = running.stdin.take().expect("a pipe");
        let mut out = BufReader::new(running.stdout.take().expect("a pipe"));
        let mut next = || {
            let mut line = String::new();
            out.read_line(&mut line).expect("text");
            line
        };
        assert_eq!(next(), "0 lines\n", "rank 1 has no stdin");
        let mut message = "a\n".to_owned();
        for _ in 0..3 {
            stdin.write_all(message.as_bytes()).expect("the write should succeed");
            message = next();
        }
        assert_eq!(message, "read read read a\n", "{host}");
        drop(stdin);
        assert_eq!(next(), "3 lines\n");
        assert_eq!(running.wait().expect("the process should exit").code(), Some(0));
    }
    // `poll` reports input only once it has arrived.
    for host in ["n1", "n2"] {
        let mut command = cluster.command(&["mpirun", "-n", "2", "--hosts", host]);
        command.args(["--timeout", "60s", "alice/job", "--", "poll"]).stdin(Stdio::piped());
        let mut running = command.stdout(Stdio::piped()).spawn().expect("faasm should start");
        let mut stdin = running.stdin.take().expect("a pipe");
        let mut out = BufReader::new(running.stdout.take().expect("a pipe")).lines();
        let mut next = || out.next().expect("a line").expect("text");
        assert_eq!(next(), "0 0 at first", "{host}");
        stdin.write_all(b"typed\n").expect("the write should succeed");
        assert_eq!(next(), "read typed");
        drop(stdin);
        assert_eq!(next(), "1 at the end");
        assert_eq!(running.wait().expect("the process should exit").code(), Some(0));
    }
    let call = cluster.submit(1, "job", "mpi=1&stdin&arg=stdin", b"first\n");
    for (query, text) in [("at=0", &b"second\n"[..]), ("at=7", b"third\n"), ("at=13&end", b"")] {
        let response = cluster.request(2, &format!("PUT /v1/calls/{call}/stdin?{query}"), text);
        assert_eq!(response.status, 200, "{response:?}");
    }
    assert_eq!(cluster.record(1, &call, "20s").result, Some(0));
    let log = cluster.request(1, &format!("GET /v1/calls/{call}/logs"), b"").body;
    assert_eq!(String::from_utf8_lossy(&log), "read first\nread second\nread third\n3 lines\n");
    let late = cluster.request(2, &format!("PUT /v1/calls/{call}/stdin?at=13"), b"late");
    assert_eq!(late.status, 400, "{late:?}");
}

#[test]
fn a_job_queues_for_capacity_and_reports_it() {
    let cluster = Processes::reordering(2, "[function]\ninstances = 16\n");
    upload(&cluster, "job", &[]);
    let permits = |node| cluster.metric(node, "faasm_scheduler_free_places", "");
    let before = (permits(1), permits(2));
    let first = forever(&cluster, 20, "map_by=slot");
    let second = cluster.submit(1, "job", "mpi=20&timeout=60s&arg=ring", b"");
    let third = cluster.submit(1, "job", "mpi=2&timeout=60s&arg=ring", b"");
    wait_for("the second job reports that it is queued", WAIT_TIMEOUT, || {
        job(&cluster, 2, &second).note.contains("waiting for capacity for 20 ranks").then_some(())
    });
    let ps = String::from_utf8(cluster.faasm(&["ps"]).stdout).expect("text");
    assert!(ps.contains("waiting for capacity for 20 ranks"), "{ps}");
    assert!(
        job(&cluster, 2, &third).note.contains("waiting behind 1 job"),
        "jobs should run in submission order"
    );
    assert_eq!(cluster.record(1, &second, "0s").phase, "queued");
    let late = cluster.invoke(1, "job", "mpi=20&timeout=1s&arg=ring", b"");
    assert!(late.text().contains("waiting"), "{}", late.text());
    cluster.request(1, &format!("DELETE /v1/calls/{first}"), b"");
    for call in [second, third] {
        assert_eq!(cluster.record(2, &call, "20s").result, Some(0));
    }
    wait_until_idle(&cluster, 1);
    wait_for("all permits are free", WAIT_TIMEOUT, || {
        ((permits(1), permits(2)) == before).then_some(())
    });
}

/// Runs a job that needs a permit on each of three nodes, and so waits until all have reported
/// their capacity.
fn wait_for_capacity(cluster: &Processes) {
    let response = cluster.invoke(1, "job", "mpi=3&hosts=n1:1,n2:1,n3:1&arg=ring&timeout=20s", b"");
    assert_eq!(response.status, 200, "{}", response.text());
}

#[test]
fn a_node_failure_aborts_the_job_and_the_next_one_runs() {
    let cluster = Processes::reordering(3, "");
    upload(&cluster, "job", &[]);
    for victim in [2, 3] {
        let leader = cluster.leader(1);
        wait_for_capacity(&cluster);
        let call = forever(&cluster, 6, "map_by=node");
        cluster.kill(victim);
        let started = Instant::now();
        let within = if victim == leader { ABORT_TIME_WITH_ELECTION } else { ABORT_TIME };
        let record = cluster.record(1, &call, "10s");
        let took = started.elapsed();
        assert_eq!(record.error.expect("the job should have failed").code, "FAASM_EHOSTLOST");
        assert!(took < within, "the job ended {took:?} after n{victim}");
        wait_until_idle(&cluster, 1);
        wait_for("the next job runs on the other nodes", WAIT_TIMEOUT, || {
            let query = "mpi=4&map_by=node&arg=ring&timeout=10s";
            let response = cluster.invoke(1, "job", query, b"");
            (response.status == 200 && response.text() == "10").then_some(())
        });
        cluster.restart();
    }
    // With a retry, the job runs again on the nodes that have capacity.
    upload(&cluster, "job", &["--retries", "2"]);
    wait_for_capacity(&cluster);
    let call = forever(&cluster, 3, "map_by=node&hosts=n1:2,n2:2,n3:1");
    cluster.kill(3);
    wait_for("the job is retried", WAIT_TIMEOUT, || {
        let job = job(&cluster, 1, &call);
        (job.epoch == 1 && job.note.is_empty() && job.nodes.len() == 2).then_some(())
    });
    cluster.request(1, &format!("DELETE /v1/calls/{call}"), b"");
    wait_until_idle(&cluster, 1);
}
