//! `faasm recover`: salvages the data of a stopped node, after it was damaged or a majority was lost.

mod plan;

use std::io::{IsTerminal, stdin};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use faasm_api::calls::ReadyView;
use faasm_config::certs_dir;
use faasm_node::has_started;
use faasm_node::recovery::{Recovery, RecoveryReport, RecoveryScope};
use faasm_node::setup::{NodeDirectory, write_secret};
use faasm_terminal::hint::quote;
use faasm_types::id::NodeId;
use serde::Serialize;

use super::shard_list::{ShardList, parse_shards};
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
  faasm recover --data-dir /var/lib/faasm --shards 3,17-19

Stop all nodes first. The command shows what may be lost, and asks for confirmation.

On the only member of a cluster, it verifies all data and keeps what is intact. On another node, it
also removes all other members: use that only if a majority of the voters is lost for good, and on
the node with the most recent data. Then add new nodes with `faasm node --join`.

With --shards, the members stay. Use it for shards that `faasm cluster status` lists as having no
complete replica, on the node that loses the least.")]
pub struct RecoverArgs {
    /// Only show what would be removed and what may be lost.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Only let this node's replicas of these shards serve, if no other replica is complete.
    #[arg(long, value_name = "LIST", value_parser = parse_shards)]
    shards: Option<ShardList>,
}

/// The output with `--json`.
#[derive(Serialize)]
struct RecoveryView<'a> {
    #[serde(flatten)]
    report: &'a RecoveryReport,
    /// Whether there was anything to recover.
    needed: bool,
    /// Whether this command changed the node.
    recovered: bool,
    /// The file to which a new admin token was written.
    admin_token_file: Option<&'a Path>,
}

pub fn run(globals: &GlobalArgs, args: &RecoverArgs) -> CliResult<()> {
    let dir = node_directory(globals)?;
    let scope =
        args.shards.clone().map_or(RecoveryScope::Cluster, |it| RecoveryScope::Shards(it.0));
    let recovery = Recovery::inspect(dir, scope).map_err(CliError::local)?;
    let report = recovery.report().clone();
    let needed = recovery.is_needed();
    let changes_members = recovery.changes_members();
    let local = local_cluster(dir);
    let mut view =
        RecoveryView { report: &report, needed, recovered: false, admin_token_file: None };
    let start = start_hint(dir, local.as_ref());
    if !needed {
        let reason = if args.shards.is_some() {
            format!("These replicas on {} are intact and in sync", report.node)
        } else {
            format!("{} is the only member, and its state is intact", report.node)
        };
        if !args.dry_run && args.shards.is_none() {
            mark_others_removed(local.as_ref(), &report)?;
        }
        return out::report(
            globals,
            &view,
            format!("{reason}, so there is nothing to recover. {start}"),
        );
    }
    let token_file = local.clone().unwrap_or_else(|| ClusterDirectory::new(dir)).admin_token();
    let needs_token = changes_members
        && !token::read(&token_file).is_ok_and(|token| recovery.is_admin_token(&token));
    let mut plan = match (changes_members, &args.shards) {
        (true, _) => plan::describe_new_cluster(&report),
        (false, Some(_)) => plan::describe_chosen_shards(&report),
        (false, None) => plan::describe_only_member(&report),
    };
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
        confirm()?;
    }
    // The token is saved first, so that it cannot be registered and then lost in a crash.
    let token = needs_token.then(faasm_wire::users::token::generate);
    if let Some(token) = &token {
        write_secret(&token_file, token)?;
        view.admin_token_file = Some(&token_file);
    }
    recovery.apply(token.as_deref()).map_err(CliError::local)?;
    if args.shards.is_none() {
        mark_others_removed(local.as_ref(), &report)?;
    }
    view.recovered = true;
    let text = if changes_members {
        format!(
            "\nRecovered: {} is now the only member. {start}\nThen add nodes with empty data \
             directories and `faasm node --join`.",
            report.node
        )
    } else {
        let others = if args.shards.is_some() { " Start the other nodes too." } else { "" };
        let quarantine = dir.join("state/quarantine");
        format!(
            "\nRecovered. What could not be used is in {}.\n{start}{others}",
            quarantine.display()
        )
    };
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
    let members = recovery.other_members().iter();
    let bases =
        members.flat_map(|member| ["https", "http"].map(|s| format!("{s}://{}", member.http)));
    let running: Vec<ReadyView> = std::thread::scope(|scope| {
        let probes: Vec<_> = bases.map(|base| scope.spawn(|| probe(base))).collect();
        probes
            .into_iter()
            .filter_map(|probe| probe.join().expect("a probe does not panic"))
            .collect()
    });
    let has_quorum = |view: &&ReadyView| view.ready || view.accepting;
    let with_quorum = running.iter().find(has_quorum).filter(|_| recovery.changes_members());
    let message = match (with_quorum, running.first()) {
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

fn confirm() -> CliResult<()> {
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
    Err(CliError::usage(
        "recovery was not confirmed, and nothing was changed; pass --yes to accept the loss",
    ))
}
