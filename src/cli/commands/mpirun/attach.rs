//! Follows a job with checkpoints across its restarts, through whichever node responds.

use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use faasm_api::calls::CallView;
use faasm_api::checkpoints::CheckpointsView;
use faasm_terminal::progress::Progress;
use tokio::sync::watch;

use crate::client::follow::{self, PrintOutcome};
use crate::client::{ClusterClient, JobLogPosition};
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::out::{self, checkpoints};

/// How often the record is checked for events while the log is streamed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Every request ends after this time, because a frozen node looks like a silent job.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// An outage is reported when it has lasted longer than a failover.
const OUTAGE_NOTICE_DELAY: Duration = Duration::from_secs(10);
/// How long all nodes may be down while the job is incomplete.
const MAX_OUTAGE: Duration = Duration::from_secs(3600);
/// How long the results of a completed job may be unavailable.
pub const MAX_RESULT_OUTAGE: Duration = Duration::from_secs(60);

/// The latest history that the client has seen.
pub type JobHistory = watch::Receiver<CheckpointsView>;

/// Prints a job's log on stdout, and its restarts and failed checkpoints on stderr.
pub struct JobAttachment<'a> {
    client: &'a ClusterClient,
    call: &'a str,
    history: watch::Sender<CheckpointsView>,
    position: JobLogPosition,
    /// The time of the latest event that was reported.
    seen_ms: Option<u64>,
    /// Shown until there is output.
    waiting: Option<Progress>,
    /// The latest attempt after which a delayed restart was reported.
    delayed_after: Option<u32>,
    has_lazy_inputs: bool,
}

impl<'a> JobAttachment<'a> {
    /// Starts at the last checkpoint of `history`, which it keeps current, and reports later events.
    pub fn new(
        client: &'a ClusterClient,
        call: &'a str,
        history: watch::Sender<CheckpointsView>,
    ) -> Self {
        let known = history.borrow().clone();
        let offset = known.last.map_or(0, |last| last.log_offset);
        let position = JobLogPosition { attempt: known.attempt.unwrap_or(0), offset };
        let waiting = Some(follow::show_progress(client, call));
        let seen_ms = known.events.last().map(|event| event.at_ms);
        let (delayed_after, has_lazy_inputs) = (None, false);
        Self { client, call, history, position, seen_ms, waiting, delayed_after, has_lazy_inputs }
    }

    /// Such a job needs this process until its first checkpoint. If stdout is closed earlier, the
    /// output is discarded until then.
    pub fn with_lazy_inputs(self, has_lazy_inputs: bool) -> Self {
        Self { has_lazy_inputs, ..self }
    }

    /// Prints until the job has completed or stdout is closed.
    pub fn follow(mut self) -> CliResult<PrintOutcome> {
        loop {
            let outcome = match retry_during_outage(MAX_OUTAGE, || self.print_if_incomplete())? {
                None => retry_during_outage(MAX_RESULT_OUTAGE, || self.print_rest())?,
                // Only an attempt has ended.
                Some(PrintOutcome::Complete) => PrintOutcome::Interrupted,
                Some(outcome) => outcome,
            };
            if outcome != PrintOutcome::Interrupted {
                return Ok(outcome);
            }
            let is_suspended = self.history.borrow().suspended;
            std::thread::sleep(if is_suspended { POLL_INTERVAL } else { RETRY_DELAY });
        }
    }

    fn print_if_incomplete(&mut self) -> CliResult<Option<PrintOutcome>> {
        (self.poll()?.phase != "done").then(|| self.print_log()).transpose()
    }

    /// Prints the log of a completed job, which cannot be silent.
    fn print_rest(&mut self) -> CliResult<PrintOutcome> {
        let before = self.position;
        match self.print_log()? {
            PrintOutcome::Interrupted if self.position == before => Err(CliError::new(
                ExitCodes::Unreachable,
                "the rest of the job's log is unavailable",
            )),
            outcome => Ok(outcome),
        }
    }

    /// Fetches the record, and reports its new events.
    fn poll(&mut self) -> CliResult<CallView> {
        let record = self.client.await_call(self.call, Duration::ZERO, REQUEST_TIMEOUT)?;
        if let Some(history) = &record.checkpoints {
            checkpoints::notices(self.call, history, self.seen_ms).into_iter().for_each(out::note);
            self.seen_ms = self.seen_ms.max(history.events.last().map(|event| event.at_ms));
            self.history.send_replace(history.clone());
            if let Some(job) = &record.job
                && record.phase == "queued"
                && job.note.starts_with("waiting ")
                && self.delayed_after < history.attempt
            {
                self.delayed_after = history.attempt;
                out::note(format_args!("faasm: the job cannot restart yet: {}", job.note));
            }
        }
        Ok(record)
    }

    /// Prints one response with a part of the log.
    fn print_log(&mut self) -> CliResult<PrintOutcome> {
        let (start, body) = self.client.follow_job(self.call, self.position, REQUEST_TIMEOUT)?;
        if start.attempt != self.position.attempt {
            // The notice of a restart comes before the lines that are repeated.
            self.poll()?;
        }
        self.position = start;
        let (chunks, mut polled) = (follow::read_ahead(body), Instant::now());
        loop {
            match chunks.recv_timeout(POLL_INTERVAL) {
                Ok(Ok(chunk)) if chunk.is_empty() => return Ok(PrintOutcome::Complete),
                Ok(Ok(chunk)) => {
                    self.waiting = None;
                    let is_needed = self.has_lazy_inputs && self.history.borrow().last.is_none();
                    if !out::try_write(&chunk)? && !is_needed {
                        return Ok(PrintOutcome::StdoutClosed);
                    }
                    self.position.offset += chunk.len() as u64;
                }
                Err(RecvTimeoutError::Timeout) => {}
                Ok(Err(_)) | Err(RecvTimeoutError::Disconnected) => {
                    return Ok(PrintOutcome::Interrupted);
                }
            }
            if polled.elapsed() >= POLL_INTERVAL {
                self.poll()?;
                polled = Instant::now();
            }
        }
    }
}

/// Repeats a request for up to `limit`, while the cluster is unreachable or unavailable.
pub fn retry_during_outage<T>(
    limit: Duration,
    mut request: impl FnMut() -> CliResult<T>,
) -> CliResult<T> {
    let (mut first_failure, mut is_reported) = (None, false);
    loop {
        let error = match request() {
            Err(error) if error.is_transient() => error,
            result => return result,
        };
        let outage = first_failure.get_or_insert_with(Instant::now).elapsed();
        if outage >= limit {
            return Err(error);
        }
        if outage >= OUTAGE_NOTICE_DELAY && !std::mem::replace(&mut is_reported, true) {
            out::note(format_args!("faasm: warning: waiting for the cluster: {error}"));
        }
        std::thread::sleep(RETRY_DELAY);
    }
}
