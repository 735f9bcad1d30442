//! Forwards stdin to rank 0 of a job. Data that is available at the start goes into the job's
//! input; the rest is streamed.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use faasm_blobs::MAX_BLOB;
use faasm_wire::calls::INLINE_MAX;

use crate::client::{ClusterClient, RESPONSE_TIMEOUT};
use crate::exit::{CliError, CliResult};
use crate::{input, out};

/// How long to wait for the end of stdin before starting the job.
const INITIAL_READ_TIMEOUT: Duration = Duration::from_millis(100);
/// Delay before sending again when rank 0 has not consumed its input.
pub const RETRY_DELAY: Duration = Duration::from_millis(20);
const READ_AHEAD_CHUNKS: usize = 4;

pub struct MpirunStdin {
    /// The data that is sent with the job's input.
    pub initial: Vec<u8>,
    /// The remainder, unless stdin has already ended.
    pub rest: Option<StdinRemainder>,
}

/// Chunks of stdin that arrive after the job has started. The last one is empty.
pub struct StdinRemainder(pub Receiver<io::Result<Vec<u8>>>);

impl MpirunStdin {
    /// Reads `file` completely, where `-` means stdin. Without a file, streams stdin.
    pub fn open(file: Option<&Path>) -> CliResult<Self> {
        let all = |initial| Self { initial, rest: None };
        match file {
            Some(_) => input::from_args(None, file).map(all),
            // A background process that reads from its terminal is stopped by SIGTTIN.
            None if io::stdin().is_terminal() && !is_in_foreground() => Ok(all(Vec::new())),
            None => Self::from_chunks(StdinRemainder::open().0),
        }
    }

    /// Reads the rest now, for a job that outlives this process. A pipe or a terminal that has been silent
    /// so far may never end, and is left alone.
    pub fn finish(&mut self) -> CliResult<()> {
        let Some(StdinRemainder(chunks)) = self.rest.take() else { return Ok(()) };
        let is_file = std::fs::metadata("/dev/stdin").is_ok_and(|it| it.is_file());
        if self.initial.is_empty() && !is_file {
            if !io::stdin().is_terminal() {
                out::note(
                    "faasm: warning: stdin has no data yet, so the job gets none; `--stdin -` waits for it",
                );
            }
            return Ok(());
        }
        for chunk in chunks {
            self.initial.extend(chunk.map_err(input::stdin_error)?);
            if self.initial.len() as u64 > MAX_BLOB {
                return Err(CliError::usage("stdin is too large for --detach"));
            }
        }
        Ok(())
    }

    fn from_chunks(chunks: Receiver<io::Result<Vec<u8>>>) -> CliResult<Self> {
        let (mut initial, deadline) = (Vec::new(), Instant::now() + INITIAL_READ_TIMEOUT);
        while (initial.len() as u64) < MAX_BLOB / 2 {
            match chunks.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(chunk) => match chunk.map_err(input::stdin_error)? {
                    chunk if chunk.is_empty() => return Ok(Self { initial, rest: None }),
                    chunk => initial.extend(chunk),
                },
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => return Ok(Self { initial, rest: None }),
            }
        }
        Ok(Self { initial, rest: Some(StdinRemainder(chunks)) })
    }
}

impl StdinRemainder {
    pub fn open() -> Self {
        Self(input::read_ahead(io::stdin(), INLINE_MAX, READ_AHEAD_CHUNKS))
    }

    /// Forwards the chunks on a background thread, until stdin ends or the job completes.
    pub fn spawn_forwarder(self, client: Arc<ClusterClient>, call: String) {
        std::thread::spawn(move || {
            if let Err(error) = self.send(&client, &call)
                && !has_completed(&client, &call)
            {
                out::note(format!("faasm: error: failed to forward stdin to the job: {error}"));
            }
        });
    }

    fn send(self, client: &ClusterClient, call: &str) -> CliResult<()> {
        let mut offset = 0;
        for chunk in self.0 {
            let mut remaining = &chunk.map_err(input::stdin_error)?[..];
            let last = remaining.is_empty();
            loop {
                let accepted = client.send_stdin(call, offset, remaining, last)?;
                let new = usize::try_from(accepted.at.saturating_sub(offset)).unwrap_or(usize::MAX);
                remaining = remaining.get(new..).unwrap_or_default();
                offset = accepted.at;
                if remaining.is_empty() {
                    break;
                }
                std::thread::sleep(RETRY_DELAY);
            }
        }
        Ok(())
    }
}

pub fn has_completed(client: &ClusterClient, call: &str) -> bool {
    let record = client.await_call(call, Duration::from_secs(1), RESPONSE_TIMEOUT);
    record.is_ok_and(|record| record.result.is_some() || record.error.is_some())
}

/// Whether this process is in the foreground process group of its terminal.
fn is_in_foreground() -> bool {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name may contain spaces. It is followed by state, ppid, pgrp, session, tty_nr and tpgid.
    let fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let fields: Vec<_> = fields.split(' ').collect();
    fields.get(2).is_some_and(|group| fields.get(5) == Some(group))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn available_input_is_sent_first_and_the_rest_is_streamed() {
        let (sender, receiver) = mpsc::sync_channel(4);
        sender.send(Ok(b"one ".to_vec())).unwrap();
        sender.send(Ok(b"two".to_vec())).unwrap();
        let stdin = MpirunStdin::from_chunks(receiver).unwrap();
        assert_eq!(stdin.initial, b"one two");
        sender.send(Ok(b"three".to_vec())).unwrap();
        assert_eq!(stdin.rest.unwrap().0.recv().unwrap().unwrap(), b"three");
        let all =
            MpirunStdin::from_chunks(input::read_ahead(&b"all"[..], INLINE_MAX, READ_AHEAD_CHUNKS))
                .unwrap();
        assert!(all.initial == b"all" && all.rest.is_none());
    }
}
