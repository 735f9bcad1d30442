//! `faasm schedule`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use faasm_api::schedules::{LastRunView, ScheduleView, SchedulesView};
use faasm_types::id::Name;
use faasm_util::clock::now_us;
use faasm_wire::actors::ActorKey;

use crate::client::{ClusterClient, NewSchedule};
use crate::exit::CliResult;
use crate::function::request::FunctionName;
use crate::input::values::timeout;
use crate::out::table::{TextTable, micros};
use crate::{GlobalArgs, input, out};

/// Arguments of `faasm schedule`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm schedule add nightly @daily alice/report
  faasm schedule ls
  faasm schedule pause nightly")]
pub struct ScheduleArgs {
    #[command(subcommand)]
    command: ScheduleCommand,
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    /// Create a schedule that calls a function repeatedly, or replace the one with the same name.
    Add(AddArgs),
    /// List schedules with their last results.
    Ls(LsArgs),
    /// Start a schedule's call now, even if the schedule is paused, and print the call's id.
    #[command(after_help = "Example:\n  faasm schedule run nightly")]
    Run(NameArgs),
    /// Stop a schedule from starting calls until it is resumed.
    #[command(after_help = "Example:\n  faasm schedule pause nightly")]
    Pause(NameArgs),
    /// Resume a paused schedule at its next time, without the calls that it missed.
    #[command(after_help = "Example:\n  faasm schedule resume nightly")]
    Resume(NameArgs),
    /// Delete a schedule.
    #[command(
        after_help = "Examples:\n  faasm schedule rm nightly\n  faasm schedule rm alice/nightly"
    )]
    Rm(NameArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm schedule add often @hourly alice/report
  faasm schedule add workdays @daily alice/report --zone Europe/Berlin -- --short")]
struct AddArgs {
    /// Name of the schedule.
    #[arg(value_name = "NAME", value_parser = Name::new)]
    name: Name,
    /// Cron expression (minute, hour, day of month, month, weekday) such as "*/5 * * * *", or
    /// @hourly, @daily or @weekly. With six fields, the first is the second; a seventh is the year.
    #[arg(value_name = "CRON")]
    cron: String,
    /// Function to call; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Send each call as a message to the actor with this key.
    #[arg(long, value_name = "KEY", conflicts_with = "args")]
    actor: Option<ActorKey>,
    /// Time zone of the cron expression, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE", default_value = "UTC")]
    zone: String,
    /// Input of each call, as text.
    #[arg(long, value_name = "TEXT", conflicts_with = "input_file")]
    input: Option<String>,
    /// Read the input from a file, or from stdin with -.
    #[arg(long, value_name = "FILE")]
    input_file: Option<PathBuf>,
    /// Time limit for each call and its descendants [default: the function's run time limit, at
    /// least 5m].
    #[arg(long, value_name = "TIME", value_parser = timeout)]
    timeout: Option<Duration>,
    /// Arguments for the function's `main`.
    #[arg(last = true, value_name = "ARGS")]
    args: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  faasm schedule ls")]
struct LsArgs {
    /// List only this user's schedules.
    #[arg(value_name = "USER", value_parser = Name::new)]
    user: Option<Name>,
}

#[derive(Debug, Args)]
struct NameArgs {
    /// Name of the schedule; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    schedule: FunctionName,
}

pub fn run(globals: &GlobalArgs, args: ScheduleArgs) -> CliResult<()> {
    match args.command {
        ScheduleCommand::Add(args) => add(globals, &args),
        ScheduleCommand::Ls(args) => list(globals, &args),
        ScheduleCommand::Run(args) => run_now(globals, &args),
        ScheduleCommand::Pause(args) => pause(globals, &args),
        ScheduleCommand::Resume(args) => resume(globals, &args),
        ScheduleCommand::Rm(args) => remove(globals, &args),
    }
}

fn add(globals: &GlobalArgs, args: &AddArgs) -> CliResult<()> {
    let input = input::from_args(args.input.as_deref(), args.input_file.as_deref())?;
    let AddArgs { name, cron, zone, function, actor, timeout, args, .. } = args;
    let actor = actor.as_ref().map(ActorKey::as_str);
    let client = ClusterClient::find(globals)?;
    let function = &function.key(&client)?;
    let schedule = NewSchedule { name, cron, zone, function, actor, timeout: *timeout, args };
    let added = client.put_schedule(&schedule, &input)?;
    out::report(globals, &added, describe(&added))
}

/// Formats a new schedule with its next run times, in its time zone if this machine knows it.
fn describe(added: &ScheduleView) -> String {
    if added.paused {
        let ScheduleView { schedule, function, .. } = added;
        return format!(
            "Schedule {schedule} calls {function}, and stays paused until it is resumed"
        );
    }
    let zone = jiff::tz::TimeZone::get(&added.zone).unwrap_or(jiff::tz::TimeZone::UTC);
    let next = time_until_next(added);
    let mut text = format!("Schedule {} calls {}, next {next}", added.schedule, added.function);
    for at in &added.upcoming_ms {
        let at = i64::try_from(*at).ok().and_then(|at| jiff::Timestamp::from_millisecond(at).ok());
        if let Some(at) = at.map(|at| at.to_zoned_datetime(zone.clone())) {
            text += &format!("\n  {}", at.strftime("%a %Y-%m-%d %H:%M:%S %Z"));
        }
    }
    text
}

fn list(globals: &GlobalArgs, args: &LsArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let mut found = SchedulesView { schedules: Vec::new(), next: None };
    loop {
        let page = client.schedules(args.user.as_ref(), found.next.as_deref())?;
        found.schedules.extend(page.schedules);
        found.next = page.next;
        if found.next.is_none() {
            break;
        }
    }
    found.schedules.sort_by(|a, b| a.schedule.split('/').cmp(b.schedule.split('/')));
    out::report(globals, &found, table(&found.schedules))
}

fn table(schedules: &[ScheduleView]) -> TextTable {
    let headings = ["SCHEDULE", "WHEN", "ZONE", "FUNCTION", "NEXT", "LAST", "OUTCOME", "CALL"];
    let mut table = TextTable::new(&headings);
    for view in schedules {
        let ScheduleView { schedule, cron, zone, function, last_run, .. } = view;
        let [last, outcome, call] =
            last_run.as_ref().map_or_else(|| ["-"; 3].map(String::from), last_run_cells);
        let next = time_until_next(view);
        table.row_from([schedule, cron, zone, function, &next, &last, &outcome, &call]);
    }
    table
}

fn last_run_cells(run: &LastRunView) -> [String; 3] {
    let age = micros(now_us().saturating_sub(run.due_ms.saturating_mul(1000)));
    let outcome = match (&run.error, run.result) {
        (Some(error), _) => format!("failed ({})", error.code),
        (None, Some(result @ 1..)) => format!("failed (result {result})"),
        (None, _) => "succeeded".to_owned(),
    };
    [format!("{age} ago"), outcome, run.call.clone()]
}

fn run_now(globals: &GlobalArgs, args: &NameArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let submitted = client.run_schedule(&args.schedule.key(&client)?)?;
    out::report(globals, &submitted, &submitted.call)
}

fn pause(globals: &GlobalArgs, args: &NameArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let view = client.pause_schedule(&args.schedule.key(&client)?)?;
    out::report(globals, &view, format!("Paused {}", view.schedule))
}

fn resume(globals: &GlobalArgs, args: &NameArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let view = client.resume_schedule(&args.schedule.key(&client)?)?;
    out::report(
        globals,
        &view,
        format!("Resumed {}, next {}", view.schedule, time_until_next(&view)),
    )
}

fn remove(globals: &GlobalArgs, args: &NameArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let deleted = client.delete_schedule(&args.schedule.key(&client)?)?;
    out::report(globals, &deleted, format!("Deleted {}", deleted.deleted))
}

fn time_until_next(schedule: &ScheduleView) -> String {
    if schedule.paused {
        return "paused".to_owned();
    }
    format!("in {}", micros(schedule.next_ms.saturating_mul(1000).saturating_sub(now_us())))
}
