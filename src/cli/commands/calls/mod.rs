//! `faasm status`, `output`, `logs`, `cancel`, `retry`, `ps`.

mod function_logs;
mod jobs;

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use faasm_api::call_details::ChildrenView;
use faasm_api::calls::{CallView, CallsView, HttpView, LIVE_CURSOR, SummaryView};
use faasm_calls::MAX_JOB_DEADLINE;
use faasm_config::units::parse_duration;
use faasm_types::errno::Errno;
use faasm_types::id::{CallId, IdError};
use faasm_util::clock::now_us;

use self::function_logs::FunctionLogs;
use crate::client::follow::{self, MAX_POLL_WAIT, PrintOutcome};
use crate::client::{CallQuery, ClusterClient, TIMEOUT_MARGIN};
use crate::commands::mpirun::job_output;
use crate::exit::{CliError, CliResult, ExitCodes, file_error};
use crate::function::request::{FunctionName, has_code};
use crate::local::replace::write_through_links;
use crate::out::table::{TextTable, append_section, micros, or_dash, size};
use crate::{GlobalArgs, out};

/// The number of live calls that are searched for wait reasons: the largest page of a listing.
const MAX_EXPLAINED_CALLS: usize = 10_000;

/// Identifies a call by its id, or as the most recent call of a function.
#[derive(Debug, Clone)]
pub(super) enum CallSelector {
    Id(CallId),
    Newest(FunctionName),
}

impl std::str::FromStr for CallSelector {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A truncated id should be reported as such, but `add` and `face` are names.
        let digits = text.trim().chars().take_while(char::is_ascii_hexdigit).count();
        match text.contains('/') || (digits < 8 && text.parse::<CallId>().is_err()) {
            true => text.parse().map(Self::Newest),
            false => text.parse().map(Self::Id).map_err(|error: IdError| error.to_string()),
        }
    }
}

impl CallSelector {
    pub(super) fn id(&self, client: &ClusterClient) -> CliResult<String> {
        let name = match self {
            Self::Id(call) => return Ok(call.to_string()),
            Self::Newest(name) => name,
        };
        let function = &name.key(client)?;
        let query = CallQuery { phases: &["all"], limit: Some(1), ..CallQuery::default() };
        let found = client.calls(CallQuery { function: Some(function), ..query })?;
        let newest = found.calls.into_iter().next().map(|call| call.call);
        newest.ok_or_else(|| match name.has_user() {
            true => CliError::local(format!("no call of {function} is on record")),
            false => CliError::usage(format!(
                "`{}` is not a call id, and no call of {function} is on record",
                name.name
            )),
        })
    }
}

/// Arguments of `faasm status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm status 0123456789abcdef0123456789abcdef
  faasm status 0123456789abcdef0123456789abcdef --wait 10s --json")]
pub struct StatusArgs {
    /// Call id from `invoke --async` or `ps`, or [USER/]NAME for the function's most recent call.
    #[arg(value_name = "CALL")]
    call: CallSelector,
    /// Wait up to this long for the call to complete.
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    wait: Option<Duration>,
}

/// Arguments of `faasm output`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm output 0123456789abcdef0123456789abcdef -o result.bin
  faasm output 0123456789abcdef0123456789abcdef --save results")]
pub struct OutputArgs {
    /// Call id, or [USER/]NAME for the function's most recent call.
    #[arg(value_name = "CALL")]
    call: CallSelector,
    /// Write the output to a file instead of stdout.
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Save the files that an MPI job wrote to this directory, overwriting existing files.
    #[arg(long, value_name = "DIR", conflicts_with = "output")]
    save: Option<PathBuf>,
}

/// Arguments of `faasm logs`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm logs 0123456789abcdef0123456789abcdef
  faasm logs 0123456789abcdef0123456789abcdef --follow
  faasm logs alice/shop --all --follow
  faasm logs alice/shop --failed")]
#[command(group = clap::ArgGroup::new("several").multiple(true))]
pub struct LogsArgs {
    /// Stream the log until the call completes. With --all or --failed, also wait for new calls.
    #[arg(short, long)]
    follow: bool,
    /// Print the logs of all root calls of the function, oldest first, each with its outcome.
    #[arg(short, long, group = "several")]
    all: bool,
    /// Like --all, but only for calls with an error, a non-zero result or a 5xx response.
    #[arg(long, group = "several")]
    failed: bool,
    /// Number of earlier calls to start with [default: 1000, or 10 with --follow].
    #[arg(long, value_name = "N", requires = "several",
          value_parser = clap::value_parser!(u32).range(0..=10_000))]
    last: Option<u32>,
    /// Call id, or [USER/]NAME for the function's most recent call.
    #[arg(value_name = "CALL")]
    call: CallSelector,
}

/// Arguments of `faasm retry`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  faasm retry 0123456789abcdef0123456789abcdef")]
pub struct RetryArgs {
    /// Id of a failed durable call (one started with --async, an idempotency key or a schedule).
    call: CallId,
}

/// Arguments of `faasm cancel`.
#[derive(Debug, Args)]
#[command(after_help = "\
This discards the checkpoints of a job, also the one that a failed job has kept.

Example:
  faasm cancel 0123456789abcdef0123456789abcdef")]
pub struct CancelArgs {
    /// Id of the call to cancel.
    call: CallId,
}

/// Arguments of `faasm ps`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm ps --limit 20
  faasm ps --failed --function alice/count")]
pub struct PsArgs {
    /// Include completed calls, newest first.
    #[arg(short, long)]
    all: bool,
    /// List only calls that completed with an error, a non-zero result or a 5xx response.
    #[arg(long)]
    failed: bool,
    /// List only calls of this function.
    #[arg(long, value_name = "USER/NAME")]
    function: Option<FunctionName>,
    /// Continue from the cursor that an earlier listing printed.
    #[arg(long, value_name = "CURSOR")]
    after: Option<String>,
    /// Maximum number of calls to list.
    #[arg(long, value_name = "N", default_value_t = 1000,
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    limit: u32,
}

pub fn status(globals: &GlobalArgs, args: &StatusArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let call = args.call.id(&client)?;
    let deadline = Instant::now() + args.wait.unwrap_or_default();
    let waiting = follow::show_progress(&client, &call);
    let record = loop {
        let remaining = deadline.saturating_duration_since(Instant::now());
        let step = remaining.min(MAX_POLL_WAIT);
        let record = client.await_call(&call, step, step + TIMEOUT_MARGIN)?;
        if record.phase == "done" || remaining == step {
            break record;
        }
    };
    drop(waiting);
    out::report(globals, &record, describe(&record))
}

pub fn output(globals: &GlobalArgs, args: &OutputArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let call = args.call.id(&client)?;
    if let Some(directory) = &args.save {
        return job_output::save(&client, &call, directory);
    }
    let output = client.call_output(&call, false)?;
    match &args.output {
        None => out::bytes(&output),
        Some(file) => write_through_links(file, &output).map_err(file_error(file)),
    }
}

pub fn logs(globals: &GlobalArgs, args: &LogsArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    if args.all || args.failed {
        let CallSelector::Newest(name) = &args.call else {
            return Err(CliError::usage("--all and --failed take a function, not a call id"));
        };
        let function = name.key(&client)?;
        let logs = FunctionLogs { client, function, only_failed: args.failed, json: globals.json };
        return match args.follow {
            true => logs.follow(args.last.unwrap_or(10) as usize),
            false => logs.print_last(args.last.unwrap_or(1000) as usize),
        };
    }
    let call = args.call.id(&client)?;
    if args.follow {
        let log = client.follow_log(&call, MAX_JOB_DEADLINE + TIMEOUT_MARGIN)?;
        let mut waiting = Some(follow::show_progress(&client, &call));
        let end = follow::print(log, |chunk| {
            drop(waiting.take());
            out::try_write(chunk)
        })?;
        if end == PrintOutcome::Interrupted {
            // A node also interrupts the stream of a token that is revoked.
            if let Err(error) = client.call(&call)
                && has_code(&error, "FAASM_EPERM")
            {
                return Err(error);
            }
            let message = format!(
                "the log stream was interrupted before the call completed; see `faasm \
                     status {call}`"
            );
            return Err(CliError::new(ExitCodes::Unreachable, message));
        }
        return Ok(());
    }
    out::bytes(&client.call_log(&call)?)
}

pub fn cancel(globals: &GlobalArgs, args: &CancelArgs) -> CliResult<()> {
    let cancelled = ClusterClient::find(globals)?.cancel_call(&args.call.to_string())?;
    let Some(ended) = &cancelled.ended else {
        return out::report(globals, &cancelled, format!("Cancelled {}", args.call));
    };
    let outcome = match &ended.error {
        Some(error) => error.code.clone(),
        None => format!("result {}", or_dash(ended.result)),
    };
    let mut text = format!("Call {} has already completed with {outcome}", args.call);
    if ended.checkpoints.as_ref().is_some_and(|history| history.kept) {
        text += "; its checkpoint was discarded";
    }
    if let Some(next) = ended.checkpoints.as_ref().and_then(|it| it.continued_by.as_ref()) {
        text += &format!("; job {next} continues it, and `faasm cancel {next}` cancels that");
    }
    out::report(globals, &cancelled, text)
}

pub fn retry(globals: &GlobalArgs, args: &RetryArgs) -> CliResult<()> {
    let submitted = ClusterClient::find(globals)?.retry_call(args.call)?;
    out::report(globals, &submitted, &submitted.call)
}

pub fn ps(globals: &GlobalArgs, args: &PsArgs) -> CliResult<()> {
    let continues_recorded = args.after.as_ref().is_some_and(|at| !at.starts_with(LIVE_CURSOR));
    let recorded = args.all || args.failed || args.function.is_some() || continues_recorded;
    let phase = if args.failed { "failed" } else { "all" };
    let phases: &[&str] = if recorded { std::slice::from_ref(&phase) } else { &[] };
    let client = ClusterClient::find(globals)?;
    let function = args.function.as_ref().map(|name| name.key(&client)).transpose()?;
    let query = CallQuery { phases, function: function.as_ref(), ..CallQuery::default() };
    let mut calls = fetch_pages(&client, query, args.after.clone(), args.limit as usize)?;
    if recorded {
        add_wait_reasons(&client, &mut calls)?;
    }
    if globals.json {
        return out::json(&calls);
    }
    let text = match recorded {
        true => history_table(&calls, now_us()).to_string(),
        false => live_table(&calls, now_us()).to_string(),
    };
    let running_jobs = if recorded { String::new() } else { jobs::format_running(&calls) };
    out::line(append_section(text, running_jobs))?;
    if let Some(next) = &calls.next {
        out::note(format_args!("More calls are available; continue with --after {next}"));
    }
    Ok(())
}

/// A listing of root calls has no wait reasons, and shows a call as running once it has a
/// coordinator. This takes both from the listing of live calls.
fn add_wait_reasons(client: &ClusterClient, roots: &mut CallsView) -> CliResult<()> {
    let running = roots.calls.iter_mut().filter(|call| call.phase == "running");
    let mut running: HashMap<_, _> = running.map(|call| (call.call.clone(), call)).collect();
    if running.is_empty() {
        return Ok(());
    }
    let live = fetch_pages(client, CallQuery::default(), None, MAX_EXPLAINED_CALLS)?.calls;
    for call in live.into_iter().filter(|call| call.wait_reason().is_some()) {
        if let Some(root) = running.get_mut(&call.call) {
            (root.phase, root.note) = (call.phase, call.note);
        }
    }
    Ok(())
}

/// Fetches pages until the listing ends or contains `max` calls.
fn fetch_pages(
    client: &ClusterClient,
    query: CallQuery<'_>,
    after: Option<String>,
    max: usize,
) -> CliResult<CallsView> {
    let mut all = CallsView { calls: Vec::new(), next: after };
    let mut seen = HashSet::new();
    loop {
        let (limit, after) = (Some(max - all.calls.len()), all.next.as_deref());
        let page = client.calls(CallQuery { limit, after, ..query })?;
        // A call that starts between two requests can appear on both pages.
        all.calls.extend(page.calls.into_iter().filter(|call| seen.insert(call.call.clone())));
        all.next = page.next;
        if all.next.is_none() || all.calls.len() >= max {
            return Ok(all);
        }
    }
}

pub fn request_line(http: &HttpView) -> String {
    format!("{} {}", http.method, http.path)
}

fn live_table(view: &CallsView, now_us: u64) -> TextTable {
    let mut headings = vec!["CALL", "FUNCTION", "NODE", "PHASE", "FOR", "DEPTH", "ROOT"];
    if view.calls.iter().any(|call| call.wait_reason().is_some()) {
        headings.push("REASON");
    }
    let mut table = TextTable::new(&headings);
    // Ranks are listed with their job.
    for call in view.calls.iter().filter(|call| call.rank.is_none()) {
        let (id, age) = (&call.call, micros(now_us.saturating_sub(call.since_us)));
        let SummaryView { function, node, phase, depth, root, .. } = call;
        let reason = call.wait_reason().unwrap_or_default();
        table.row(&[id, function, node, phase, &age, depth, root, &reason]);
    }
    table
}

fn history_table(view: &CallsView, now_us: u64) -> TextTable {
    let mut headings = vec!["CALL", "FUNCTION", "NODE", "PHASE", "RESULT", "AGE", "TOOK"];
    let has_reasons = view.calls.iter().any(|call| call.wait_reason().is_some());
    headings.extend(has_reasons.then_some("REASON"));
    if view.calls.iter().any(|call| call.http.is_some()) {
        headings.extend(["STATUS", "REQUEST"]);
    }
    let mut table = TextTable::new(&headings);
    for call in &view.calls {
        let error = Errno::ALL.iter().find(|errno| Some(errno.code()) == call.result);
        let result = error.map_or_else(|| or_dash(call.result), |errno| errno.to_string());
        let age = micros(now_us.saturating_sub(call.since_us));
        let took =
            or_dash(call.ended_ms.map(|ms| micros((ms * 1000).saturating_sub(call.since_us))));
        let http = call.http.iter().flat_map(|http| [or_dash(http.status), request_line(http)]);
        let phase = if call.is_suspended() { "suspended" } else { &call.phase }.to_owned();
        let cells = [&call.call, &call.function, &call.node, &phase, &result, &age, &took];
        let reason = has_reasons.then(|| or_dash(call.wait_reason()));
        table.row_from(cells.into_iter().cloned().chain(reason).chain(http));
    }
    table
}

fn describe(call: &CallView) -> String {
    let mut table = TextTable::without_headings();
    let mut add = |name: &str, value: String| table.row(&[&name, &value]);
    add("call", call.call.clone());
    add("function", call.function.clone());
    if let Some(number) = call.version_number {
        add("version", number.to_string());
    }
    let is_suspended = call.checkpoints.as_ref().is_some_and(|history| history.suspended);
    add("phase", if is_suspended { "suspended".to_owned() } else { call.phase.clone() });
    // That of a job is among the job's rows.
    if let (Some(reason), None) = (&call.wait_reason, &call.job) {
        add("reason", reason.clone());
    }
    add("node", or_dash(call.node.as_ref()));
    if let Some(parent) = &call.parent {
        add("parent", parent.clone());
    }
    if let Some(http) = &call.http {
        add("request", request_line(http));
        add("status", or_dash(http.status));
    }
    add("result", or_dash(call.result));
    if let Some(error) = &call.error {
        add("error", format!("{}: {}", error.code, error.detail));
    }
    if let Some(children) = &call.children {
        add("children", child_counts(children));
    }
    add("output", size(call.output_bytes));
    let saved = call.checkpoints.as_ref().and_then(|history| history.last).filter(|_| is_suspended);
    add("log", size(saved.map_or(call.log_bytes, |last| last.log_offset)));
    let times = &call.times;
    if times.started_us > 0 {
        add("waited", micros(times.started_us.saturating_sub(times.accepted_us)));
    }
    if times.started_us > 0 && times.ended_us > 0 {
        add("ran", micros(times.ended_us.saturating_sub(times.started_us)));
    }
    add("attempt", call.attempt.to_string());
    if !is_suspended {
        add("trace", call.trace.clone());
    }
    let traffic =
        call.job.as_ref().map(|job| jobs::add_job_rows(&mut table, job)).unwrap_or_default();
    let history = call.checkpoints.as_ref();
    let events = history.map(|it| out::checkpoints::add_rows(&mut table, it, now_us() / 1000));
    let failures = call.children.as_ref().map(failed_children).unwrap_or_default();
    let text = append_section(table.to_string(), failures);
    let text = append_section(text, events.unwrap_or_default());
    if call.work.is_empty() {
        return append_section(text, traffic);
    }
    let mut work = TextTable::new(&["NODE", "FUNCTION", "CALLS", "BUSY"]);
    for row in &call.work {
        work.row(&[&row.node, &row.function, &row.calls, &micros(row.busy_us)]);
    }
    append_section(format!("{text}\n\n{work}"), traffic)
}

fn child_counts(children: &ChildrenView) -> String {
    let counts = format!("{} succeeded, {} failed", children.succeeded, children.failed);
    match children.unfinished {
        0 => counts,
        unfinished => format!("{counts}, {unfinished} unfinished"),
    }
}

/// A table of the failed children that the record lists; empty if there are none.
fn failed_children(children: &ChildrenView) -> String {
    if children.failures.is_empty() {
        return String::new();
    }
    let mut table = TextTable::new(&["FAILED CHILD", "FUNCTION", "NODE", "ERROR"]);
    for child in &children.failures {
        let error = match &child.error {
            // The first line of a trap is its cause. The child's own record has the backtrace.
            Some(error) => format!("{}: {}", error.code, error.detail.lines().next().unwrap_or("")),
            None => format!("returned {}", or_dash(child.result)),
        };
        table.row(&[&child.call, &child.function, &child.node, &error]);
    }
    match (children.failed as usize).saturating_sub(children.failures.len()) {
        0 => table.to_string(),
        omitted => format!("{table}\nand {omitted} more"),
    }
}

#[cfg(test)]
mod tests {
    use faasm_api::calls::{ErrorView, TimesView, WorkView};

    use super::*;

    fn record() -> CallView {
        CallView {
            call: "ab".into(),
            function: "alice/count".into(),
            version_number: Some(4),
            phase: "done".into(),
            wait_reason: None,
            node: Some("n2".into()),
            home: "n1".into(),
            parent: None,
            result: Some(3),
            error: None,
            output_bytes: 2048,
            log_bytes: 0,
            times: TimesView { accepted_us: 10, started_us: 60, ended_us: 1_560 },
            requested_us: 5,
            work: vec![WorkView {
                node: "n2".into(),
                function: "count".into(),
                calls: 9,
                busy_us: 2_000,
            }],
            attempt: 0,
            trace: "0f".into(),
            job: None,
            checkpoints: None,
            http: None,
            children: None,
        }
    }

    #[test]
    fn a_record_is_formatted_as_a_table() {
        let expected = "\
call      ab
function  alice/count
version   4
phase     done
node      n2
result    3
output    2.0KiB
log       0B
waited    50µs
ran       1.5ms
attempt   0
trace     0f

NODE  FUNCTION  CALLS  BUSY
n2    count     9      2.0ms";
        assert_eq!(describe(&record()), expected);
    }

    #[test]
    fn a_failure_shows_its_error() {
        let mut failed = record();
        failed.result = None;
        let detail = "trapped\nthere".to_owned();
        failed.error = Some(ErrorView::new("FAASM_EFAILED", detail));
        let text = describe(&failed);
        assert!(text.contains("result    -"), "{text}");
        assert!(text.contains("error     FAASM_EFAILED: trapped there"), "{text}");
    }

    #[test]
    fn running_calls_are_listed_with_their_age() {
        let call = SummaryView {
            call: "ab".into(),
            root: "cd".into(),
            function: "a/b".into(),
            node: "n1".into(),
            depth: 2,
            phase: "running".into(),
            since_us: 1_000_000,
            note: String::new(),
            rank: None,
            result: None,
            error: None,
            ended_ms: None,
            due_ms: None,
            http: None,
        };
        let table = live_table(&CallsView { calls: vec![call], next: None }, 4_000_000).to_string();
        assert!(table.ends_with("ab    a/b       n1    running  3.0s  2      cd"), "{table}");
    }
}
