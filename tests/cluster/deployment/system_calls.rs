//! An unprivileged node under the system call filter of the systemd unit, and under stricter ones.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};

use faasm_harness::{repository, require};
use faasm_testkit::commands::{REPORT_PANICS, binary, succeeds};
use faasm_testkit::guests::guest;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use tempfile::TempDir;

use super::{BOOTSTRAP, faasm, read, wait_for_start};

/// The calls that the unit denies on purpose. wasmtime falls back to `madvise`.
const EXPECTED_DENIALS: [&str; 1] = ["process_madvise"];
/// The calls that docs/operations/systemd.md lists as optional.
const OPTIONAL_CALLS: [&str; 8] = [
    "mincore",
    "getrusage",
    "fadvise64",
    "mbind",
    "prctl",
    "sched_setaffinity",
    "setpriority",
    "statx",
];
/// Some or all of these are missing from `@system-service` in RHEL 8's systemd 239.
const RECENT_CALLS: [&str; 6] =
    ["close_range", "epoll_pwait2", "faccessat2", "pidfd_open", "pidfd_send_signal", "rseq"];

/// Computes for many ticks, in a million frames of at least 16 bytes.
const DEEP_RECURSION: &str = r#"(module (memory (export "memory") 1)
    (func $down (param $depth i32) (local $turns i32)
        (if (local.get $depth)
            (then (call $down (i32.sub (local.get $depth) (i32.const 1))))
            (else (loop $compute
                (local.set $turns (i32.add (local.get $turns) (i32.const 1)))
                (br_if $compute (i32.lt_u (local.get $turns) (i32.const 100000000)))))))
    (func (export "_start") (call $down (i32.const 1000000))))"#;
const DEEP_STACK_KIB: u64 = 16_000;

/// The node stops when this is dropped, or when the test process exits.
struct FilteredNode {
    supervisor: Child,
    dir: TempDir,
}

impl FilteredNode {
    /// `restrictions` are options of `under_unit.py`.
    fn start(restrictions: &[String], settings: &str) -> Option<Self> {
        let has_systemd = Command::new("systemd-analyze").arg("--version").output().is_ok();
        if !require(has_systemd, "there is no systemd-analyze; run `./scripts/setup --ci`") {
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("node.log");
        let options = dir.path().join("options.toml");
        fs::write(&options, settings).unwrap();
        fs::set_permissions(&options, std::os::unix::fs::PermissionsExt::from_mode(0o644)).unwrap();
        let mut command = Command::new("python3");
        command.arg(repository().join("tests/containers/under_unit.py")).args(restrictions);
        command.arg("--unit").arg(repository().join("cluster/node.service"));
        command.arg("--work").arg(dir.path()).arg("--").arg(binary()).args(BOOTSTRAP);
        command.arg("--data-dir").arg(dir.path().join("state")).arg("--options").arg(options);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(File::create(&log).unwrap());
        let mut node = Self { supervisor: command.spawn().unwrap(), dir };
        wait_for_start(&mut node.supervisor, &log);
        wait_for("the node is ready", WAIT_TIMEOUT, || {
            node.command(&["functions"]).output().unwrap().status.success().then_some(())
        });
        Some(node)
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = faasm(&self.dir.path().join("state"));
        command.args(args).stdin(Stdio::null());
        command
    }

    #[track_caller]
    fn run(&self, args: &[&str]) -> String {
        succeeds(&mut self.command(args))
    }

    fn log(&self) -> String {
        read(&self.dir.path().join("node.log"))
    }

    fn upload_deep_recursion(&self) {
        let module = self.dir.path().join("deep.wasm");
        fs::write(&module, wat::parse_str(DEEP_RECURSION).unwrap()).unwrap();
        self.run(&["upload", "alice/deep", module.to_str().unwrap()]);
    }

    /// The node's anonymous memory.
    fn resident_kib(&self) -> u64 {
        let parent = self.supervisor.id();
        let pid = read(format!("/proc/{parent}/task/{parent}/children").as_ref());
        let status = read(format!("/proc/{}/status", pid.trim()).as_ref());
        let (_, rest) = status.split_once("RssAnon:").unwrap();
        rest.split_whitespace().next().unwrap().parse().unwrap()
    }

    fn run_preempted_call(&self) {
        self.upload_deep_recursion();
        let before = self.resident_kib();
        self.run(&["invoke", "alice/deep", "--input", ""]);
        let growth = self.resident_kib().saturating_sub(before);
        assert!(growth < DEEP_STACK_KIB / 2, "the stack was not freed: {growth} KiB remain");
    }

    /// More actors than a small node admits without measuring their memory.
    fn run_actors(&self) {
        let module = guest("actors/probe");
        self.run(&["upload", "alice/probe", module.to_str().unwrap(), "--actor", "durable"]);
        for (key, total) in [("a", "1"), ("b", "1"), ("c", "1"), ("d", "1"), ("d", "2")] {
            let reply = self.run(&["invoke", "alice/probe", "--actor", key, "--input", "add 1"]);
            assert_eq!(reply.trim(), total);
        }
    }

    fn run_threads(&self) {
        let module = guest("threads/shared_sum");
        self.run(&["upload", "alice/threads", module.to_str().unwrap(), "--output", "stdout"]);
        assert_eq!(self.run(&["invoke", "alice/threads", "--input", ""]).trim(), "4000000");
    }

    fn run_job_with_checkpoint(&self) {
        let program = guest("mpi/checkpoint_files");
        let work = tempfile::tempdir().unwrap();
        let messages = self.dir.path().join("mpirun.err");
        let mut command = self.command(&["mpirun", "-n", "2", "--checkpoint", "--timeout", "1m"]);
        command.arg(program).current_dir(&work).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut client = command.stderr(File::create(&messages).unwrap()).spawn().unwrap();
        let mut input = client.stdin.take().unwrap();
        let mut output = BufReader::new(client.stdout.take().unwrap()).lines();
        let mut run_step = |letter: char| {
            write!(input, "{letter}").unwrap();
            let line = output.next().map(Result::unwrap);
            assert_eq!(line, Some(format!("step {letter}")), "{}", read(&messages));
        };
        run_step('a');
        let call = read(&messages).split_once("submitted job ").unwrap().1[..32].to_owned();
        assert!(self.run(&["suspend", &call]).contains("at checkpoint 1"));
        self.run(&["resume", &call, "--detach"]);
        run_step('b');
        drop(input);
        assert!(client.wait().unwrap().success(), "{}", read(&messages));
    }

    /// Stops the node, and returns the system calls that were denied to it.
    fn stop(&mut self) -> Vec<String> {
        drop(self.supervisor.stdin.take());
        let denied = std::io::read_to_string(self.supervisor.stdout.take().unwrap()).unwrap();
        assert!(self.supervisor.wait().unwrap().success(), "the node should stop cleanly");
        succeeds(Command::new(REPORT_PANICS).arg(self.dir.path()));
        denied.split_whitespace().map(str::to_owned).collect()
    }
}

impl Drop for FilteredNode {
    fn drop(&mut self) {
        // Waiting closes its stdin.
        self.supervisor.wait().expect("the supervisor should exit");
        if std::thread::panicking() {
            eprintln!("{}", self.log());
        }
    }
}

const SMALL_NODE: &str = "memory.limit = '512MiB'";

fn deny<'a>(calls: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    calls.into_iter().map(|call| format!("--deny={call}")).collect()
}

#[test]
fn the_unit_allows_calls_actors_threads_and_checkpoints() {
    let Some(mut node) = FilteredNode::start(&[], SMALL_NODE) else { return };
    node.run_preempted_call();
    node.run_actors();
    node.run_threads();
    node.run_job_with_checkpoint();
    let mut denied = node.stop();
    denied.retain(|call| !EXPECTED_DENIALS.contains(&call.as_str()));
    assert!(denied.is_empty(), "add these calls to cluster/node.service: {denied:?}");
}

#[test]
fn a_node_works_without_its_optional_calls() {
    let restrictions = deny(OPTIONAL_CALLS.into_iter().chain(RECENT_CALLS));
    let Some(mut node) = FilteredNode::start(&restrictions, SMALL_NODE) else { return };
    node.run_preempted_call();
    node.run_actors();
    node.run_job_with_checkpoint();
    assert!(node.stop().contains(&"mincore".to_owned()));
    assert!(node.log().contains("using /proc/self/pagemap instead"));
}

fn without_page_tables() -> Vec<String> {
    ["--deny=mincore", "--undumpable"].map(str::to_owned).into()
}

#[test]
fn a_node_works_without_access_to_its_page_tables() {
    let Some(mut node) = FilteredNode::start(&without_page_tables(), SMALL_NODE) else { return };
    node.run_preempted_call();
    node.run_actors();
    node.stop();
    assert!(node.log().contains("the memory of calls is estimated"));
}

#[test]
fn a_deep_stack_is_charged_without_mincore() {
    for restrictions in [deny(["mincore"]), without_page_tables()] {
        let settings = "memory.limit = '512MiB'\nfunction.memory_percent = 2";
        let Some(mut node) = FilteredNode::start(&restrictions, settings) else { return };
        node.upload_deep_recursion();
        let output = node.command(&["invoke", "alice/deep", "--input", ""]).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(message.contains("out of memory for native stacks"), "{message}");
        node.stop();
    }
}
