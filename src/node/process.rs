//! The process of a node: its control runtime and its stop signals.

use std::io;
use std::time::Duration;

use faasm_config::{LocalAddresses, NodeConfig};
use faasm_telemetry::allocator;
use faasm_types::id::NodeId;
use rustix::process::{Resource, getrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::limit_signals::{CpuTimeSignal, FileSizeSignal};
pub use crate::process_limits::{ProcessLimitError, prepare_limits};
use crate::setup::{NodeDirectory, SetupError, WorkerDirectory, track_peers, wait_until_free};
use crate::thread_limit::{check_threads, report_thread_limit};
use crate::{Node, NodeExitReason};

/// Blocking threads take turns, so an idle node's periodic tasks keep about two of them alive for
/// each second of this. Each holds megabytes of free pages until it exits.
const BLOCKING_KEEP_ALIVE: Duration = Duration::from_secs(1);
/// The initial size of the file descriptor table, at 8 bytes per entry.
const RESERVED_DESCRIPTORS: i32 = 1 << 14;
/// How much longer than its grace period the shutdown may take before the process exits anyway: the
/// sum of the limits of its steps, plus a margin. Most of it is for handing over records and outputs.
pub const STOP_MARGIN: Duration = Duration::from_secs(12);
/// How long detached tasks get to finish when the runtime shuts down.
const RUNTIME_GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Limits(#[from] ProcessLimitError),
    #[error("failed to start the node's threads: {0}")]
    Threads(io::Error),
    #[error("failed to install signal handlers: {0}")]
    Signals(io::Error),
    #[error("failed to start node {0}: {1:#}")]
    Start(NodeId, anyhow::Error),
    #[error("failed to start a temporary node: {0:#}")]
    StartTemporary(anyhow::Error),
    #[error("node {node} stopped: {reason}")]
    Failed { node: NodeId, reason: String },
}

/// How a node's process goes on after the node has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AfterStop {
    Exit,
    /// It is a worker node that has expired, and should join again.
    Rejoin,
}

/// Starts the node, runs it until it is signaled, removed or fails, and stops it.
/// `owns_cluster_file` is false if the operator maintains that file.
pub fn run(config: NodeConfig, owns_cluster_file: bool) -> Result<AfterStop, RunError> {
    prepare_limits()?;
    reserve_descriptors();
    if let LocalAddresses { http: Some(http), quic: Some(quic), .. } = config.options.addresses {
        wait_until_free(http, quic);
    }
    check_threads(&config.options).map_err(|error| RunError::Start(config.node, error.into()))?;
    let runtime = control_runtime()?;
    allocator::suspend_huge_pages_when_idle(runtime.handle());
    allocator::release_periodically(runtime.handle(), runtime.handle());
    let result = runtime.block_on(run_until_stopped(config, owns_cluster_file));
    runtime.shutdown_timeout(RUNTIME_GRACE);
    result
}

pub(crate) fn control_runtime() -> Result<tokio::runtime::Runtime, RunError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(control_workers())
        .thread_name("control")
        .thread_keep_alive(BLOCKING_KEEP_ALIVE)
        .enable_all()
        .build()
        .map_err(RunError::Threads)
}

/// The number of threads of the control runtime: half the cores, but at least one. On small
/// machines a second thread mostly adds handoffs between threads (measured in
/// docs/internals/consensus.md).
fn control_workers() -> usize {
    (faasm_util::cores::available() / 2).max(1)
}

async fn run_until_stopped(
    config: NodeConfig,
    owns_cluster_file: bool,
) -> Result<AfterStop, RunError> {
    // Install the handlers first, so that a signal during startup is not lost.
    let mut stop = StopSignals::install().map_err(RunError::Signals)?;
    let mut cpu_time = CpuTimeSignal::install().map_err(RunError::Signals)?;
    let file_size = FileSizeSignal::install().map_err(RunError::Signals)?;
    let id = config.node;
    let mut grace = config.options.calls.shutdown_grace;
    let stop_timeout = grace + STOP_MARGIN;
    let removed = NodeDirectory::new(&config.data_dir).removed_marker();
    let (dir, cluster) = (config.data_dir.clone(), config.cluster.clone());
    let node = tokio::select! {
        started = Node::start(config) => started.map_err(|error| RunError::Start(id, error))?,
        name = stop.recv() => {
            tracing::info!("received {name} during startup; exiting");
            return Ok(AfterStop::Exit);
        }
    };
    tracing::info!(
        http = %node.http(),
        cores = node.handles().functions.workers(),
        memory_limit_mib = node.handles().memory.limit >> 20,
        "node started"
    );
    let mut result = Ok(AfterStop::Exit);
    tokio::select! {
        name = stop.recv() => tracing::info!("received {name}; stopping"),
        error = cpu_time.recv() => {
            tracing::error!(%error, "fatal error; stopping");
            result = Err(RunError::Failed { node: id, reason: error.to_string() });
            // Running calls would use the CPU time that is left for the shutdown.
            grace = Duration::ZERO;
        }
        never = file_size.report() => match never {},
        never = report_thread_limit() => match never {},
        () = track_peers(&dir, cluster, node.handles()), if owns_cluster_file => {}
        ending = node.wait_for_exit() => match ending {
            NodeExitReason::RemovedWhileAbsent if WorkerDirectory::is_one(&dir) => {
                tracing::info!("node {id} was removed while it was absent; joining again");
                // Its calls have been declared lost.
                grace = Duration::ZERO;
                result = match std::fs::write(&removed, "") {
                    Ok(()) => Ok(AfterStop::Rejoin),
                    Err(error) => Err(SetupError::File(removed, error).into()),
                };
            }
            NodeExitReason::Removed | NodeExitReason::RemovedWhileAbsent => {
                tracing::info!(
                    "node {id} was removed from the cluster; stopping. To rejoin, start it with an \
                     empty data directory and `--join`"
                );
                if let Err(error) = std::fs::write(&removed, "") {
                    tracing::warn!(%error, "failed to write {}", removed.display());
                }
            }
            NodeExitReason::Failed(why) => {
                tracing::error!(%why, "fatal error; stopping");
                result = Err(RunError::Failed { node: id, reason: why });
            }
        },
    }
    let stopping = tokio::time::timeout(stop_timeout, node.stop(grace));
    tokio::select! {
        stopped = stopping => match stopped {
            Ok(()) => tracing::info!("stopped"),
            Err(_) => tracing::warn!("shutdown timed out; exiting anyway"),
        },
        name = stop.recv() => {
            tracing::warn!("received {name} again; exiting immediately");
            result = result.map(|_| AfterStop::Exit);
        }
    }
    result
}

/// SIGTERM and SIGINT.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Installs the handlers, on the runtime that the caller has entered.
    pub fn install() -> io::Result<Self> {
        let terminate = signal(SignalKind::terminate())?;
        Ok(Self { terminate, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for a signal, and returns its name.
    pub async fn recv(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Grows the kernel's descriptor table while the process has only one thread. With several threads,
/// opening the 64th file blocks for about 10 ms while the table grows, and so does each later
/// doubling.
pub fn reserve_descriptors() {
    let allowed = getrlimit(Resource::Nofile).current.and_then(|max| i32::try_from(max).ok());
    let last = allowed.map_or(RESERVED_DESCRIPTORS, |max| max.min(RESERVED_DESCRIPTORS)) - 1;
    // The table does not shrink again.
    let _closed = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), last);
}
