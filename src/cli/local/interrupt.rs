//! Catches SIGINT and SIGTERM, so that a command can clean up before it exits.

use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use faasm_node::process::{RunError, StopSignals};

use crate::exit::CliResult;

/// Receives the signals that arrive after its creation.
pub struct InterruptSignal {
    received: Receiver<()>,
}

impl InterruptSignal {
    /// Installs the handlers. The listening thread is never joined.
    pub fn watch() -> CliResult<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(RunError::Signals)?;
        let mut signals = {
            let _inside = runtime.enter();
            StopSignals::install().map_err(RunError::Signals)?
        };
        let (sender, received) = sync_channel(1);
        std::thread::spawn(move || {
            runtime.block_on(signals.recv());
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
