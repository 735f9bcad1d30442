//! `faasm cluster`: a cluster on this machine, each node a process of its own.
//!
//! | file | what it decides |
//! |---|---|
//! | [`layout`] | where things are in the data directory |
//! | [`lone`] | what is said in the directory of a single node |
//! | [`make`] | a new cluster: addresses, authority, cluster file |
//! | [`process`] | whether a process is the one that was started |
//! | [`taken`] | who has the addresses of a node |
//! | [`up`], [`down`], [`status`] | the commands |

mod down;
pub mod interrupt;
pub mod layout;
pub mod lone;
pub mod make;
mod process;
mod status;
mod taken;
mod up;

use clap::{Args, Subcommand};

use super::exit::{CliError, ExitCodes};
use super::{GlobalArgs, client, named, out};

/// Arguments of `faasm cluster`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm cluster up --nodes 3
  faasm cluster status
  faasm cluster down")]
pub struct ClusterArgs {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Start the nodes that do not run; make the cluster first if there is none.
    Up(up::UpArgs),
    /// Stop all nodes; their data stays.
    #[command(after_help = "\
Example:
  faasm cluster down")]
    Down,
    /// Show each node's process, readiness and addresses.
    #[command(after_help = "\
Example:
  faasm cluster status --json

The exit code is 0 when all nodes are ready, else 121.")]
    Status,
}

/// Runs `faasm cluster`.
pub fn run(globals: &GlobalArgs, args: ClusterArgs) -> Result<(), CliError> {
    let named = named::resolve(globals)?;
    let layout = layout::ClusterDirectory::new(&client::data_dir(&named)?);
    if let (Some(url), None) = (&named.cluster, &named.data_dir) {
        let local = layout.root().display();
        if globals.cluster.as_ref().is_some_and(|typed| typed != url) {
            let message = format!(
                "`faasm cluster` is for clusters on this machine; `faasm nodes` shows {url}"
            );
            return Err(CliError::new(ExitCodes::Usage, message));
        }
        out::note(format_args!(
            "faasm: warning: this is the cluster in {local}; other commands go to {url}"
        ));
    }
    if let Some(node) = lone::LoneNode::find(&layout)? {
        return match args.command {
            ClusterCommand::Status => node.status(globals),
            _ => Err(CliError::local(node.describe())),
        };
    }
    match args.command {
        ClusterCommand::Up(args) => up::run(globals, &layout, &args),
        ClusterCommand::Down => down::run(globals, &layout),
        ClusterCommand::Status => status::run(globals, &layout),
    }
}
