//! Receives and verifies a backup, and starts it again on another node if its node fails.

use std::fmt::Display;
use std::io::{self, Read};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use faasm_backup::format::{BackupFormatError, BackupKey};

use super::output::{BackupOutput, BackupSink};
use super::verify::{BackupProgress, BackupVerifier, VerifiedBackup};
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::out;

/// A node that sends nothing for this long is presumed to hang. It exceeds the node's own timeouts.
const IDLE_TIMEOUT: Duration = Duration::from_secs(360);
/// How often a silent node is probed. A lost machine does not close its connections.
const PROBE_INTERVAL: Duration = Duration::from_secs(3);
/// A node is given up after this many probes in a row have failed, which outlasts a short pause.
const MAX_FAILED_PROBES: u32 = 3;
/// A node may be back when another fails, as in a rolling restart.
const ATTEMPTS_PER_ADDRESS: usize = 2;
const CHUNK_BYTES: usize = 256 << 10;
/// Chunks that are received while the destination is busy.
const QUEUED_CHUNKS: usize = 64;

/// Why an attempt failed after it had begun.
enum AttemptError {
    /// The node was lost, or its stream was damaged.
    Interrupted(String),
    /// The node reported a failure. It may be the only one that is cut off or stopping.
    Reported(BackupFormatError),
    Destination(CliError),
}

impl AttemptError {
    fn interrupted(reason: impl Display) -> Self {
        Self::Interrupted(reason.to_string())
    }
}

impl From<BackupFormatError> for AttemptError {
    fn from(error: BackupFormatError) -> Self {
        match error {
            BackupFormatError::Failed(_) => Self::Reported(error),
            _ => Self::interrupted(error),
        }
    }
}

/// Writes one whole backup to `sink`. Afterwards, `client` prefers the node that served it.
pub fn download(
    client: &mut ClusterClient,
    key: &BackupKey,
    sink: &mut BackupSink,
) -> CliResult<VerifiedBackup> {
    let addresses = client.address_count();
    let mut output = BackupOutput::new(sink, addresses > 1);
    let mut attempts = 0;
    loop {
        attempts += 1;
        let chunks = read_in_background(client.backup(key)?.into_body().into_reader());
        let (error, max_attempts) = match receive(client, &chunks, key, &mut output) {
            Ok(backup) => return output.flush().map(|()| backup),
            Err(AttemptError::Destination(error)) => return Err(error),
            Err(AttemptError::Reported(error)) => {
                (CliError::new(ExitCodes::Rejected, error), addresses)
            }
            Err(AttemptError::Interrupted(reason)) => {
                let node = client.current_address();
                let message = format!("the backup from {node} was interrupted: {reason}");
                (CliError::new(ExitCodes::Unreachable, message), addresses * ATTEMPTS_PER_ADDRESS)
            }
        };
        if addresses == 1 || attempts >= max_attempts {
            let is_interrupted = error.exit == ExitCodes::Unreachable;
            let remedy = if is_interrupted { "; try again" } else { "" };
            return Err(CliError::new(error.exit, format!("{error}{remedy}")));
        }
        if !output.can_restart() {
            return Err(error.with_note(
                "the backup cannot start again on another node, because a part of it was already \
                 written to a pipe or a device; discard that part, and try again",
            ));
        }
        out::note(format_args!("faasm: warning: {error}; starting again on another node"));
        drop(chunks);
        output.restart()?;
        *client = client.with_current_address_last();
    }
}

fn receive(
    client: &ClusterClient,
    chunks: &Receiver<io::Result<Vec<u8>>>,
    key: &BackupKey,
    output: &mut BackupOutput<'_>,
) -> Result<VerifiedBackup, AttemptError> {
    let mut verifier = BackupVerifier::new(Some(key.clone()), BackupProgress::new("backing up", 0));
    let can_fail_over = client.address_count() > 1;
    while let Some(chunk) = next_chunk(client, chunks, can_fail_over && output.can_restart())? {
        verifier.push(&chunk)?;
        output.write(&chunk).map_err(AttemptError::Destination)?;
    }
    Ok(verifier.finish()?)
}

/// Returns `None` at the end of the stream. Without an alternative, the node is awaited for longer.
fn next_chunk(
    client: &ClusterClient,
    chunks: &Receiver<io::Result<Vec<u8>>>,
    has_alternative: bool,
) -> Result<Option<Vec<u8>>, AttemptError> {
    let deadline = Instant::now() + IDLE_TIMEOUT;
    let mut failed_probes = 0;
    loop {
        match chunks.recv_timeout(PROBE_INTERVAL) {
            Ok(chunk) => return chunk.map(Some).map_err(AttemptError::interrupted),
            Err(RecvTimeoutError::Disconnected) => return Ok(None),
            Err(RecvTimeoutError::Timeout) => {}
        }
        let is_silent = has_alternative && !client.current_node_responds();
        failed_probes = if is_silent { failed_probes + 1 } else { 0 };
        if failed_probes == MAX_FAILED_PROBES || Instant::now() >= deadline {
            return Err(AttemptError::interrupted("the node stopped sending"));
        }
    }
}

/// A read of the response has no timeout of its own.
fn read_in_background(mut body: impl Read + Send + 'static) -> Receiver<io::Result<Vec<u8>>> {
    let (sender, chunks) = mpsc::sync_channel(QUEUED_CHUNKS);
    std::thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let chunk = match body.read(&mut buffer) {
                Ok(0) => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map(|count| buffer[..count].to_vec()),
            };
            let is_error = chunk.is_err();
            if sender.send(chunk).is_err() || is_error {
                return;
            }
        }
    });
    chunks
}
