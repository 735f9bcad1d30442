//! Handles signals in `faasm mpirun`. SIGUSR1 and SIGUSR2 are forwarded to the ranks. The others cancel
//! the job first, so that its output files can still be retrieved.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use faasm_wire::jobs::JobSignal;
use tokio::runtime::{Builder, Runtime};
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::attach::JobHistory;
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::out;

/// Shells report termination by a signal as this value plus the signal number.
const SIGNAL_EXIT_BASE: i32 = 128;
/// Short, because a second signal has no effect meanwhile.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of the first signal received, or 0.
#[derive(Clone)]
pub struct TerminationSignal(Arc<AtomicI32>);

impl TerminationSignal {
    /// Handles SIGINT, SIGTERM and SIGHUP on a background thread. The first signal cancels `call`,
    /// and the second exits the process immediately. A job with a `history` of checkpoints is not
    /// cancelled by SIGHUP, or while it is suspended, and keeps a checkpoint after SIGTERM.
    pub fn watch(
        client: Arc<ClusterClient>,
        call: String,
        history: Option<JobHistory>,
    ) -> CliResult<Self> {
        forward_user_signals(&client, &call)?;
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let (runtime, [interrupt, terminate, hangup]) = listen(kinds)?;
        let mut signals = (interrupt, terminate, hangup);
        let received = Arc::new(AtomicI32::new(0));
        let first = received.clone();
        std::thread::spawn(move || {
            runtime.block_on(async {
                let number = next_signal(&mut signals).await;
                first.store(number, Ordering::Release);
                let is_hangup = number == SignalKind::hangup().as_raw_value();
                // The history may not show what has happened in the last second.
                let look_up = || client.await_call(&call, Duration::ZERO, LOOKUP_TIMEOUT).ok();
                let record = history.as_ref().and_then(|_| look_up());
                let is_suspended = |history: JobHistory| match &record {
                    Some(record) => record.checkpoints.as_ref().is_some_and(|it| it.suspended),
                    None => history.borrow().suspended,
                };
                let has_checkpoints = history.is_some();
                if history.is_some_and(|history| is_hangup || is_suspended(history)) {
                    out::note(format_args!("faasm: detached; continue with `faasm resume {call}`"));
                    std::process::exit(SIGNAL_EXIT_BASE + number);
                }
                let is_sigterm = number == SignalKind::terminate().as_raw_value();
                // Cancelling a job that has just failed would discard the checkpoint that it keeps.
                let is_done = record.is_some_and(|record| record.phase == "done");
                std::thread::spawn(move || {
                    if is_done || is_sigterm && terminate_job(&client, &call, has_checkpoints) {
                        return;
                    }
                    if has_checkpoints {
                        out::note("faasm: cancelling the job and discarding its checkpoints");
                    }
                    cancel(&client, &call);
                });
                std::process::exit(SIGNAL_EXIT_BASE + next_signal(&mut signals).await);
            });
        });
        Ok(Self(received))
    }

    /// Returns the exit code for the signal, if one was received.
    pub fn exit_code(&self) -> Option<u8> {
        let number = self.0.load(Ordering::Acquire);
        (number != 0).then(|| u8::try_from(SIGNAL_EXIT_BASE + number).unwrap_or(u8::MAX))
    }
}

/// Forwards SIGUSR1 and SIGUSR2 to the ranks of `call`, on a background thread.
pub fn forward_user_signals(client: &Arc<ClusterClient>, call: &str) -> CliResult<()> {
    let (runtime, listeners) = listen([SignalKind::user_defined1(), SignalKind::user_defined2()])?;
    for (listener, signal) in listeners.into_iter().zip([JobSignal::User1, JobSignal::User2]) {
        if let Some(listener) = listener {
            runtime.spawn(forward(listener, signal, client.clone(), call.to_owned()));
        }
    }
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    Ok(())
}

/// Installs handlers, except for signals that are ignored and must stay so, as `nohup` requires.
fn listen<const N: usize>(kinds: [SignalKind; N]) -> CliResult<(Runtime, [Option<Signal>; N])> {
    let failed = |error| CliError::local(format!("failed to install signal handlers: {error}"));
    let runtime = Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let ignored = ignored_signals();
    let mut listeners = [const { None }; N];
    for (listener, kind) in listeners.iter_mut().zip(kinds) {
        if ignored >> (kind.as_raw_value() - 1) & 1 == 0 {
            let _inside = runtime.enter();
            *listener = Some(signal(kind).map_err(failed)?);
        }
    }
    Ok((runtime, listeners))
}

/// Cancels a job and reports a failure on stderr.
pub fn cancel(client: &ClusterClient, call: &str) {
    if let Err(error) = client.cancel_call(call) {
        out::note(format_args!("faasm: error: failed to cancel the job: {error}"));
    }
}

/// Cancels a job after a last checkpoint and its handlers of SIGTERM. Returns `false` if the cluster does not
/// support that, because it runs version 0.4 or has not finalized its upgrade.
fn terminate_job(client: &ClusterClient, call: &str, has_checkpoints: bool) -> bool {
    if has_checkpoints {
        out::note("faasm: taking a checkpoint, and then cancelling the job");
    }
    match client.terminate_job(call, has_checkpoints) {
        Ok(_) => true,
        Err(error) if matches!(error.code(), Some("FAASM_ENOSYS" | "FAASM_EINVAL")) => false,
        Err(error) => {
            out::note(format_args!("faasm: error: failed to cancel the job: {error}"));
            true
        }
    }
}

/// Each request has a thread, so that an unreachable cluster does not delay the other signals.
async fn forward(
    mut listener: Signal,
    signal: JobSignal,
    client: Arc<ClusterClient>,
    call: String,
) {
    while listener.recv().await.is_some() {
        let (client, call) = (client.clone(), call.clone());
        std::thread::spawn(move || {
            if let Err(error) = client.signal_job(&call, signal) {
                out::note(format_args!(
                    "faasm: warning: failed to forward {}: {error}",
                    signal.name()
                ));
            }
        });
    }
}

async fn next_signal(signals: &mut (Option<Signal>, Option<Signal>, Option<Signal>)) -> i32 {
    async fn one(signal: &mut Option<Signal>) {
        match signal {
            Some(signal) => drop(signal.recv().await),
            None => std::future::pending().await,
        }
    }
    tokio::select! {
        () = one(&mut signals.0) => SignalKind::interrupt().as_raw_value(),
        () = one(&mut signals.1) => SignalKind::terminate().as_raw_value(),
        () = one(&mut signals.2) => SignalKind::hangup().as_raw_value(),
    }
}

/// Returns the mask of the signals that the parent process set to be ignored.
fn ignored_signals() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or_default()
}
