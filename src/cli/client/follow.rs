//! Follows a running call: streams its output, shows its progress and waits for its outcome.

use std::io::{self, Read};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use faasm_api::calls::{CallView, ErrorView};
use faasm_terminal::progress::Progress;

use super::{ClusterClient, TIMEOUT_MARGIN};
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::input;

/// Maximum duration of one long poll, so that the failure of a node is noticed.
pub const MAX_POLL_WAIT: Duration = Duration::from_secs(20);

const CHUNK_SIZE: usize = 64 << 10;
/// Chunks buffered for printing. Together they hold as much as a job may write.
const MAX_BUFFERED_CHUNKS: usize = 1024;

/// Why the printing of a response body stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrintOutcome {
    Complete,
    /// The connection was lost.
    Interrupted,
    /// The reader closed stdout, as `| head` does.
    StdoutClosed,
}

/// Prints a body as it arrives. Reading continues while stdout is blocked, for example by a pager,
/// because a node cancels the call of a client that stops reading. `write` returns `false` once
/// stdout is closed.
pub fn print(
    body: impl Read + Send + 'static,
    mut write: impl FnMut(&[u8]) -> CliResult<bool>,
) -> CliResult<PrintOutcome> {
    for read in read_ahead(body) {
        match read {
            Ok(chunk) if chunk.is_empty() => return Ok(PrintOutcome::Complete),
            Ok(chunk) if write(&chunk)? => {}
            Ok(_) => return Ok(PrintOutcome::StdoutClosed),
            Err(_) => return Ok(PrintOutcome::Interrupted),
        }
    }
    Ok(PrintOutcome::Interrupted)
}

/// Reads a body on a background thread. An empty chunk marks its end.
pub fn read_ahead(body: impl Read + Send + 'static) -> Receiver<io::Result<Vec<u8>>> {
    input::read_ahead(body, CHUNK_SIZE, MAX_BUFFERED_CHUNKS)
}

/// Shows the phase of a call, and what it is waiting for.
pub fn show_progress(client: &ClusterClient, call: &str) -> Progress {
    let (client, call) = (client.clone(), call.to_owned());
    Progress::polled(format!("call {call}"), move || {
        let record = client.call(&call).ok()?;
        let node = record.node.map(|node| format!("on {node}"));
        let reason = record.wait_reason.map(|reason| format!("({reason})"));
        let detail = record.job.map(|job| job.note).or(reason).or(node);
        Some(format!("call {}: {} {}", record.call, record.phase, detail.unwrap_or_default()))
    })
}

/// Waits for the final record of a call whose output stream has ended.
pub fn final_record(client: &ClusterClient, call: &str) -> CliResult<CallView> {
    client.await_call(call, MAX_POLL_WAIT, MAX_POLL_WAIT + TIMEOUT_MARGIN)
}

/// The error for a call that failed or is still running. `kind` is `call` or `job`.
pub fn no_result_error(kind: &str, call: String, error: Option<ErrorView>) -> CliError {
    let Some(error) = error else {
        let message = format!("{kind} {call} has not completed; see `faasm status {call}`");
        return CliError::new(ExitCodes::TimedOut, message);
    };
    CliError::from_response(&ErrorView { call: Some(call), ..error })
}
