//! The limits of the node's process on open files and on the size of a file.

use std::io;
use std::time::Duration;

use faasm_config::NodeOptions;
use faasm_memory::{DescriptorBudget, MIN_OPEN_FILES, TooFewOpenFiles};
use faasm_monitor::metrics as names;
use faasm_util::rlimits::FileSizeLimit;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Handle};

use crate::limit_signals::FileSizeSignal;

const GAUGE_INTERVAL: Duration = Duration::from_secs(5);
const OPEN_FILES_DIR: &str = "/proc/self/fd";
/// A file of the state log is closed at 16 MiB, and its last commit may add several more.
const MIN_FILE_SIZE: u64 = 32 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ProcessLimitError {
    #[error(transparent)]
    OpenFiles(#[from] TooFewOpenFiles),
    #[error("a node needs files of {MIN_FILE_SIZE} bytes for its logs, but {0}")]
    FileSize(FileSizeLimit),
    #[error("failed to install a handler for SIGXFSZ: {0}")]
    Signal(#[from] io::Error),
}

/// Prepares the process for a node, before it writes anything. Starts no thread.
pub fn prepare_limits() -> Result<(), ProcessLimitError> {
    let limit = raise_open_file_limit();
    if limit < MIN_OPEN_FILES {
        return Err(TooFewOpenFiles { limit }.into());
    }
    let runtime = Builder::new_current_thread().enable_io().build()?;
    let _context = runtime.enter();
    drop(FileSizeSignal::install()?);
    match FileSizeLimit::current() {
        Some(limit) if limit.bytes < MIN_FILE_SIZE => Err(ProcessLimitError::FileSize(limit)),
        _ => Ok(()),
    }
}

/// Raises the soft limit to the hard limit, and returns the limit that then applies.
fn raise_open_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if let Err(error) = setrlimit(Resource::Nofile, raised) {
        tracing::warn!(%error, "failed to raise the limit on open files from {:?}", limit.current);
    }
    open_file_limit()
}

fn open_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// Divides the limit on open files, and warns of what the process's limits restrict.
pub(crate) fn descriptor_budget(
    options: &NodeOptions,
) -> Result<DescriptorBudget, TooFewOpenFiles> {
    let budget = DescriptorBudget::new(raise_open_file_limit(), options)?;
    for setting in budget.capped_settings(options) {
        tracing::warn!(
            "the limit of {} open files lowers {} from {} to {}; raise the hard limit, or lower \
             the setting",
            budget.limit,
            setting.name,
            setting.configured,
            setting.effective,
        );
    }
    if let Some(limit) = FileSizeLimit::current() {
        tracing::warn!("large values, modules and durable actors will fail because {limit}");
    }
    if let Some(bytes) = getrlimit(Resource::Data).current {
        tracing::warn!(
            "writable memory is limited to {bytes} bytes, including untouched pages, so this node \
             runs fewer calls at once; remove that limit (`ulimit -d`, or `LimitDATA` in systemd)"
        );
    }
    if let Some(seconds) = getrlimit(Resource::Cpu).current {
        tracing::warn!(
            "this node will stop after {seconds} s of CPU time; remove that limit (`ulimit -t`, or \
             `LimitCPU` in systemd)"
        );
    }
    for (name, share) in budget.shares() {
        metrics::gauge!(names::OPEN_FILES_BUDGET, "budget" => name).set(share as f64);
    }
    Ok(budget)
}

/// Updates the gauges of open files. Never returns.
pub(crate) async fn report_open_files(runtime: &Handle) {
    loop {
        // An operator can change the limit of a running process.
        let limit = open_file_limit();
        metrics::gauge!(names::OPEN_FILES_LIMIT).set(limit as f64);
        match count_open_files(runtime).await {
            Ok(count) => metrics::gauge!(names::OPEN_FILES).set(count as f64),
            Err(error) if error.raw_os_error() == Some(rustix::io::Errno::MFILE.raw_os_error()) => {
                metrics::gauge!(names::OPEN_FILES).set(limit as f64);
            }
            Err(error) => tracing::debug!(%error, "failed to count the open files"),
        }
        tokio::time::sleep(GAUGE_INTERVAL).await;
    }
}

async fn count_open_files(runtime: &Handle) -> io::Result<u64> {
    // Since Linux 6.2, the size of the directory is the number of its entries.
    let size = std::fs::metadata(OPEN_FILES_DIR)?.len();
    if size > 0 {
        return Ok(size);
    }
    runtime.spawn_blocking(|| Ok(std::fs::read_dir(OPEN_FILES_DIR)?.count() as u64)).await?
}
