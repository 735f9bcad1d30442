//! `faasm audit`.

use clap::Args;
use faasm_api::audit::{DEFAULT_LIMIT, MAX_LIMIT};
use faasm_config::units::parse_duration;
use faasm_types::id::Name;
use faasm_util::plural::counted;
use faasm_wire::consensus::audit::{AuditEvent, AuditOutcome};

use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::input::values::parse_start_time;
use crate::out::table::{TextTable, utc_time};
use crate::{GlobalArgs, out};

/// Arguments of `faasm audit`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm audit
  faasm audit --user alice --since 24h
  faasm audit --action auth.rejected
  faasm audit --all --json")]
pub struct AuditArgs {
    /// Show only the requests of this user.
    #[arg(long, value_name = "USER", value_parser = Name::new)]
    user: Option<Name>,
    /// Show only the requests with this token, by the id that `faasm user ls` shows.
    #[arg(long, value_name = "ID")]
    token_id: Option<String>,
    /// Show only this action, such as function.upload, or those with this part, such as secret.
    #[arg(long, value_name = "ACTION")]
    action: Option<String>,
    /// Show only this target, such as alice/hello, or those with this part, such as alice.
    #[arg(long, value_name = "TARGET")]
    target: Option<String>,
    /// Show only this outcome.
    #[arg(long, value_name = "OUTCOME", value_parser = ["ok", "denied", "failed", "unknown"], ignore_case = true)]
    outcome: Option<String>,
    /// Show events since an age such as 2h, or a time such as 2030-01-31 or 2030-01-31T18:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    since: Option<String>,
    /// Show events until this age or time.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<String>,
    /// Show the latest N events.
    #[arg(long, short = 'n', value_name = "N", default_value_t = DEFAULT_LIMIT,
          value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Show all retained events.
    #[arg(long, conflicts_with = "limit")]
    all: bool,
}

/// Passes an age on as it is, and gives a time the zone of this machine unless it has one.
fn parse_time(text: &str) -> Result<String, &'static str> {
    let time =
        parse_duration(text).map(|_| text.trim().to_owned()).or_else(|_| parse_start_time(text));
    time.map_err(|_| "expected an age such as 2h, or a time such as 2030-01-31T18:00:00Z")
}

pub fn run(globals: &GlobalArgs, args: AuditArgs) -> CliResult<()> {
    let limit = if args.all { MAX_LIMIT } else { args.limit.min(MAX_LIMIT) };
    let log = ClusterClient::find(globals)?.audit_log(&[
        ("user", args.user.map(|user| user.to_string())),
        ("token", args.token_id),
        ("action", args.action),
        ("target", args.target),
        ("outcome", args.outcome),
        ("since", args.since),
        ("until", args.until),
        ("limit", Some(limit.to_string())),
    ])?;
    let headings = ["TIME", "USER", "TOKEN", "ADDRESS", "ACTION", "TARGET", "OUTCOME", "DETAIL"];
    let mut table = TextTable::new(&headings);
    log.events.iter().for_each(|event| table.row_from(cells(event)));
    out::report(globals, &log, table)?;
    if log.omitted > 0 {
        let omitted = counted(log.omitted, "earlier event");
        out::note(format_args!("faasm: {omitted} not shown; use --limit or --all"));
    }
    if log.stale {
        out::note("faasm: warning: the node has no quorum, so recent events may be missing");
    }
    Ok(())
}

fn cells(event: &AuditEvent) -> [String; 8] {
    let outcome = match event.outcome {
        outcome if outcome == AuditOutcome::Ok || event.status == 0 => outcome.to_string(),
        outcome => format!("{outcome} ({})", event.status),
    };
    let AuditEvent { user, token, address, action, target, mut detail, count, .. } = event.clone();
    if count > 1 {
        detail = format!("{count} times until {} {detail}", utc_time(event.last_ms));
    }
    let cells = [utc_time(event.time_ms), user, token, address, action, target, outcome, detail];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}
