//! `faasm schedule`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::client::{ClusterClient, NewSchedule};
use super::exit::{CliError, CliResult};
use super::invoke::timeout;
use super::table::{TextTable, micros};
use super::{GlobalArgs, input, out};
use crate::api::calls::{ScheduleView, SchedulesView};
use crate::clock::now_us;
use crate::id::{FunctionKey, Name};

/// Arguments of `faasm schedule`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm schedule add nightly @daily alice/report
  faasm schedule ls")]
pub struct ScheduleArgs {
    #[command(subcommand)]
    command: ScheduleCommand,
}

#[derive(Debug, Subcommand)]
enum ScheduleCommand {
    /// Create a schedule that calls a function repeatedly, or replace the one with the same name.
    Add(AddArgs),
    /// List schedules.
    Ls(LsArgs),
    /// Delete a schedule.
    Rm(RmArgs),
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
    /// Function to call.
    #[arg(value_name = "USER/NAME")]
    function: FunctionKey,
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
#[command(after_help = "\
Example:
  faasm schedule rm alice/nightly")]
struct RmArgs {
    /// Schedule to delete.
    #[arg(value_name = "USER/NAME")]
    schedule: FunctionKey,
}

pub fn run(globals: &GlobalArgs, args: ScheduleArgs) -> CliResult<()> {
    match args.command {
        ScheduleCommand::Add(args) => add(globals, &args),
        ScheduleCommand::Ls(args) => list(globals, &args),
        ScheduleCommand::Rm(args) => remove(globals, &args),
    }
}

fn add(globals: &GlobalArgs, args: &AddArgs) -> CliResult<()> {
    let input = input::from_args(args.input.as_deref(), args.input_file.as_deref())?;
    let AddArgs { name, cron, zone, function, timeout, args, .. } = args;
    let schedule = NewSchedule { name, cron, zone, function, timeout: *timeout, args };
    let added = ClusterClient::find(globals)?.put_schedule(&schedule, &input)?;
    out::report(globals, &added, describe(&added))
}

/// Formats a new schedule with its next run times, in its time zone if this machine knows it.
fn describe(added: &ScheduleView) -> String {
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
    let mut table = TextTable::new(&["SCHEDULE", "WHEN", "ZONE", "FUNCTION", "NEXT"]);
    for view in &found.schedules {
        let next = time_until_next(view);
        table.row(&[&view.schedule, &view.cron, &view.zone, &view.function, &next]);
    }
    out::report(globals, &found, table)
}

fn remove(globals: &GlobalArgs, args: &RmArgs) -> CliResult<()> {
    let deleted = ClusterClient::find(globals)?.delete_schedule(&args.schedule)?;
    out::report(globals, &deleted, format!("Deleted {}", deleted.deleted))
}

fn time_until_next(schedule: &ScheduleView) -> String {
    format!("in {}", micros((schedule.next_ms * 1000).saturating_sub(now_us())))
}

/// Converts the value of `--at` to an RFC 3339 timestamp.
pub fn parse_start_time(text: &str) -> CliResult<String> {
    let upper = text.trim().to_ascii_uppercase();
    // Accept time zones as `date` and git print them.
    let text = upper.replace(" UTC", "Z").replace(" +", "+").replace(" -", "-");
    let local = || {
        let civil: jiff::civil::DateTime = text.parse().ok()?;
        civil.to_zoned_datetime(jiff::tz::TimeZone::system()).ok().map(|at| at.timestamp())
    };
    let at = text.parse::<jiff::Timestamp>().ok().or_else(local);
    at.map(|at| at.to_string()).ok_or_else(|| {
        CliError::usage(format!(
            "--at: invalid time `{text}`: expected a format such as 2030-01-31T18:00 or \
             2030-01-31T18:00:00Z"
        ))
    })
}
