//! `faasm upgrade`: shows the state of a rolling upgrade, and finalizes it.

use clap::{Args, Subcommand};

use super::client::ClusterClient;
use super::exit::CliResult;
use super::table::{TextTable, or_dash};
use super::{GlobalArgs, hint, out};
use crate::api::upgrade::UpgradeView;

/// Arguments of `faasm upgrade`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm upgrade status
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
    /// Raise the cluster version once every node runs the new build. This cannot be undone.
    #[command(after_help = "\
Example:
  faasm upgrade finalize

Afterwards the nodes use new messages and formats, and the previous build no longer starts.")]
    Finalize,
}

pub fn run(globals: &GlobalArgs, args: &UpgradeArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let before = client.upgrade_status()?;
    let Some(UpgradeCommand::Finalize) = args.command else {
        return out::report(
            globals,
            &before,
            format!("{}\n\n{}", table(&before), summary(&before)),
        );
    };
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
