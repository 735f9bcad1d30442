//! Runs the nodes of a local cluster as child processes. Unlike `faasm cluster up`, this can set
//! their limits and their user, lets each fail by itself, and keeps their logs off their disk.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use faasm_testkit::client::{HttpRequest, Response, agent};
use faasm_testkit::commands::binary;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::wait_for;
use parking_lot::Mutex;
use rustix::process::{Pid, Resource, Rlimit, Signal, getrlimit, kill_process, prlimit};

/// A node exits at the latest 22 s after SIGTERM. The rest is for a loaded machine.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
const START_TIMEOUT: Duration = Duration::from_secs(60);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How many of its first warnings and of its last lines a failed test shows for each node.
const SHOWN_LINES: usize = 15;

/// How nodes are started.
#[derive(Clone)]
pub struct Launch {
    pub binary: PathBuf,
    /// A shell command whose limits and ignored signals the node inherits.
    pub prelude: &'static str,
    /// The id of the user and the group, unless they are those of the test.
    pub user: Option<u32>,
}

impl Default for Launch {
    fn default() -> Self {
        Self { binary: binary(), prelude: "true", user: None }
    }
}

/// The nodes, which are killed when this is dropped.
pub struct Nodes {
    /// Applies to later starts.
    pub launch: Launch,
    nodes: Vec<Node>,
    /// Owns the cluster's directory, and reports the panics in the logs there.
    cluster: Processes,
}

pub struct Node {
    number: usize,
    pub dir: PathBuf,
    pub base: String,
    process: Option<Child>,
    /// Copies the output of the process to `log`.
    reader: Option<JoinHandle<()>>,
    log: Arc<Mutex<Vec<String>>>,
    /// The index in `log` of the first line of the last start.
    last_start: usize,
    /// How the last process has ended.
    pub exit_status: Option<ExitStatus>,
}

impl Nodes {
    /// Stops a running cluster, which writes a checkpoint, and takes over its directory.
    pub fn take_over(cluster: Processes, count: usize, launch: Launch) -> Self {
        cluster.run_ok(&["cluster", "down"]);
        let node = |number| Node {
            number,
            dir: cluster.dir().join(format!("n{number}")),
            base: cluster.base(number).to_owned(),
            process: None,
            reader: None,
            log: Arc::default(),
            last_start: 0,
            exit_status: None,
        };
        let nodes: Vec<Node> = (1..=count).map(node).collect();
        for node in &nodes {
            // A failed test would otherwise show this log as the node's last lines.
            let first_log = cluster.dir().join(format!("n{}-first.log", node.number));
            std::fs::rename(node.dir.join("node.log"), first_log).expect("the log should exist");
        }
        Self { launch, nodes, cluster }
    }

    /// The directory that contains the nodes' data directories.
    pub fn root(&self) -> &Path {
        self.cluster.dir()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    /// Announces a phase of the test, in its output and in the nodes' logs.
    pub fn note(&self, phase: &str) {
        println!("{}: {phase}", jiff::Timestamp::now());
        for node in &self.nodes {
            node.log.lock().push(format!("{MARKER}{phase}"));
        }
    }

    /// The number of nodes whose process has not exited.
    pub fn running(&mut self) -> usize {
        self.nodes.iter_mut().for_each(Node::reap);
        self.nodes.iter().filter(|node| node.process.is_some()).count()
    }

    /// Starts the nodes that are not running, and returns their number.
    pub fn start_stopped(&mut self) -> usize {
        let stopped = self.nodes.len() - self.running();
        for node in self.nodes.iter_mut().filter(|node| node.process.is_none()) {
            node.start(self.cluster.dir(), &self.launch);
        }
        stopped
    }

    /// Sends a signal to all running nodes, and waits until they have exited.
    pub fn stop(&mut self, signal: Signal) {
        for pid in self.pids() {
            kill_process(pid, signal).expect("a child should exist until it is reaped");
        }
        wait_for("all nodes have exited", STOP_TIMEOUT, || (self.running() == 0).then_some(()));
    }

    /// Sets a soft limit of all running nodes. `None` raises it to the hard limit, which is not
    /// changed because raising it again would need a privilege.
    pub fn set_limit(&mut self, resource: Resource, soft: Option<u64>) {
        let maximum = getrlimit(resource).maximum;
        for pid in self.pids() {
            let limit = Rlimit { current: soft.or(maximum), maximum };
            prlimit(Some(pid), resource, limit).expect("the limit of a child should be changeable");
        }
    }

    fn pids(&mut self) -> Vec<Pid> {
        self.running();
        self.nodes.iter().filter_map(|node| node.process.as_ref().map(Pid::from_child)).collect()
    }

    /// Waits until each node either responds to requests or has exited.
    pub fn wait_until_started_or_exited(&mut self) {
        wait_for("each node responds or has exited", START_TIMEOUT, || {
            self.running();
            let is_decided = |node: &Node| node.process.is_none() || node.readiness().is_ok();
            self.nodes.iter().all(is_decided).then_some(())
        });
    }

    /// Describes the first node that is not ready.
    pub fn not_ready(&self) -> Option<String> {
        self.nodes.iter().find_map(|node| match node.readiness() {
            Ok(response) if response.status == 200 => None,
            Ok(response) => Some(format!("n{}: {}", node.number, response.text())),
            Err(error) => Some(format!("n{}: {error}", node.number)),
        })
    }
}

/// Starts the lines that the test adds to a log.
const MARKER: &str = "[test] ";

impl Node {
    fn start(&mut self, root: &Path, launch: &Launch) {
        // A node that a limit kills must not leave a core dump.
        let script = format!(r#"ulimit -c 0 && {} && exec "$0" "$@" 2>&1"#, launch.prelude);
        let mut command = Command::new("sh");
        command.args(["-c", &script]).arg(&launch.binary);
        command.args(["node", "--id", &self.number.to_string()]);
        command.arg("--config").arg(root.join("cluster.toml"));
        command.arg("--options").arg(root.join("options.toml"));
        command.arg("--data-dir").arg(&self.dir);
        command.current_dir("/").stdin(Stdio::null()).stdout(Stdio::piped());
        if let Some(user) = launch.user {
            command.uid(user).gid(user);
        }
        let mut process = command.spawn().expect("sh should start");
        let output = BufReader::new(process.stdout.take().expect("stdout should be a pipe"));
        self.last_start = self.log.lock().len();
        self.log.lock().push(format!("{MARKER}started process {}", process.id()));
        let log = self.log.clone();
        self.reader = Some(std::thread::spawn(move || {
            for line in output.split(b'\n') {
                let line = line.expect("the pipe should be readable");
                log.lock().push(String::from_utf8_lossy(&line).into_owned());
            }
        }));
        self.process = Some(process);
        self.exit_status = None;
    }

    /// Notices if the process has exited.
    fn reap(&mut self) {
        let Some(process) = &mut self.process else { return };
        let Some(status) = process.try_wait().expect("the child should exist") else { return };
        if let Some(reader) = self.reader.take() {
            reader.join().expect("the output should have been read");
        }
        self.log.lock().push(format!("{MARKER}the process ended with {status}"));
        self.process = None;
        self.exit_status = Some(status);
    }

    fn readiness(&self) -> Result<Response, ureq::Error> {
        let probe = HttpRequest::new("GET /readyz", b"", &[]);
        HttpRequest { timeout: PROBE_TIMEOUT, ..probe }.send(&agent(), &self.base)
    }

    /// What the node has printed since its last start.
    pub fn output(&self) -> String {
        self.log.lock()[self.last_start..].join("\n")
    }

    /// Shows the first warnings of each phase, which usually have the cause, and the last lines.
    fn show_log(&self) {
        let log = self.log.lock();
        let (earlier, last) = log.split_at(log.len().saturating_sub(SHOWN_LINES));
        eprintln!("--- n{}, the first warnings of each phase:", self.number);
        let mut warnings = 0;
        for line in earlier {
            if line.starts_with(MARKER) {
                warnings = 0;
                eprintln!("{line}");
            } else if warnings < SHOWN_LINES && !line.contains(" INFO ") {
                warnings += 1;
                eprintln!("{line}");
            }
        }
        eprintln!("--- n{}, the last lines:\n{}", self.number, last.join("\n"));
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            node.reap();
            if let Some(mut process) = node.process.take() {
                process.kill().and_then(|()| process.wait()).expect("the child should exist");
            }
        }
        for node in &self.nodes {
            if std::thread::panicking() {
                node.show_log();
            } else {
                let path = self.cluster.dir().join(format!("n{}.log", node.number));
                std::fs::write(path, node.log.lock().join("\n")).expect("the log should be saved");
            }
        }
    }
}
