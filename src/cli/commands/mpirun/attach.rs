//! Follows a job with checkpoints across its restarts, through whichever node responds.

use std::sync::mpsc::RecvTimeoutError;
use std::time::{Duration, Instant};

use faasm_api::calls::CallView;
use faasm_api::checkpoints::CheckpointsView;
use faasm_terminal::progress::Progress;
use faasm_terminal::rewind::RewindableStdout;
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
    /// Set if stdout is a regular file.
    file: Option<RewindableStdout>,
    /// Whether stdout still has what the job printed between its checkpoint and its latest restart.
    repeats_output: bool,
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
        Self {
            client,
            call,
            history,
            position,
            file: RewindableStdout::open(offset),
            repeats_output: true,
            seen_ms,
            waiting,
            delayed_after: None,
            has_lazy_inputs: false,
        }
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

    fn fetch_record(&self) -> CliResult<CallView> {
        self.client.await_call(self.call, Duration::ZERO, REQUEST_TIMEOUT)
    }

    /// Fetches the record, and reports its new events.
    fn poll(&mut self) -> CliResult<CallView> {
        let record = self.fetch_record()?;
        self.report(&record);
        Ok(record)
    }

    fn report(&mut self, record: &CallView) {
        let Some(history) = &record.checkpoints else { return };
        // The notice of a restart follows the truncation of the file, which may also be stderr.
        if self.file.is_none() || history.attempt <= Some(self.position.attempt) {
            let notices =
                checkpoints::notices(self.call, history, self.seen_ms, self.repeats_output);
            notices.into_iter().for_each(out::note);
            self.seen_ms = self.seen_ms.max(history.events.last().map(|event| event.at_ms));
        }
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

    /// Moves to the log of a new attempt. The notice comes before the lines that are printed again.
    fn on_restart(&mut self, start: JobLogPosition) -> CliResult<()> {
        let record = self.fetch_record()?;
        if let (Some(file), Some(history)) = (&mut self.file, &record.checkpoints) {
            let rewound = file.rewind(start.offset, prints_again_from(history, start.offset));
            let failed = |error| CliError::local(format!("failed to truncate stdout: {error}"));
            self.repeats_output = !rewound.map_err(failed)?;
        }
        self.position = start;
        self.report(&record);
        Ok(())
    }

    /// Returns `false` if the reader of stdout is gone.
    fn write(&mut self, chunk: &[u8]) -> CliResult<bool> {
        match &mut self.file {
            Some(file) => Ok(file.write(chunk).map(|()| true)?),
            None => out::try_write(chunk),
        }
    }

    /// Prints one response with a part of the log.
    fn print_log(&mut self) -> CliResult<PrintOutcome> {
        let (start, body) = self.client.follow_job(self.call, self.position, REQUEST_TIMEOUT)?;
        if start.attempt != self.position.attempt {
            self.on_restart(start)?;
        }
        self.position = start;
        let (chunks, mut polled) = (follow::read_ahead(body), Instant::now());
        loop {
            match chunks.recv_timeout(POLL_INTERVAL) {
                Ok(Ok(chunk)) if chunk.is_empty() => return Ok(PrintOutcome::Complete),
                Ok(Ok(chunk)) => {
                    self.waiting = None;
                    let is_needed = self.has_lazy_inputs && self.history.borrow().last.is_none();
                    if !self.write(&chunk)? && !is_needed {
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

/// Whether a job whose log has rolled back to `offset` prints everything after that again. It does not
/// if its checkpoint was taken when the log was full.
fn prints_again_from(history: &CheckpointsView, offset: u64) -> bool {
    let restarts = history.events.iter().filter(|event| event.kind == "restarted");
    let mut checkpoints = restarts.filter_map(|event| event.checkpoint);
    checkpoints.all(|it| it.log_complete || it.log_offset != offset)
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
