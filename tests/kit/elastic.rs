//! A cluster that grows and shrinks. Each node is a process that bootstraps, joins, or restarts
//! from its data directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use faasm::api::calls::{NodeView, NodesView, ReadyView};
use faasm::config::ClusterConfig;
use faasm::id::NodeId;
use faasm_harness::cache_directory;
use rustix::process::{Pid, Signal, kill_process};

use crate::client::{Gateways, HttpRequest, Response, agent};
use crate::commands::{binary, reaper, succeeds};
use crate::wait::{WAIT_TIMEOUT, wait_for};

/// Options that let the kernel choose the ports.
const FREE_PORTS: [&str; 4] = ["--http", "127.0.0.1:0", "--quic", "127.0.0.1:0"];
/// The file with the settings of all nodes, if there are any.
const OPTIONS: &str = "shared-options.toml";
/// Includes the time to copy the replicas of a new node.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// Lines of each log that are shown when a test fails.
const LOG_TAIL_LINES: usize = 15;

/// A local cluster. Its nodes are killed when it is dropped or the test process exits.
pub struct ElasticCluster {
    up: Mutex<BTreeMap<String, RunningNode>>,
    agent: ureq::Agent,
    admin: String,
    reaper: Child,
    dir: tempfile::TempDir,
}

struct RunningNode {
    base: String,
    process: Child,
}

impl ElasticCluster {
    /// Starts the first node, n1.
    pub fn bootstrap() -> Self {
        Self::with_options("")
    }

    /// Like [`bootstrap`](Self::bootstrap), with settings for all nodes, in TOML.
    pub fn with_options(options: &str) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        if !options.is_empty() {
            std::fs::write(dir.path().join(OPTIONS), options).expect("the options should be saved");
        }
        let reaper = reaper(dir.path());
        let (up, admin) = (Mutex::default(), String::new());
        let mut cluster = Self { up, agent: agent(), admin, reaper, dir };
        let args = ["--bootstrap", FREE_PORTS[0], FREE_PORTS[1], FREE_PORTS[2], FREE_PORTS[3]];
        assert_eq!(cluster.start("n1", &args), "n1");
        let token = std::fs::read_to_string(cluster.directory("n1").join("admin.token"));
        cluster.admin = token.expect("the admin's token").trim().to_owned();
        cluster
    }

    /// The path of the data directory with this name.
    pub fn directory(&self, directory: &str) -> PathBuf {
        self.dir.path().join(directory)
    }

    /// Starts a node in this data directory, waits until it is ready, and returns its name.
    pub fn start(&self, directory: &str, args: &[&str]) -> String {
        self.start_until(directory, args, |view| view.ready)
    }

    /// Like [`start`](Self::start), but waits for another response of the readiness probe.
    pub fn start_until(
        &self,
        directory: &str,
        args: &[&str],
        is_done: impl Fn(&ReadyView) -> bool,
    ) -> String {
        let mut process = self.spawn(directory, args);
        let deadline = Instant::now() + READY_TIMEOUT;
        let (node, base) = loop {
            let exit = process.try_wait().expect("the process should be a child");
            assert!(exit.is_none(), "{directory} has exited: {exit:?}\n{}", self.log(directory));
            // Read every time, because a node that moves saves its new address when it starts.
            let identity = self.identity(directory);
            let view = identity.as_ref().and_then(|(_, base)| self.readiness(base));
            if let Some(identity) = identity.filter(|_| view.as_ref().is_some_and(&is_done)) {
                break identity;
            }
            assert!(Instant::now() < deadline, "{directory} is not ready: {view:?}");
            std::thread::sleep(Duration::from_millis(20));
        };
        let up = RunningNode { base, process };
        self.up.lock().expect("the lock should not be poisoned").insert(node.clone(), up);
        node
    }

    /// Starts a node that joins through a running one.
    pub fn join(&self, directory: &str, through: &str, token: &str, more: &[&str]) -> String {
        let base = self.base(through);
        let args = ["--join", base.trim_start_matches("http://"), "--token", token];
        let free = if more.contains(&"--http") { &[][..] } else { &FREE_PORTS };
        self.start(directory, &[&args, free, more].concat())
    }

    /// Starts a node that must exit by itself, and returns its exit status and log.
    pub fn run_until_exit(&self, directory: &str, args: &[&str]) -> (ExitStatus, String) {
        let mut process = self.spawn(directory, args);
        let status = wait_for(&format!("{directory} exits by itself"), WAIT_TIMEOUT, || {
            process.try_wait().expect("the process is a child")
        });
        (status, self.log(directory))
    }

    /// Waits until a running node has exited, and forgets it.
    pub fn wait_for_exit(&self, node: &str) -> ExitStatus {
        let status = wait_for(&format!("the process of {node} exits"), WAIT_TIMEOUT, || {
            let mut up = self.up.lock().expect("the lock should not be poisoned");
            up.get_mut(node)?.process.try_wait().expect("the process is a child")
        });
        self.up.lock().expect("the lock should not be poisoned").remove(node);
        status
    }

    /// Stops a node with SIGTERM, and waits until it has exited.
    pub fn stop(&self, node: &str) {
        let pid = Pid::from_child(
            &self.up.lock().expect("the lock should not be poisoned")[node].process,
        );
        kill_process(pid, Signal::TERM).expect("the node should be running");
        assert!(self.wait_for_exit(node).success(), "{node} did not stop cleanly");
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&self, node: &str) {
        let mut up = self
            .up
            .lock()
            .expect("the lock should not be poisoned")
            .remove(node)
            .expect("the node is running");
        up.process.kill().expect("the process should be running");
        let status = up.process.wait().expect("the process should exit");
        assert!(!is_crash(status), "{node} has crashed: {status}");
    }

    /// The names and URLs of the running nodes.
    pub fn up(&self) -> Vec<(String, String)> {
        let up = self.up.lock().expect("the lock should not be poisoned");
        up.iter().map(|(node, up)| (node.clone(), up.base.clone())).collect()
    }

    /// The URL of a running node.
    pub fn base(&self, node: &str) -> String {
        self.up.lock().expect("the lock should not be poisoned")[node].base.clone()
    }

    /// Runs `faasm` as the admin against a running node.
    pub fn faasm(&self, at: &str, args: &[&str]) -> Output {
        self.admin_command(at, args).output().expect("faasm should start")
    }

    /// The command of [`faasm`](Self::faasm), not yet started.
    pub fn admin_command(&self, at: &str, args: &[&str]) -> Command {
        let mut command = self.command(args);
        command.args(["--cluster", &self.base(at), "--token", &self.admin]);
        command
    }

    /// Like [`faasm`](Self::faasm), but requires success and returns the trimmed stdout.
    pub fn run_ok(&self, at: &str, args: &[&str]) -> String {
        succeeds(&mut self.admin_command(at, args)).trim().to_owned()
    }

    /// Sends a request as the admin to this URL. Only a failed connection is an error.
    pub fn try_request(
        &self,
        base: &str,
        line: &str,
        body: &[u8],
    ) -> Result<Response, ureq::Error> {
        self.send_as_admin(base, &HttpRequest::new(line, body, &[]))
    }

    fn send_as_admin(
        &self,
        base: &str,
        request: &HttpRequest<'_>,
    ) -> Result<Response, ureq::Error> {
        let bearer = format!("Bearer {}", self.admin);
        let headers = [&[("authorization", &*bearer)], request.headers].concat();
        HttpRequest { headers: &headers, ..*request }.send(&self.agent, base)
    }

    /// Sends a request as the admin to a node, which must respond with 200.
    pub fn request(&self, node: &str, line: &str, body: &[u8]) -> Response {
        let response = self.try_request(&self.base(node), line, body);
        let response = response.unwrap_or_else(|error| panic!("{node}: {line}: {error}"));
        assert_eq!(response.status, 200, "{node}: {line}: {}", response.text());
        response
    }

    /// The members, as a node sees them.
    pub fn nodes(&self, at: &str) -> Vec<NodeView> {
        self.request(at, "GET /v1/nodes", b"").json::<NodesView>().nodes
    }

    /// Waits until there are `count` voters including a leader. Returns the leader and the other
    /// voters.
    pub fn voters(&self, at: &str, count: usize) -> (String, Vec<String>) {
        wait_for(&format!("{count} nodes vote"), WAIT_TIMEOUT, || {
            let nodes = self.nodes(at);
            let voters = nodes.iter().filter(|node| node.voter && node.session.is_some());
            let (leader, others): (Vec<_>, Vec<_>) = voters.partition(|node| node.leader);
            let names = others.iter().map(|node| node.node.clone()).collect();
            (leader.len() + others.len() == count)
                .then(|| leader.first().map(|leader| (leader.node.clone(), names)))?
        })
    }

    fn spawn(&self, directory: &str, args: &[&str]) -> Child {
        let path = self.directory(directory);
        std::fs::create_dir_all(&path).expect("the data directory");
        let log = File::options().create(true).append(true).open(path.join("node.log"));
        let mut command = self.command(&["node", "--data-dir"]);
        command.arg(&path).args(args).stdin(Stdio::null()).stdout(Stdio::null());
        command.arg("--artifact-cache").arg(cache_directory().join("compiled"));
        if self.directory(OPTIONS).exists() {
            command.arg("--options").arg(self.directory(OPTIONS));
        }
        let process = command.stderr(log.expect("the log")).spawn().expect("faasm should start");
        std::fs::write(path.join("node.pid"), format!("{}\n", process.id())).expect("a pid file");
        process
    }

    /// Builds a `faasm` command that selects no cluster.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(args).env("FAASM_LOG", "info");
        for name in ["FAASM_CLUSTER", "FAASM_TOKEN", "FAASM_CA", "FAASM_DATA_DIR"] {
            command.env_remove(name);
        }
        command
    }

    /// The node name and URL that a data directory records.
    fn identity(&self, directory: &str) -> Option<(String, String)> {
        let text = std::fs::read_to_string(self.directory(directory).join("node.toml")).ok()?;
        let id: u64 = text.trim().strip_prefix("id = ")?.parse().ok()?;
        let cluster = ClusterConfig::load(&self.directory(directory).join("cluster.toml")).ok()?;
        let http = &cluster.node(NodeId(id))?.http;
        Some((NodeId(id).to_string(), format!("http://{http}")))
    }

    fn readiness(&self, base: &str) -> Option<ReadyView> {
        serde_json::from_slice(&self.try_request(base, "GET /readyz", b"").ok()?.body).ok()
    }

    /// The last lines of the log of the node in `directory`.
    pub fn log(&self, directory: &str) -> String {
        let text = std::fs::read(self.directory(directory).join("node.log")).unwrap_or_default();
        let text = String::from_utf8_lossy(&text).into_owned();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

impl Gateways for ElasticCluster {
    fn node_numbers(&self) -> Vec<usize> {
        self.up().iter().map(|(node, _)| node[1..].parse().expect("a node's number")).collect()
    }

    fn send(&self, node: usize, request: &HttpRequest<'_>) -> Result<Response, ureq::Error> {
        let running = self.up().into_iter().find(|(name, _)| *name == format!("n{node}"));
        let (_, base) = running.ok_or(ureq::Error::ConnectionFailed)?;
        self.send_as_admin(&base, request)
    }
}

impl Drop for ElasticCluster {
    fn drop(&mut self) {
        // A test that failed may have poisoned it.
        let up = self.up.get_mut().unwrap_or_else(|poisoned| poisoned.into_inner());
        let mut crashes = Vec::new();
        for node in up.values_mut() {
            let _killed = node.process.kill();
            crashes.extend(node.process.wait().ok().filter(|status| is_crash(*status)));
        }
        if std::thread::panicking() {
            let entries = std::fs::read_dir(self.dir.path()).into_iter().flatten().flatten();
            for directory in entries.filter_map(|entry| entry.file_name().into_string().ok()) {
                eprintln!("--- {directory}:\n{}", self.log(&directory));
            }
        }
        // The reaper kills any remaining nodes and removes the directory.
        drop(self.reaper.stdin.take());
        let _status = self.reaper.wait();
        assert!(crashes.is_empty() || std::thread::panicking(), "nodes have crashed: {crashes:?}");
    }
}

fn is_crash(status: ExitStatus) -> bool {
    status.signal().is_some_and(|signal| signal != rustix::process::Signal::KILL.as_raw())
}
