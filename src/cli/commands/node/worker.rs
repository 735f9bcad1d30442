//! What `faasm node` does only for a worker node.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use faasm_api::nodes::is_worker_token;
use faasm_node::setup::{NodeDirectory, WorkerDirectory};

use super::{NodeArgs, join_token};
use crate::GlobalArgs;
use crate::exit::{CliError, CliResult};

/// Returns the directory of the node's files if it is a worker node, and empties it if that has been removed.
pub fn directory(
    globals: &GlobalArgs,
    args: &NodeArgs,
    data_dir: &Path,
) -> CliResult<Option<PathBuf>> {
    let can_join = args.join.is_some() || !args.initial_nodes.is_empty();
    // A missing token is reported when it is needed.
    let has_worker_token =
        args.join.is_some() && join_token(globals).is_ok_and(|it| is_worker_token(&it));
    if has_worker_token && args.replace.is_some() {
        return Err(CliError::usage(
            "--replace needs an ordinary join token, not one for worker nodes",
        ));
    }
    let worker = match WorkerDirectory::find(data_dir) {
        Some(worker) => worker,
        None if !args.worker && !has_worker_token => return Ok(None),
        None if can_join => WorkerDirectory::create(data_dir)?,
        None => return Err(CliError::usage("a new worker node needs --join or --initial-nodes")),
    };
    let dir = data_dir.display();
    if args.bootstrap || args.config.is_some() || args.replace.is_some() {
        return Err(CliError::usage(format!(
            "{dir} belongs to a worker node, which cannot become a storage node; use another directory"
        )));
    }
    let is_member = !worker.was_removed() && NodeDirectory::new(worker.root()).load()?.is_some();
    if can_join && !is_member && !args.worker && !has_worker_token {
        return Err(CliError::usage(format!(
            "{dir} was set up for a worker node; add --worker, or use another directory for a storage node"
        )));
    }
    if !can_join && !is_member {
        return Err(CliError::usage(format!(
            "the worker node in {dir} is not a member of the cluster, which removes worker nodes that \
             are down; start it with --join and a token, or with --initial-nodes"
        )));
    }
    worker.reset_if_removed()?;
    Ok(Some(worker.root().to_owned()))
}

/// Replaces this process with a fresh one that has the same arguments. Returns only on failure.
pub fn restart_process() -> CliError {
    // The file may have been replaced since this process started.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    let mut arguments = std::env::args_os();
    let mut command = Command::new(program.unwrap_or_else(|| "/proc/self/exe".into()));
    let error = command.arg0(arguments.next().unwrap_or_default()).args(arguments).exec();
    CliError::local(format!("failed to restart the worker node: {error}"))
}
