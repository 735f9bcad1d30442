//! Forwards stdin to rank 0 of a job. Data that is available at the start goes into the job's
//! input; the rest is streamed.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::client::{ANSWER, ClusterClient};
use super::exit::CliError;
use super::{input, out};
use crate::blobs::MAX_BLOB;
use crate::wire::calls::INLINE_MAX;

/// How long to wait for the end of stdin before starting the job.
const BEGINNING: Duration = Duration::from_millis(100);
/// Delay before sending again when rank 0 has not consumed its input.
const PAUSE: Duration = Duration::from_millis(20);
const AHEAD: usize = 4;

pub struct JobInput {
    /// The data that is sent with the job's input.
    pub begun: Vec<u8>,
    /// The remainder, unless stdin has already ended.
    pub rest: Option<LaterInput>,
}

/// Chunks of stdin that arrive after the job has started. The last one is empty.
pub struct LaterInput(Receiver<io::Result<Vec<u8>>>);

impl JobInput {
    /// Reads `file` completely, where `-` means stdin. Without a file, streams stdin.
    pub fn of(file: Option<&Path>) -> Result<Self, CliError> {
        let all = |begun| Self { begun, rest: None };
        match file {
            Some(_) => input::named(None, file).map(all),
            // A background process that reads from its terminal is stopped by SIGTTIN.
            None if io::stdin().is_terminal() && !in_foreground() => Ok(all(Vec::new())),
            None => Self::coming(input::read_ahead(io::stdin(), INLINE_MAX, AHEAD)),
        }
    }

    fn coming(pieces: Receiver<io::Result<Vec<u8>>>) -> Result<Self, CliError> {
        let (mut begun, until) = (Vec::new(), Instant::now() + BEGINNING);
        while (begun.len() as u64) < MAX_BLOB / 2 {
            match pieces.recv_timeout(until.saturating_duration_since(Instant::now())) {
                Ok(piece) => match piece.map_err(input::stdin_failed)? {
                    piece if piece.is_empty() => return Ok(Self { begun, rest: None }),
                    piece => begun.extend(piece),
                },
                Err(RecvTimeoutError::Timeout) => break,
                Err(RecvTimeoutError::Disconnected) => return Ok(Self { begun, rest: None }),
            }
        }
        Ok(Self { begun, rest: Some(LaterInput(pieces)) })
    }
}

impl LaterInput {
    /// Forwards the chunks on a background thread, until stdin ends or the job completes.
    pub fn follow(self, client: Arc<ClusterClient>, call: String) {
        std::thread::spawn(move || {
            if let Err(error) = self.send(&client, &call)
                && !has_ended(&client, &call)
            {
                out::note(format_args!(
                    "faasm: error: failed to forward stdin to the job: {error}"
                ));
            }
        });
    }

    fn send(self, client: &ClusterClient, call: &str) -> Result<(), CliError> {
        let mut at = 0;
        for piece in self.0 {
            let mut left = &piece.map_err(input::stdin_failed)?[..];
            let last = left.is_empty();
            loop {
                let taken = client.send_stdin(call, at, left, last)?;
                let new = usize::try_from(taken.at.saturating_sub(at)).unwrap_or(usize::MAX);
                left = left.get(new..).unwrap_or_default();
                at = taken.at;
                if left.is_empty() {
                    break;
                }
                std::thread::sleep(PAUSE);
            }
        }
        Ok(())
    }
}

fn has_ended(client: &ClusterClient, call: &str) -> bool {
    let record = client.await_call(call, Duration::from_secs(1), ANSWER);
    record.is_ok_and(|record| record.result.is_some() || record.error.is_some())
}

/// Whether this process is in the foreground process group of its terminal.
fn in_foreground() -> bool {
    let about = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name may contain spaces. It is followed by state, ppid, pgrp, session, tty_nr and tpgid.
    let fields = about.rsplit_once(") ").map_or("", |(_, fields)| fields);
    let fields: Vec<_> = fields.split(' ').collect();
    fields.get(2).is_some_and(|group| fields.get(5) == Some(group))
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn what_is_there_goes_with_the_job_and_the_rest_later() {
        let (says, heard) = mpsc::sync_channel(4);
        says.send(Ok(b"one ".to_vec())).unwrap();
        says.send(Ok(b"two".to_vec())).unwrap();
        let stdin = JobInput::coming(heard).unwrap();
        assert_eq!(stdin.begun, b"one two");
        says.send(Ok(b"three".to_vec())).unwrap();
        assert_eq!(stdin.rest.unwrap().0.recv().unwrap().unwrap(), b"three");
        let all = JobInput::coming(input::read_ahead(&b"all"[..], INLINE_MAX, AHEAD)).unwrap();
        assert!(all.begun == b"all" && all.rest.is_none());
    }
}
