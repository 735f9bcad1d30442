//! Forwards stdin to a job with checkpoints, and repeats the part that a restart has lost.

use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use faasm_wire::calls::INLINE_MAX;

use super::attach::JobHistory;
use super::signals;
use super::stdin::{RETRY_DELAY, StdinRemainder, has_completed};
use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult};
use crate::{input, out};

/// Older input is dropped even if no checkpoint includes it.
const MAX_RETAINED_BYTES: usize = 256 << 20;
/// How often an idle forwarder checks for a restart, and a failed request is repeated.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);

/// The input that the job may ask for again.
#[derive(Default)]
struct RetainedStdin {
    /// The offset of `bytes` in the stream.
    start: u64,
    bytes: BytesMut,
    is_complete: bool,
}

impl RetainedStdin {
    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }

    /// An empty chunk ends the stream.
    fn push(&mut self, chunk: &[u8]) {
        self.is_complete = chunk.is_empty();
        self.bytes.extend_from_slice(chunk);
        self.discard_before(self.end().saturating_sub(MAX_RETAINED_BYTES as u64));
    }

    fn discard_before(&mut self, offset: u64) {
        let count = offset.clamp(self.start, self.end()) - self.start;
        self.bytes.advance(count as usize);
        self.start += count;
    }

    /// The body of a request at `offset`, and whether it is the last; `None` if it is not retained.
    fn chunk_at(&self, offset: u64) -> Option<(&[u8], bool)> {
        let rest = self.bytes.get(usize::try_from(offset.checked_sub(self.start)?).ok()?..)?;
        Some((&rest[..rest.len().min(INLINE_MAX)], self.is_complete && rest.len() <= INLINE_MAX))
    }
}

pub struct StdinReplay {
    pub client: Arc<ClusterClient>,
    pub call: String,
    pub history: JobHistory,
}

impl StdinReplay {
    /// Appends `stdin` to what the job has received, on a background thread.
    pub fn spawn(self, stdin: StdinRemainder) {
        std::thread::spawn(move || {
            if let Err(error) = self.forward(&stdin)
                && !has_completed(&self.client, &self.call)
            {
                out::note(format!("faasm: error: failed to forward stdin to the job: {error}"));
            }
        });
    }

    fn forward(&self, stdin: &StdinRemainder) -> CliResult<()> {
        let Some(mut offset) = self.send(0, (&[], false))? else { return Ok(()) };
        let mut retained = RetainedStdin { start: offset, ..RetainedStdin::default() };
        // The attempt that has everything that was read so far.
        let mut delivered_to = None;
        while self.is_attached() {
            let (attempt, saved) = {
                let history = self.history.borrow();
                (history.attempt, history.last.map_or(0, |last| last.stdin_offset))
            };
            retained.discard_before(saved.min(offset));
            if delivered_to == Some(attempt) {
                match stdin.0.recv_timeout(IDLE_INTERVAL) {
                    Ok(chunk) => {
                        retained.push(&chunk.map_err(input::stdin_error)?);
                        delivered_to = None;
                    }
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => std::thread::sleep(IDLE_INTERVAL),
                }
                continue;
            }
            let chunk = retained.chunk_at(offset).ok_or_else(|| self.give_up(offset, &retained))?;
            let Some(next) = self.send(offset, chunk)? else { break };
            if next != offset + chunk.0.len() as u64 {
                std::thread::sleep(RETRY_DELAY);
            } else if next == retained.end() {
                delivered_to = Some(attempt);
            }
            offset = next;
        }
        Ok(())
    }

    /// Handles a request for input that is not retained.
    fn give_up(&self, offset: u64, retained: &RetainedStdin) -> CliError {
        if offset > retained.end() {
            return CliError::local("another client is sending its input");
        }
        // Rank 0 would otherwise wait until the job's deadline.
        out::note("faasm: error: cancelling the job, which needs stdin that is no longer retained");
        signals::cancel(&self.client, &self.call);
        CliError::local(format!("the input at offset {offset} is lost"))
    }

    /// Returns the offset that the job wants next, or `None` if it is no longer followed.
    fn send(&self, offset: u64, (bytes, is_last): (&[u8], bool)) -> CliResult<Option<u64>> {
        while self.is_attached() {
            let is_running = {
                let history = self.history.borrow();
                history.attempt.is_some() && !history.suspended
            };
            match is_running.then(|| self.client.send_stdin(&self.call, offset, bytes, is_last)) {
                Some(Ok(accepted)) => return Ok(Some(accepted.at)),
                // Other errors are expected while the job changes its launcher.
                Some(Err(error)) if error.code() == Some("FAASM_EPERM") => return Err(error),
                Some(Err(_)) | None => std::thread::sleep(IDLE_INTERVAL),
            }
        }
        Ok(None)
    }

    fn is_attached(&self) -> bool {
        self.history.has_changed().is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_after_the_last_checkpoint_can_be_repeated_with_its_end() {
        let mut retained = RetainedStdin::default();
        retained.push(b"one two");
        retained.discard_before(4);
        assert_eq!(retained.chunk_at(4), Some((&b"two"[..], false)));
        assert_eq!((retained.chunk_at(3), retained.chunk_at(8)), (None, None));
        retained.push(&vec![0; INLINE_MAX]);
        retained.push(b"");
        let shape = |offset| retained.chunk_at(offset).map(|(bytes, last)| (bytes.len(), last));
        assert_eq!((shape(4), shape(7)), (Some((INLINE_MAX, false)), Some((INLINE_MAX, true))));
        assert_eq!(shape(retained.end()), Some((0, true)));
    }
}
