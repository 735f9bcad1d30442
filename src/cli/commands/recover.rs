//! `faasm recover`: rebuilds a cluster from one stopped node, after a majority was lost.

use std::fmt::Write as _;
use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use faasm_api::calls::ReadyView;
use faasm_api::times::format_timestamp;
use faasm_config::certs_dir;
use faasm_node::has_started;
use faasm_node::recovery::{Recovery, RecoveryReport};
use faasm_node::setup::{NodeDirectory, write_secret};
use faasm_terminal::hint::quote;
use faasm_types::id::NodeId;
use faasm_util::plural::{counted, counted_as};
use serde::Serialize;

use crate::client::ClusterClient;
use crate::connection::credentials::ClientCredentials;
use crate::connection::token;
use crate::exit::{CliError, CliResult, ExitCodes, file_error};
use crate::local::layout::ClusterDirectory;
use crate::{GlobalArgs, out};

/// How long another member has to respond before it counts as lost.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Arguments of `faasm recover`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm recover --data-dir /var/lib/faasm --dry-run
  faasm recover --data-dir /var/lib/faasm

Use this only if a majority of the voters is lost for good. Stop all nodes, and run it on the one
with the most recent data. It shows what may be lost and asks for confirmation, then removes all
other members. Start the node, and add new ones with `faasm node --join`.")]
pub struct RecoverArgs {
    /// Only show what would be removed and what may be lost.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

/// The output with `--json`.
#[derive(Serialize)]
struct RecoveryView<'a> {
    #[serde(flatten)]
    report: &'a RecoveryReport,
    /// Whether the node depended on other members.
    needed: bool,
    /// Whether this command changed the node.
    recovered: bool,
    /// The file to which a new admin token was written.
    admin_token_file: Option<&'a Path>,
}

pub fn run(globals: &GlobalArgs, args: &RecoverArgs) -> CliResult<()> {
    let dir = node_directory(globals)?;
    let recovery = Recovery::inspect(dir).map_err(CliError::local)?;
    let (report, needed) = (recovery.report().clone(), recovery.is_needed());
    let local = local_cluster(dir);
    let mut view =
        RecoveryView { report: &report, needed, recovered: false, admin_token_file: None };
    let start = start_hint(dir, local.as_ref());
    if !needed {
        if !args.dry_run {
            mark_others_removed(local.as_ref(), &report)?;
        }
        let text = format!("{} is the only member, so there is nothing to recover.", report.node);
        return out::report(globals, &view, format!("{text} {start}"));
    }
    let token_file = local.clone().unwrap_or_else(|| ClusterDirectory::new(dir)).admin_token();
    let needs_token = !token::read(&token_file).is_ok_and(|token| recovery.is_admin_token(&token));
    let mut plan = describe(&report);
    if let Some(admin) = recovery.admin().filter(|_| needs_token) {
        plan += &format!("\nA new token for user {admin} is written to {}.", token_file.display());
    }
    match globals.json {
        true if args.dry_run || args.yes => {}
        true => out::stderr(format!("{plan}\n").as_bytes()),
        false => out::line(plan)?,
    }
    let stopped = check_others_stopped(dir, &recovery);
    if args.dry_run {
        if let Err(error) = stopped {
            out::note(format_args!("faasm: warning: {error}"));
        }
        return out::report(globals, &view, "\nNothing was changed.");
    }
    stopped?;
    if !args.yes {
        confirm(&report.node)?;
    }
    // The token is saved first, so that it cannot be registered and then lost in a crash.
    let token = needs_token.then(faasm_wire::token::generate);
    if let Some(token) = &token {
        write_secret(&token_file, token)?;
        view.admin_token_file = Some(&token_file);
    }
    recovery.apply(token.as_deref()).map_err(CliError::local)?;
    mark_others_removed(local.as_ref(), &report)?;
    view.recovered = true;
    let text = format!(
        "\nRecovered: {} is now the only member. {start}\nThen add nodes with empty data \
         directories and `faasm node --join`.",
        report.node
    );
    out::report(globals, &view, text)
}

/// The directory must be named explicitly, so that a default is never rewritten by accident.
fn node_directory(globals: &GlobalArgs) -> CliResult<&Path> {
    let dir = globals.data_dir.as_deref().ok_or_else(|| {
        CliError::usage("missing --data-dir, the data directory of the surviving node")
    })?;
    let layout = ClusterDirectory::new(dir);
    if has_started(dir) || !layout.is_local_cluster() {
        return Ok(dir);
    }
    let nodes = layout.load()?.nodes.into_iter().map(|node| layout.node(NodeId(node.id)));
    let nodes: Vec<String> = nodes.filter(|dir| has_started(dir)).map(quote).collect();
    Err(CliError::usage(format!(
        "{} contains a local cluster; set --data-dir to the directory of the surviving node \
         (found: {})",
        dir.display(),
        if nodes.is_empty() { "none".to_owned() } else { nodes.join(", ") }
    )))
}

/// The cluster of `faasm cluster up` that the node belongs to, if any.
fn local_cluster(dir: &Path) -> Option<ClusterDirectory> {
    let dir = dir.canonicalize().ok()?;
    let node: NodeId = dir.file_name()?.to_str()?.parse().ok()?;
    let layout = ClusterDirectory::new(dir.parent()?);
    (layout.is_local_cluster() && layout.node(node) == dir).then_some(layout)
}

/// Keeps `faasm cluster up` from starting the removed nodes of a local cluster.
fn mark_others_removed(local: Option<&ClusterDirectory>, report: &RecoveryReport) -> CliResult<()> {
    let Some(layout) = local else { return Ok(()) };
    let nodes = layout.load()?.nodes.into_iter().map(|node| NodeId(node.id));
    for dir in nodes.filter(|id| id.to_string() != report.node).map(|id| layout.node(id)) {
        std::fs::create_dir_all(&dir)
            .and_then(|()| std::fs::write(NodeDirectory::new(&dir).removed_marker(), ""))
            .map_err(file_error(&dir))?;
    }
    Ok(())
}

fn start_hint(dir: &Path, local: Option<&ClusterDirectory>) -> String {
    match local {
        Some(layout) => {
            format!("Start it with `faasm cluster up --data-dir {}`.", quote(layout.root()))
        }
        None if dir.join("node.toml").exists() => {
            format!("Start it as usual, for example with `faasm node --data-dir {}`.", quote(dir))
        }
        None => "Start it as usual.".to_owned(),
    }
}

/// Fails if another member responds. It may have a quorum, or more recent data.
fn check_others_stopped(dir: &Path, recovery: &Recovery) -> CliResult<()> {
    let ca: PathBuf = certs_dir(dir).join("ca.pem");
    let probe = |base: String| -> Option<ReadyView> {
        let credentials = ClientCredentials { token: None, ca: Some(ca.clone()) };
        let client = ClusterClient::from_url(&base, credentials).ok()?;
        let client = client.restrict_to(Some(recovery.cluster()));
        client.verify_cluster(&base, PROBE_TIMEOUT).ok()?;
        client.readiness(&base, PROBE_TIMEOUT)
    };
    let members = recovery.report().removed.iter();
    let bases =
        members.flat_map(|member| ["https", "http"].map(|s| format!("{s}://{}", member.http)));
    let running: Vec<ReadyView> = std::thread::scope(|scope| {
        let probes: Vec<_> = bases.map(|base| scope.spawn(|| probe(base))).collect();
        probes
            .into_iter()
            .filter_map(|probe| probe.join().expect("a probe does not panic"))
            .collect()
    });
    let message = match (running.iter().find(|view| view.ready || view.accepting), running.first())
    {
        (Some(ReadyView { node, .. }), _) => format!(
            "node {node} is ready, so the cluster has a quorum and needs no recovery; start this \
             node again, or replace lost nodes with --join and --replace"
        ),
        (None, Some(ReadyView { node, .. })) => format!(
            "node {node} is still running; stop all nodes, compare them with --dry-run, and \
             recover from the one that loses the least"
        ),
        (None, None) => return Ok(()),
    };
    Err(CliError::new(ExitCodes::Rejected, message))
}

fn confirm(node: &str) -> CliResult<()> {
    let mut answer = String::new();
    if stdin().is_terminal() {
        out::stderr(b"\nThis cannot be undone. Type `yes` to continue: ");
        stdin()
            .read_line(&mut answer)
            .map_err(|error| CliError::local(format!("failed to read the answer: {error}")))?;
    }
    if answer.trim().eq_ignore_ascii_case("yes") {
        return Ok(());
    }
    Err(CliError::usage(format!(
        "recovery was not confirmed, and nothing was changed; pass --yes to make {node} the only \
         member"
    )))
}

fn describe(report: &RecoveryReport) -> String {
    let RecoveryReport { node, shards, .. } = report;
    let removed: Vec<_> = report.removed.iter().map(|member| member.node.as_str()).collect();
    let mut text = format!("Recovery makes {node} the only member");
    if !removed.is_empty() {
        text += &format!(", and removes {} permanently", removed.join(", "));
    }
    let mut line = |line: String| write!(text, "\n{line}").expect("a string accepts any text");
    let written = report.last_write_ms.map_or_else(String::new, |ms| {
        let time = format_timestamp(ms * 1_000_000);
        format!(", last written at {}Z", time.split('.').next().unwrap_or(&time))
    });
    line(format!("\nRaft log: ends at index {}{written}", report.last_index));
    line(format!("  Changes to functions, users and tokens that did not reach {node} are lost."));
    if report.unconfirmed_entries > 0 {
        let entries = counted_as(report.unconfirmed_entries, "entry is", "entries are");
        line(format!("  {entries} kept that may not have been committed."));
    }
    line(format!(
        "Shards (values, files, actors, schedules, durable calls): {} in sync, {} out of date, {} lost",
        shards.in_sync.len(),
        shards.out_of_date.len(),
        shards.lost.len()
    ));
    line(format!("  Writes that the cluster accepted while {node} was down or cut off are lost."));
    if !shards.out_of_date.is_empty() {
        line(format!("  Out of date, so recent writes are lost: {}", ranges(&shards.out_of_date)));
    }
    if !shards.lost.is_empty() {
        line(format!("  No replica on {node}, so they start empty: {}", ranges(&shards.lost)));
    }
    let incomplete = &report.incomplete_functions;
    line(format!(
        "Functions: {} complete, {} with missing blobs",
        report.functions - incomplete.len(),
        incomplete.len()
    ));
    for function in incomplete {
        let blobs = counted(function.blobs.len(), "blob");
        line(format!("  {} lacks {blobs}: {}", function.function, function.blobs.join(", ")));
    }
    if !incomplete.is_empty() {
        line("  Upload these again, unless the cluster stores its blobs in a bucket.".to_owned());
    }
    if !report.incomplete_versions.is_empty() {
        let versions = counted(report.incomplete_versions.len(), "earlier version");
        line(format!("  Blobs are also missing for {versions}, which --json lists."));
    }
    for function in &report.pinned_functions {
        line(format!("  {function} is pinned to removed nodes; upload it again."));
    }
    for key in &report.missing_keys {
        line(format!("Secrets: key {key} is missing, so the secrets that it encrypts are lost"));
    }
    text
}

/// Formats ascending numbers, with each run of consecutive ones as a range.
fn ranges(numbers: &[u16]) -> String {
    let runs = numbers.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    runs.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use faasm_node::recovery::{IncompleteFunction, ShardReport};

    use super::*;

    #[test]
    fn the_report_names_what_is_lost() {
        let function =
            IncompleteFunction { function: "alice/f".into(), version: 1, blobs: vec!["ab".into()] };
        let text = describe(&RecoveryReport {
            node: "n4".into(),
            shards: ShardReport { in_sync: vec![0], out_of_date: vec![9], lost: vec![1, 2, 3, 7] },
            functions: 3,
            incomplete_functions: vec![function],
            pinned_functions: vec!["bob/g".into()],
            ..RecoveryReport::default()
        });
        for expected in [
            "1 in sync, 1 out of date, 4 lost",
            "recent writes are lost: 9",
            "start empty: 1-3, 7",
            "2 complete, 1 with missing blobs",
            "alice/f lacks 1 blob: ab",
            "bob/g is pinned",
        ] {
            assert!(text.contains(expected), "`{expected}` is missing from:\n{text}");
        }
    }
}
