//! `faasm cluster`: manages a local cluster, in which each node is a separate process.
//!
//! | file | responsibility |
//! |---|---|
//! | [`create`] | creating a cluster: addresses, CA, cluster file |
//! | [`workers`] | the worker nodes |
//! | [`node_process`] | the nodes' command line and logs |
//! | [`web`] | the addresses of the web listeners |
//! | [`ports`] | picking free ports |
//! | [`port_conflict`] | finding the process that occupies a node's address |
//! | [`open_mode`] | the warning that the cluster needs no token |
//! | [`inherited_limits`] | the warning that the nodes inherit a `ulimit` |
//! | [`survival`] | asking a node which losses the cluster survives |
//! | [`up`], [`down`], [`status`] | the commands |

pub mod create;
mod damage;
mod down;
mod inherited_limits;
mod next_steps;
mod node_process;
mod open_mode;
mod port_conflict;
mod ports;
mod status;
mod survival;
mod up;
mod web;
mod workers;

use clap::{Args, Subcommand};

use crate::connection::named;
use crate::exit::{CliError, CliResult};
use crate::local::{layout, standalone};
use crate::{GlobalArgs, client, out};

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
    /// Start the nodes that are not running, creating the cluster if necessary.
    Up(up::UpArgs),
    /// Stop all nodes and keep their data.
    #[command(after_help = "\
Example:
  faasm cluster down")]
    Down,
    /// Show each node's process, readiness and addresses, and the losses that the cluster survives.
    #[command(after_help = "\
Example:
  faasm cluster status --json

The exit code is 0 if all nodes are ready, and 121 otherwise.")]
    Status,
}

pub fn run(globals: &GlobalArgs, args: ClusterArgs) -> CliResult<()> {
    let named = named::resolve(globals)?;
    let layout = layout::ClusterDirectory::new(&client::data_dir(&named)?);
    if let (Some(url), None) = (&named.cluster, &named.data_dir) {
        let local = layout.root().display();
        if globals.cluster.as_ref().is_some_and(|typed| typed != url) {
            return Err(CliError::usage(format!(
                "`faasm cluster` only manages clusters on this machine; use `faasm nodes` for \
                 {url}"
            )));
        }
        out::note(format_args!(
            "faasm: warning: this command applies to the cluster in {local}; other commands use \
             {url}"
        ));
    }
    if let Some(node) = standalone::StandaloneNode::find(&layout)? {
        return match args.command {
            ClusterCommand::Status => status::standalone(globals, &node),
            _ => Err(CliError::local(node.describe())),
        };
    }
    match args.command {
        ClusterCommand::Up(args) => up::run(globals, &layout, &args),
        ClusterCommand::Down => down::run(globals, &layout),
        ClusterCommand::Status => status::run(globals, &layout),
    }
}
