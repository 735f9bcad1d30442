//! `faasm suspend` and `faasm resume`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use faasm_terminal::progress::Progress;
use faasm_types::id::CallId;
use tokio::sync::watch;

use super::attach::{JobAttachment, MAX_RESULT_OUTAGE, retry_during_outage};
use super::stdin::StdinRemainder;
use super::stdin_replay::StdinReplay;
use super::{job_output, signals};
use crate::client::ClusterClient;
use crate::client::follow::{self, PrintOutcome};
use crate::exit::CliResult;
use crate::input::values::job_timeout;
use crate::out::checkpoints;
use crate::out::table::size;
use crate::{GlobalArgs, out};

/// Arguments of `faasm suspend`.
#[derive(Debug, Args)]
#[command(after_help = "\
If the job cannot be saved, it keeps running, and the error names the rank and the cause.

Example:
  faasm suspend 0123456789abcdef0123456789abcdef")]
pub struct SuspendArgs {
    /// Id of a job that was started with --checkpoint or --checkpoint-every.
    call: CallId,
}

/// Arguments of `faasm resume`.
#[derive(Debug, Args)]
#[command(after_help = "\
This prints the job's output from its last checkpoint on, and exits with the job's exit code. It
also attaches to a job that is running or has completed. Interrupting it does not affect the job,
but SIGUSR1 and SIGUSR2 are forwarded to the ranks.

A job that has failed, timed out or received SIGTERM keeps its last checkpoint as long as its record.
With --from-checkpoint, a new job continues from there, and has an id of its own.

Examples:
  faasm resume 0123456789abcdef0123456789abcdef --save results
  faasm resume 0123456789abcdef0123456789abcdef --detach
  faasm resume 0123456789abcdef0123456789abcdef --from-checkpoint --timeout 12h --save results")]
pub struct ResumeArgs {
    /// Id of the job.
    call: CallId,
    /// Continue a job that has failed, as a new job.
    #[arg(long)]
    from_checkpoint: bool,
    /// Time limit for the new job [default: that of the failed job].
    #[arg(long, value_name = "TIME", value_parser = job_timeout, requires = "from_checkpoint")]
    timeout: Option<Duration>,
    /// Return at once instead of following the job.
    #[arg(short, long, conflicts_with_all = ["save", "stdin"])]
    detach: bool,
    /// Download the files that the ranks wrote to this directory.
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    /// Append stdin to the input of rank 0, in place of an mpirun that has exited.
    #[arg(long)]
    stdin: bool,
}

pub fn suspend(globals: &GlobalArgs, args: &SuspendArgs) -> CliResult<()> {
    let (client, call) = (ClusterClient::find(globals)?, args.call);
    let waiting = Progress::step("taking a checkpoint");
    let record = client.suspend_job(call)?;
    drop(waiting);
    let at = match record.checkpoints.as_ref().and_then(|history| history.last) {
        Some(last) => format!("at checkpoint {} ({})", last.number, size(last.bytes)),
        None => "without a checkpoint; it will start from the beginning".to_owned(),
    };
    out::report(globals, &record, format!("Suspended {call} {at}"))
}

/// Returns the job's exit code.
pub fn resume(globals: &GlobalArgs, args: &ResumeArgs) -> CliResult<u8> {
    let client = ClusterClient::find(globals)?;
    let mut record = client.call(&args.call.to_string())?;
    // A new job may have taken checkpoints by the time that this process follows it.
    let known = record.checkpoints.clone().unwrap_or_default();
    if args.from_checkpoint {
        record = client.call(&client.continue_job(args.call, args.timeout)?.call)?;
    }
    let call = record.call.clone();
    let is_continued = call != args.call.to_string();
    if is_continued && !args.detach {
        out::note(format_args!("faasm: continuing as job {call}"));
    }
    // The job may have completed since its client detached.
    let is_done = record.phase == "done" && record.checkpoints.is_some();
    if !is_done || (args.detach && !is_continued) {
        record = client.resume_job(&call)?;
    }
    if args.detach {
        let done = match (is_continued, known.suspended) {
            (true, _) => "Continuing as",
            (false, true) => "Resumed",
            (false, false) => "Already running:",
        };
        return out::report(globals, &record, format!("{done} {call}")).map(|()| 0);
    }
    let saved_stdin = known.last.map_or(0, |last| last.stdin_initial + last.stdin_offset);
    if known.last.is_some_and(|last| !last.stdin_closed) && !args.stdin && !is_done {
        out::note(format_args!(
            "faasm: the job's stdin is still open, and its last checkpoint has the first \
             {saved_stdin} bytes; if its mpirun has exited, use --stdin to send the rest"
        ));
    }
    let client = Arc::new(client.with_all_nodes());
    signals::forward_user_signals(&client, &call)?;
    let (updates, history) = watch::channel(known);
    if args.stdin {
        out::note(format_args!(
            "faasm: warning: if the job has restarted, it has lost the stdin that its mpirun \
             sent after the first {saved_stdin} bytes"
        ));
        let (client, call) = (client.clone(), call.clone());
        StdinReplay { client, call, history }.spawn(StdinRemainder::open());
    }
    if JobAttachment::new(&client, &call, updates).follow()? == PrintOutcome::StdoutClosed {
        return Ok(0);
    }
    let record = retry_during_outage(MAX_RESULT_OUTAGE, || client.call(&call))?;
    if globals.json {
        out::json(&record)?;
    }
    match &args.save {
        Some(directory) => job_output::save(&client, &call, directory)?,
        None => job_output::print_download_hint(&record),
    }
    checkpoints::kept_notice(&record).into_iter().for_each(out::note);
    record.result.ok_or_else(|| follow::no_result_error("job", call, record.error))
}
