//! A cluster of real processes, driven as a user drives it: through the binary and over HTTP.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use faasm::api::calls::{CallView, ReadyView, SubmittedView};
use faasm::net::Reordering;
use rustix::process::{Pid, Signal, kill_process};

use crate::client::{HttpRequest, Response, agent};
use crate::commands::{binary, reaper, succeeds};
use crate::guests::guest_bytes;
use crate::reordering;
use crate::wait::{WAIT_TIMEOUT, wait_for};

/// A local cluster. Its nodes are killed when it is dropped or the test process exits.
pub struct Processes {
    bases: Vec<String>,
    agent: ureq::Agent,
    reaper: Child,
    environment: Vec<(&'static str, PathBuf)>,
    dir: tempfile::TempDir,
}

impl Processes {
    /// Starts this many nodes.
    pub fn up(nodes: usize) -> Self {
        Self::with_options(nodes, "")
    }

    /// Starts nodes with these settings, in TOML.
    pub fn with_options(nodes: usize, options: &str) -> Self {
        Self::with_environment(nodes, options, Vec::new())
    }

    /// Like [`with_options`](Self::with_options), with environment variables for all processes.
    pub fn with_environment(
        nodes: usize,
        options: &str,
        environment: Vec<(&'static str, PathBuf)>,
    ) -> Self {
        Self::with_arguments(&["--nodes", &nodes.to_string()], options, environment)
    }

    /// Like [`with_environment`](Self::with_environment), with any arguments of `cluster up`.
    pub fn with_arguments(
        arguments: &[&str],
        options: &str,
        environment: Vec<(&'static str, PathBuf)>,
    ) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let reaper = reaper(dir.path());
        let mut cluster = Self { bases: Vec::new(), agent: agent(), reaper, environment, dir };
        let file = cluster.dir.path().with_extension("options.toml");
        std::fs::write(&file, options).expect("the options are written");
        let up = [&["cluster", "up"], arguments, &["--options"]].concat();
        let output = cluster.command(&up).arg(&file).output().expect("faasm should start");
        std::fs::remove_file(&file).expect("the options are removed");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        cluster.find_nodes();
        cluster
    }

    /// Starts nodes that delay and reorder some of their messages.
    pub fn reordering(nodes: usize, options: &str) -> Self {
        let Reordering { seed, percent } = reordering::settings(reordering::LIGHT);
        let variable = ("FAASM_TEST_REORDER", format!("{seed}:{percent}").into());
        Self::with_environment(nodes, options, vec![variable])
    }

    /// Starts the existing cluster in this directory.
    pub fn of(dir: tempfile::TempDir) -> Self {
        let (reaper, environment) = (reaper(dir.path()), Vec::new());
        let mut cluster = Self { bases: Vec::new(), agent: agent(), reaper, environment, dir };
        cluster.restart();
        cluster.find_nodes();
        cluster
    }

    fn find_nodes(&mut self) {
        let status: serde_json::Value =
            serde_json::from_slice(&self.faasm(&["cluster", "status", "--json"]).stdout)
                .expect("the status is JSON");
        let nodes = status["nodes"].as_array().expect("a list of nodes");
        let base = |node: &serde_json::Value| node["url"].as_str().unwrap().to_owned();
        self.bases = nodes.iter().map(base).collect();
    }

    /// Builds a `faasm` command for this cluster.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.env("FAASM_DATA_DIR", self.dir.path()).args(args);
        command.envs(self.environment.iter().cloned());
        for name in ["FAASM_CLUSTER", "FAASM_TOKEN", "FAASM_CA"] {
            command.env_remove(name);
        }
        command
    }

    /// Runs `faasm` on this cluster.
    pub fn faasm(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("faasm should start")
    }

    /// Runs `faasm`, which must succeed, and returns its stdout.
    #[track_caller]
    pub fn run_ok(&self, args: &[&str]) -> String {
        succeeds(&mut self.command(args))
    }

    /// Runs `faasm` against one node. Returns its stdout, or its exit code and stderr.
    pub fn try_run(&self, node: usize, args: &[&str]) -> Result<String, (i32, String)> {
        let output = self.faasm(&[&["--cluster", self.base(node)], args].concat());
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        match output.status.success() {
            true => Ok(text(&output.stdout)),
            false => Err((output.status.code().unwrap_or(-1), text(&output.stderr))),
        }
    }

    /// The cluster's data directory.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The URL of a node. Nodes are numbered from 1.
    pub fn base(&self, node: usize) -> &str {
        &self.bases[node - 1]
    }

    /// Starts the nodes that are down, and waits until all are ready.
    pub fn restart(&self) {
        let output = self.faasm(&["cluster", "up"]);
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Resident memory of a node, in KiB.
    pub fn resident(&self, node: usize) -> u64 {
        self.kib(node, "status", "VmRSS:")
    }

    /// Reads a field in KiB from one of a node's files in `/proc`.
    pub fn kib(&self, node: usize, file: &str, field: &str) -> u64 {
        let path = format!("/proc/{}/{file}", self.pid(node).as_raw_nonzero());
        let text = std::fs::read_to_string(path).expect("the node should be running");
        let line = text.lines().find_map(|line| line.strip_prefix(field)).expect("a line");
        line.split_whitespace().next().and_then(|kib| kib.parse().ok()).expect("a number")
    }

    /// The process id of a node.
    pub fn pid(&self, node: usize) -> Pid {
        let path = self.dir.path().join(format!("n{node}/node.pid"));
        let text = std::fs::read_to_string(path).expect("a pid file");
        let pid = text.split_whitespace().next().and_then(|word| word.parse().ok());
        Pid::from_raw(pid.expect("a number")).expect("a process")
    }

    /// Sends a signal to a node.
    pub fn signal(&self, node: usize, signal: Signal) {
        kill_process(self.pid(node), signal).expect("the node should be running");
    }

    /// Pauses a node until the guard is dropped. SIGSTOP is repeated, in case another program on
    /// this machine resumes the process.
    pub fn freeze(&self, node: usize) -> Frozen {
        let (pid, frozen) = (self.pid(node), Arc::new(AtomicBool::new(true)));
        kill_process(pid, Signal::STOP).expect("the node should be running");
        let stays = frozen.clone();
        let thread = std::thread::spawn(move || {
            while stays.load(Ordering::Acquire) {
                kill_process(pid, Signal::STOP).expect("the node should exist");
                std::thread::sleep(Duration::from_millis(2));
            }
            kill_process(pid, Signal::CONT).expect("the node should exist");
        });
        Frozen { frozen, thread: Some(thread) }
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&self, node: usize) {
        self.signal(node, Signal::KILL);
    }

    /// Sends a request to a node. Only a failed connection is an error.
    pub fn try_request(
        &self,
        node: usize,
        line: &str,
        body: &[u8],
    ) -> Result<Response, ureq::Error> {
        self.try_request_with(node, line, body, &[])
    }

    /// Sends a request with additional headers.
    pub fn try_request_with(
        &self,
        node: usize,
        line: &str,
        body: &[u8],
        headers: &[(&str, &str)],
    ) -> Result<Response, ureq::Error> {
        HttpRequest::new(line, body, headers).send(&self.agent, self.base(node))
    }

    /// Sends a request to a node that must be reachable.
    pub fn request(&self, node: usize, line: &str, body: &[u8]) -> Response {
        self.try_request(node, line, body)
            .unwrap_or_else(|error| panic!("n{node}: {line}: {error}"))
    }

    /// Uploads a guest as alice's function of the same name, with a query of options.
    pub fn upload(&self, node: usize, name: &str, options: &str) -> Response {
        let wasm = guest_bytes(name);
        self.request(node, &format!("PUT /v1/functions/alice/{name}?{options}"), &wasm)
    }

    /// Uploads a guest, and asserts success.
    pub fn must_upload(&self, node: usize, name: &str, options: &str) {
        let response = self.upload(node, name, options);
        assert_eq!(response.status, 200, "{}", response.text());
    }

    /// Invokes one of alice's functions with this query string.
    pub fn invoke(&self, node: usize, name: &str, query: &str, input: &[u8]) -> Response {
        self.request(node, &format!("POST /v1/functions/alice/{name}/invoke?{query}"), input)
    }

    /// Submits a durable call, and returns its id. Retries while too few replicas are available.
    pub fn submit(&self, node: usize, name: &str, query: &str, input: &[u8]) -> String {
        let response = wait_for("the call is accepted", WAIT_TIMEOUT, || {
            let response = self.invoke(node, name, &format!("async&{query}"), input);
            (response.status != 503).then_some(response)
        });
        assert_eq!(response.status, 202, "{}", response.text());
        response.json::<SubmittedView>().call
    }

    /// Returns the record of a call, after waiting up to `wait` for its completion.
    pub fn record(&self, node: usize, call: &str, wait: &str) -> CallView {
        let response = self.request(node, &format!("GET /v1/calls/{call}?wait={wait}"), b"");
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()
    }

    /// Waits until a call is running, and returns its node.
    pub fn running(&self, node: usize, call: &str) -> String {
        wait_for(&format!("call {call} runs"), WAIT_TIMEOUT, || {
            let record = self.record(node, call, "0s");
            assert_ne!(record.phase, "done", "{record:?}");
            record.node.filter(|_| record.phase == "running")
        })
    }

    /// The response to a readiness probe, or `None` if the node is unreachable.
    pub fn ready(&self, node: usize) -> Option<(u16, ReadyView)> {
        let response = self.try_request(node, "GET /readyz", b"").ok()?;
        Some((response.status, response.json()))
    }

    /// The number of the leader, according to a node.
    pub fn leader(&self, node: usize) -> usize {
        wait_for("a leader is known", WAIT_TIMEOUT, || {
            self.ready(node)?.1.leader?.trim_start_matches('n').parse().ok()
        })
    }

    /// The sum of a metric over all its labels, or of those lines that contain `label`.
    pub fn metric(&self, node: usize, name: &str, label: &str) -> Option<f64> {
        let text = self.admin().request(node, "GET /metrics", b"").text();
        let values: Vec<f64> = text
            .lines()
            .filter(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with(['{', ' '])))
            .filter(|line| line.contains(label))
            .filter_map(|line| line.rsplit(' ').next()?.parse().ok())
            .collect();
        (!values.is_empty()).then(|| values.iter().sum())
    }
}

/// A paused node, which resumes when this is dropped.
pub struct Frozen {
    frozen: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.frozen.store(false, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            let _woken = thread.join();
        }
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_logs();
        }
        // The reaper kills the nodes when its stdin is closed.
        drop(self.reaper.stdin.take());
        let ended = self.reaper.wait().expect("the reaper should exit");
        assert!(ended.success() || std::thread::panicking(), "the reaper failed: {ended}");
    }
}

impl Processes {
    /// Prints the end of each node's log, to help diagnose a failure.
    fn show_logs(&self) {
        for node in 1..=self.bases.len() {
            let log = self.dir.path().join(format!("n{node}/node.log"));
            let text = std::fs::read_to_string(log).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            eprintln!("--- n{node}:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"));
        }
    }
}
