//! Receives and verifies a backup, and starts it again on another node if its node fails.

use std::fmt::Display;
use std::io::{self, Read};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use faasm_backup::format::{BackupFormatError, BackupKey};
use faasm_types::errno::Errno;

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
/// After one attempt for each address, more are made until there have been this many, or until this
/// long after the first failure. Several nodes can fail in turn, as in a rolling restart.
const MAX_ATTEMPTS: usize = 10;
const RETRY_PERIOD: Duration = Duration::from_secs(180);
/// How long a quorum is awaited after a failure. It outlasts an election and a restart.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const CHUNK_BYTES: usize = 256 << 10;
/// Chunks that are received while the destination is busy.
const QUEUED_CHUNKS: usize = 64;

/// Why an attempt failed.
enum AttemptError {
    /// The node was lost, or its stream was damaged.
    Interrupted(String),
    /// No node began the backup, or its node could not reach the data.
    Outage(CliError),
    /// The node reported another failure, which may be limited to that node.
    Reported(BackupFormatError),
    /// The request was rejected, or the destination has failed.
    Final(CliError),
}

impl AttemptError {
    fn interrupted(reason: impl Display) -> Self {
        Self::Interrupted(reason.to_string())
    }

    fn of_request(error: CliError) -> Self {
        let transient = [Errno::Unavailable, Errno::TimedOut, Errno::Full, Errno::NoMem];
        let is_outage = match &error.response {
            Some(response) => transient.iter().any(|code| response.code == code.name()),
            None => matches!(error.exit, ExitCodes::Unreachable | ExitCodes::TimedOut),
        };
        if is_outage { Self::Outage(error) } else { Self::Final(error) }
    }
}

impl From<BackupFormatError> for AttemptError {
    fn from(error: BackupFormatError) -> Self {
        match error {
            BackupFormatError::Failed(_) => Self::Reported(error),
            BackupFormatError::Outage(_) => Self::Outage(CliError::new(ExitCodes::Rejected, error)),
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
    let mut first_failure = None;
    loop {
        attempts += 1;
        let (error, is_transient) = match attempt(client, key, &mut output) {
            Ok(backup) => return output.flush().map(|()| backup),
            Err(AttemptError::Final(error)) => return Err(error),
            // A cluster that has never responded is stopped, rather than failing over.
            Err(AttemptError::Outage(error))
                if attempts == 1
                    && error.exit == ExitCodes::Unreachable
                    && !client.any_node_responds() =>
            {
                return Err(error);
            }
            Err(AttemptError::Outage(error)) => (error, true),
            Err(AttemptError::Reported(error)) => {
                (CliError::new(ExitCodes::Rejected, error), false)
            }
            Err(AttemptError::Interrupted(reason)) => {
                let node = client.current_address();
                let message = format!("the backup from {node} was interrupted: {reason}");
                (CliError::new(ExitCodes::Unreachable, message), true)
            }
        };
        let failing_for = first_failure.get_or_insert_with(Instant::now).elapsed();
        let may_retry = is_transient && attempts < MAX_ATTEMPTS && failing_for < RETRY_PERIOD;
        if addresses == 1 || (attempts >= addresses && !may_retry) {
            return Err(if is_transient { error.with_note("try again") } else { error });
        }
        if !output.can_restart() {
            return Err(error.with_note(
                "the backup cannot start again on another node, because a part of it was already \
                 written to a pipe or a device; discard that part, and try again",
            ));
        }
        if !await_quorum(client) {
            return Err(error.with_note("no node has a quorum; see `faasm nodes`"));
        }
        out::note(format_args!("faasm: warning: {error}; starting again on another node"));
        output.restart()?;
        *client = client.with_current_address_last();
    }
}

/// Returns whether a node is in contact with a majority, or soon is.
fn await_quorum(client: &ClusterClient) -> bool {
    let deadline = Instant::now() + QUORUM_TIMEOUT;
    while Instant::now() < deadline {
        std::thread::sleep(RETRY_DELAY);
        if client.any_node_is_ready() {
            return true;
        }
    }
    false
}

fn attempt(
    client: &ClusterClient,
    key: &BackupKey,
    output: &mut BackupOutput<'_>,
) -> Result<VerifiedBackup, AttemptError> {
    let response = client.backup(key).map_err(AttemptError::of_request)?;
    receive(client, &read_in_background(response.into_body().into_reader()), key, output)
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
        output.write(&chunk).map_err(AttemptError::Final)?;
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
