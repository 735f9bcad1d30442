//! Catches SIGINT and SIGTERM, so that a command can clean up before it exits.

use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use tokio::signal::unix::{SignalKind, signal};

use crate::exit::{CliError, CliResult};

/// Receives the signals that arrive after its creation.
pub struct InterruptSignal {
    received: Receiver<()>,
}

impl InterruptSignal {
    /// Installs the handlers. The listening thread is never joined.
    pub fn watch() -> CliResult<Self> {
        let failed = |error| CliError::local(format!("failed to install signal handlers: {error}"));
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
        let (mut terminate, mut interrupt) = {
            let _inside = runtime.enter();
            let listen = |kind| signal(kind).map_err(failed);
            (listen(SignalKind::terminate())?, listen(SignalKind::interrupt())?)
        };
        let (sender, received) = sync_channel(1);
        std::thread::spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
            });
            // The receiver is gone once the command has finished.
            let _sent = sender.send(()).is_ok();
        });
        Ok(Self { received })
    }

    /// Waits up to `time` for a signal, and returns whether one arrived.
    pub fn wait(&self, time: Duration) -> bool {
        !matches!(self.received.recv_timeout(time), Err(RecvTimeoutError::Timeout))
    }
}
