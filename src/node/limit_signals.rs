//! The signals with which the kernel enforces the limits on file size and CPU time. By default,
//! both kill the process without a message.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use faasm_util::rlimits::FileSizeLimit;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The log file may be the one that is too large, in which case each warning raises the signal.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// A node keeps a tenth of its CPU time for its shutdown, up to this many seconds.
const MAX_SHUTDOWN_CPU_SECONDS: u64 = 60;

/// SIGXFSZ. Once it has a handler, a write beyond the limit fails with `EFBIG`.
pub struct FileSizeSignal(Signal);

impl FileSizeSignal {
    /// Installs the handler, on the runtime that the caller has entered. It outlives both.
    pub fn install() -> io::Result<Self> {
        signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw())).map(Self)
    }

    /// Waits until a write has exceeded the limit.
    pub async fn recv(&mut self) {
        self.0.recv().await;
    }

    /// Logs the cause of failed writes, whichever component or library has made them.
    pub(crate) async fn report(mut self) -> Infallible {
        loop {
            self.recv().await;
            if let Some(limit) = FileSizeLimit::current() {
                tracing::warn!("a write has failed because {limit}");
            }
            tokio::time::sleep(WARNING_INTERVAL).await;
        }
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "the process has used up its CPU time, which includes that of all calls; raise that limit \
     (`ulimit -t`, or `LimitCPU` in systemd), or run the node on a machine without one"
)]
pub struct CpuTimeExhausted;

/// SIGXCPU. The receiver must end the process.
pub struct CpuTimeSignal(Signal);

impl CpuTimeSignal {
    /// Installs the handler, on the runtime that the caller has entered.
    ///
    /// The kernel sends this signal at the soft limit and SIGKILL at the hard limit. `ulimit -t`
    /// sets both, so this lowers the soft limit.
    pub fn install() -> io::Result<Self> {
        let signal = signal(SignalKind::from_raw(rustix::process::Signal::XCPU.as_raw()))?;
        let limit = getrlimit(Resource::Cpu);
        if let (Some(soft), Some(hard)) = (limit.current, limit.maximum) {
            let latest = hard.saturating_sub((hard / 10).clamp(1, MAX_SHUTDOWN_CPU_SECONDS));
            setrlimit(Resource::Cpu, Rlimit { current: Some(soft.min(latest)), ..limit })?;
        }
        Ok(Self(signal))
    }

    /// Waits until the CPU time is nearly used up.
    pub async fn recv(&mut self) -> CpuTimeExhausted {
        self.0.recv().await;
        CpuTimeExhausted
    }
}
