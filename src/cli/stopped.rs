//! Signals that ask `faasm mpirun` to end: its job ends first, so that what the ranks wrote comes back.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use tokio::signal::unix::{Signal, SignalKind, signal};

use super::client::ClusterClient;
use super::exit::CliError;
use super::out;

/// What a shell adds to the number of the signal that ended a process.
const BY_SIGNAL: i32 = 128;

/// Which signal was heard; 0 for none.
#[derive(Clone)]
pub struct Stopped(Arc<AtomicI32>);

impl Stopped {
    /// Hears them from now on, in a thread that ends with the process, and cancels this call at the first.
    /// The second one ends this process at once.
    pub fn watch(client: Arc<ClusterClient>, call: String) -> Result<Self, CliError> {
        let failed = |error| CliError::local(format!("signals cannot be heard: {error}"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(failed)?;
        let ignored = ignored();
        let hear = |kind: SignalKind| match ignored >> (kind.as_raw_value() - 1) & 1 {
            0 => signal(kind).map(Some),
            // As under nohup: it stays so.
            _ => Ok(None),
        };
        let kinds = [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()];
        let signals = {
            let _inside = runtime.enter();
            kinds.map(hear)
        };
        let [interrupt, terminate, hangup] = signals.map(|signal| signal.map_err(failed));
        let mut signals = (interrupt?, terminate?, hangup?);
        let stopped = Arc::new(AtomicI32::new(0));
        let first = stopped.clone();
        std::thread::spawn(move || {
            runtime.block_on(async {
                first.store(next(&mut signals).await, Ordering::Release);
                std::thread::spawn(move || cancel(&client, &call));
                std::process::exit(BY_SIGNAL + next(&mut signals).await);
            });
        });
        Ok(Self(stopped))
    }

    /// The exit code of a process that such a signal ended, if one came.
    pub fn code(&self) -> Option<u8> {
        let number = self.0.load(Ordering::Acquire);
        (number != 0).then(|| u8::try_from(BY_SIGNAL + number).unwrap_or(u8::MAX))
    }
}

/// Ends a call.
pub fn cancel(client: &ClusterClient, call: &str) {
    if let Err(error) = client.cancel_call(call) {
        out::note(format_args!("faasm: error: the job cannot be cancelled: {error}"));
    }
}

async fn next(signals: &mut (Option<Signal>, Option<Signal>, Option<Signal>)) -> i32 {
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

/// The signals that whoever started this process had it ignore, as bits.
fn ignored() -> u64 {
    let about = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = about.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    ignored.and_then(|bits| u64::from_str_radix(bits.trim(), 16).ok()).unwrap_or_default()
}
