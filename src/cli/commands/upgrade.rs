//! `faasm upgrade`: shows the state of a rolling upgrade, and finalizes it.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use faasm_api::calls::ErrorView;
use faasm_api::upgrade::UpgradeView;
use faasm_config::units::parse_duration;
use faasm_terminal::hint;
use faasm_types::errno::Errno;

use crate::client::ClusterClient;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::out::table::{TextTable, or_dash};
use crate::{GlobalArgs, out};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Arguments of `faasm upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm upgrade status
  faasm upgrade wait
  faasm upgrade finalize

To upgrade a cluster, restart its nodes one at a time with the new build, and then finalize.")]
pub struct UpgradeArgs {
    #[command(subcommand)]
    command: Option<UpgradeCommand>,
}

#[derive(Debug, Subcommand)]
enum UpgradeCommand {
    /// Show the cluster version, and the protocol versions that each node supports.
    #[command(after_help = "\
Example:
  faasm upgrade status --json")]
    Status,
    /// Wait until all nodes are up and all replicas are in sync, so that a node can be restarted.
    #[command(after_help = "\
Example:
  faasm upgrade wait --timeout 10m")]
    Wait {
        /// Maximum time to wait.
        #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_duration)]
        timeout: Duration,
    },
    /// Raise the cluster version once every node runs the new build. This cannot be undone.
    #[command(after_help = "\
Example:
  faasm upgrade finalize

Afterwards the nodes use new messages and formats, and the previous build no longer starts.")]
    Finalize,
}

pub fn run(globals: &GlobalArgs, args: &UpgradeArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    match args.command {
        None | Some(UpgradeCommand::Status) => {
            let view = client.upgrade_status()?;
            out::report(globals, &view, format!("{}\n\n{}", table(&view), summary(&view)))
        }
        Some(UpgradeCommand::Wait { timeout }) => wait(globals, &client, timeout),
        Some(UpgradeCommand::Finalize) => finalize(globals, &client),
    }
}

fn wait(globals: &GlobalArgs, client: &ClusterClient, timeout: Duration) -> CliResult<()> {
    let started = Instant::now();
    loop {
        let reason = match client.upgrade_status() {
            Ok(view) if view.unsettled.is_empty() => {
                warn_about_redundancy(&view);
                let has_lost_data = view.redundancy.as_ref().is_some_and(|it| !it.lost.is_empty());
                let text = if has_lost_data {
                    "All nodes are up, but some data has no complete replica"
                } else {
                    "All nodes are up and all replicas are in sync"
                };
                return out::report(globals, &view, text);
            }
            Ok(view) => view.unsettled.join(", "),
            // The node that this command talks to may be the one that is restarting.
            Err(error) if is_transient(&error) => error.message,
            Err(error) => return Err(error),
        };
        if started.elapsed() >= timeout {
            let message = format!("timed out waiting for the cluster to settle: {reason}");
            return Err(CliError::new(ExitCodes::TimedOut, message));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn warn_about_redundancy(view: &UpgradeView) {
    let Some(redundancy) = &view.redundancy else {
        return out::note(format!(
            "faasm: warning: {} runs a release that does not check the replicas of modules; nodes \
             can be restarted, but must keep their disks",
            view.answered_by
        ));
    };
    redundancy.lost.iter().for_each(|lost| out::note(format!("faasm: warning: {lost}")));
    if !redundancy.can_lose_node && redundancy.lost.is_empty() {
        out::note(
            "faasm: warning: to survive the loss of a node, a cluster needs three active nodes, \
             and `blobs.copies` of at least 2",
        );
    }
}

fn is_transient(error: &CliError) -> bool {
    let is_unavailable = |response: &ErrorView| response.code == Errno::Unavailable.name();
    error.exit == ExitCodes::Unreachable || error.response.as_deref().is_some_and(is_unavailable)
}

fn finalize(globals: &GlobalArgs, client: &ClusterClient) -> CliResult<()> {
    let before = client.upgrade_status()?;
    let after = client.finalize_upgrade()?;
    let text = match (before.cluster_version, after.cluster_version) {
        (old, new) if old < new => format!("Raised the cluster version from {old} to {new}"),
        (_, version) => format!("The cluster version is already {version}; nothing was changed"),
    };
    out::report(globals, &after, text)
}

fn table(view: &UpgradeView) -> TextTable {
    let mut table = TextTable::new(&["NODE", "STATE", "RELEASE", "PROTOCOL", "NEGOTIATED"]);
    for node in &view.nodes {
        let state = if node.up { "up" } else { "down" };
        let (release, protocol) = (or_dash(node.release.as_ref()), or_dash(node.protocol));
        table.row(&[&node.node, &state, &release, &protocol, &or_dash(node.negotiated)]);
    }
    table
}

fn summary(view: &UpgradeView) -> String {
    let (version, newest) = (view.cluster_version, view.newest_version);
    let next = if newest <= version {
        "There is nothing to finalize.".to_owned()
    } else if view.obstacles.is_empty() {
        format!(
            "All nodes support {newest}; raise it with `{}`.",
            hint::command("upgrade finalize")
        )
    } else {
        format!("It cannot be raised to {newest} yet: {}.", view.obstacles.join(", "))
    };
    format!("The cluster version is {version}. {next}")
}
