//! The worker nodes of a local cluster. The cluster assigns their ids, so their directories are numbered
//! separately: `w1`, `w2` and so on.

use std::fs::File;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use faasm_config::{ClusterConfig, NodeAddress, NodeOptions};
use faasm_node::setup::{NodeDirectory, WorkerDirectory, write_atomically};
use faasm_telemetry::LogFormat;
use faasm_terminal::progress::Progress;
use faasm_types::id::NodeId;

use super::node_process::{node_command, tail};
use super::ports::{LocalNodeAddresses, PortPicker};
use super::web;
use crate::exit::{CliError, CliResult, file_error};
use crate::local::interrupt::InterruptSignal;
use crate::local::layout::ClusterDirectory;
use crate::local::process::{ProcessIdentity, RunningProcess};

const READY_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct LocalWorker {
    name: String,
    dir: PathBuf,
}

impl LocalWorker {
    pub fn new(layout: &ClusterDirectory, number: usize) -> Self {
        let name = format!("w{number}");
        Self { dir: layout.root().join(&name), name }
    }

    /// Its node id, or the name of its directory until it has one.
    pub fn label(&self) -> String {
        self.address().map_or_else(|| self.name.clone(), |address| NodeId(address.id).to_string())
    }

    fn pid_file(&self) -> PathBuf {
        self.dir.join("node.pid")
    }

    fn log(&self) -> PathBuf {
        self.dir.join("node.log")
    }

    pub fn running(&self) -> Option<RunningProcess> {
        ProcessIdentity::read(&self.pid_file())?.running()
    }

    /// Its id and addresses, once it has joined.
    pub fn address(&self) -> Option<NodeAddress> {
        let (cluster, id) =
            NodeDirectory::new(WorkerDirectory::find(&self.dir)?.root()).load().ok()??;
        cluster.node(id).cloned()
    }

    /// Its addresses, unless it will join as a new node.
    fn kept_addresses(&self) -> Option<LocalNodeAddresses> {
        if WorkerDirectory::find(&self.dir)?.was_removed() {
            return None;
        }
        self.address().map(|NodeAddress { http, quic, .. }| LocalNodeAddresses { http, quic })
    }

    fn start(
        &self,
        layout: &ClusterDirectory,
        config: &ClusterConfig,
        addresses: &LocalNodeAddresses,
        format: LogFormat,
    ) -> CliResult<Child> {
        std::fs::create_dir_all(&self.dir).map_err(file_error(&self.dir))?;
        let path = self.log();
        let log =
            File::options().create(true).append(true).open(&path).map_err(file_error(&path))?;
        let members: Vec<_> = config.nodes.iter().map(|node| node.http.to_string()).collect();
        let mut command = node_command(layout, format)?;
        command.arg("--worker").arg("--data-dir").arg(&self.dir);
        command
            .arg("--initial-nodes")
            .arg(members.join(","))
            .arg("--token")
            .arg(layout.admin_token());
        command.arg("--http").arg(addresses.http.to_string());
        command.arg("--quic").arg(addresses.quic.to_string());
        // A storage node has taken the port in the settings.
        if NodeOptions::load(&layout.options()).is_ok_and(|options| options.web.address.is_some()) {
            command.arg("--web=127.0.0.1:0");
        }
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(file_error(&path))?)
            .stderr(log);
        let child = command.spawn().map_err(file_error(command.get_program().as_ref()))?;
        if let Some(process) = ProcessIdentity::from_pid(child.id()) {
            process.write(&self.pid_file())?;
        }
        Ok(child)
    }

    fn error(&self, what: &str) -> CliError {
        let (name, log) = (&self.name, self.log());
        let tail = tail(&log, 0);
        CliError::local(format!(
            "worker node {name} {what}; last lines of {}:\n{tail}",
            log.display()
        ))
    }
}

/// The worker nodes that the cluster is meant to have.
pub fn list(layout: &ClusterDirectory) -> CliResult<Vec<LocalWorker>> {
    let path = layout.worker_count();
    let count: usize = match std::fs::read_to_string(&path) {
        Ok(text) => text
            .trim()
            .parse::<u8>()
            .map_err(|_| {
                CliError::local(format!(
                    "{} does not contain a number of worker nodes",
                    path.display()
                ))
            })?
            .into(),
        Err(error) if error.kind() == ErrorKind::NotFound => 0,
        Err(error) => return Err(CliError::file(&path, &error)),
    };
    Ok((1..=count).map(|number| LocalWorker::new(layout, number)).collect())
}

/// The processes of the worker nodes beyond the first `count`.
pub fn surplus(layout: &ClusterDirectory, count: u8) -> Vec<Option<RunningProcess>> {
    let numbers = usize::from(count) + 1..=usize::from(u8::MAX);
    numbers.map(|number| LocalWorker::new(layout, number).running()).collect()
}

pub fn save_count(layout: &ClusterDirectory, count: u8) -> CliResult<()> {
    Ok(write_atomically(&layout.worker_count(), format!("{count}\n").as_bytes())?)
}

/// The addresses of the worker nodes that have joined, including the stopped ones.
pub(super) fn kept_addresses(layout: &ClusterDirectory) -> CliResult<Vec<LocalNodeAddresses>> {
    Ok(list(layout)?.iter().filter_map(LocalWorker::kept_addresses).collect())
}

/// Starts the worker nodes that are not running, and waits until all are ready.
pub fn start_missing(
    layout: &ClusterDirectory,
    config: &ClusterConfig,
    log: LogFormat,
    is_ready: impl Fn(&LocalWorker) -> bool,
    interrupt: &InterruptSignal,
) -> CliResult<()> {
    let mut pending = Vec::new();
    // Given port 0, a node picks a free port but binds it only later. Two nodes that start together
    // could pick the same one, so the ports are picked here.
    let kept = kept_addresses(layout)?;
    let kept_ports = kept.iter().flat_map(|node| [node.http.port(), node.quic.port()]);
    let mut picker = PortPicker::avoiding(kept_ports.chain(web::ports(layout)?));
    for worker in list(layout)? {
        let start = || {
            let addresses = worker.kept_addresses().map_or_else(|| picker.pick_for_node(), Ok)?;
            worker.start(layout, config, &addresses, log)
        };
        let child = worker.running().is_none().then(start).transpose()?;
        pending.push((worker, child));
    }
    let _progress = Progress::step("starting the worker nodes");
    let deadline = Instant::now() + READY_TIMEOUT;
    for (worker, mut child) in pending {
        while !is_ready(&worker) {
            if child.as_mut().is_some_and(|child| !matches!(child.try_wait(), Ok(None))) {
                return Err(worker.error("exited during startup"));
            }
            if Instant::now() > deadline {
                return Err(
                    worker.error(&format!("is not ready after {} s", READY_TIMEOUT.as_secs()))
                );
            }
            if interrupt.wait(POLL_INTERVAL) {
                return Err(CliError::local("interrupted; the nodes keep running"));
            }
        }
    }
    Ok(())
}
