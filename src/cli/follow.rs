//! Following a call that runs: what it prints, what it waits for, how it ends.

use std::io::Read;
use std::time::Duration;

use super::client::{ClusterClient, MARGIN};
use super::exit::CliError;
use super::input;
use super::progress::Progress;
use crate::api::calls::CallView;

/// Longest wait asked of a node at once: so a node that dies meanwhile is noticed.
pub const WAIT_STEP: Duration = Duration::from_secs(20);

/// Bytes read at once, and how many such pieces wait to be printed: as much as a job may write.
const PIECE: usize = 64 << 10;
const WAITING: usize = 1024;

/// How the printing of a body ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PrintEnd {
    /// All of it was printed.
    Whole,
    /// It broke off.
    Broken,
    /// Nobody reads it any more, as behind `| head`.
    Unread,
}

/// Prints a body as it comes. It is read on while nobody takes what is printed, as when a pager waits: a
/// node ends the call of a client that stops reading. `write` returns whether anybody still reads.
pub fn print(
    body: impl Read + Send + 'static,
    mut write: impl FnMut(&[u8]) -> Result<bool, CliError>,
) -> Result<PrintEnd, CliError> {
    for read in input::read_ahead(body, PIECE, WAITING) {
        match read {
            Ok(piece) if piece.is_empty() => return Ok(PrintEnd::Whole),
            Ok(piece) if write(&piece)? => {}
            Ok(_) => return Ok(PrintEnd::Unread),
            Err(_) => return Ok(PrintEnd::Broken),
        }
    }
    Ok(PrintEnd::Broken)
}

/// Shows the phase of a call, and what a job waits for.
pub fn waiting(client: &ClusterClient, call: &str) -> Progress {
    let (client, call) = (client.clone(), call.to_owned());
    Progress::watched(format!("call {call}"), move || {
        let record = client.call(&call).ok()?;
        let detail =
            record.job.map(|job| job.note).or(record.node.map(|node| format!("on {node}")));
        Some(format!("call {}: {} {}", record.call, record.phase, detail.unwrap_or_default()))
    })
}

/// The record of a call whose prints have ended.
pub fn ended(client: &ClusterClient, call: &str) -> Result<CallView, CliError> {
    client.await_call(call, WAIT_STEP, WAIT_STEP + MARGIN)
}
