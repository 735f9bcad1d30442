//! `faasm cluster` in the data directory of a standalone node, which was started with `faasm node`.
//! A shell or systemd manages that process, so the command shows its status but never starts or
//! stops it.

use faasm_config::ClusterConfig;
use faasm_node::setup::NodeDirectory;
use faasm_types::id::NodeId;

use super::layout::ClusterDirectory;
use super::process::RunningProcess;
use super::status;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::hint::quote;
use crate::{GlobalArgs, out};

/// The node that owns a data directory.
pub struct StandaloneNode<'a> {
    layout: &'a ClusterDirectory,
    /// `None` if the node reads its cluster definition from `--config`.
    member: Option<(ClusterConfig, NodeId)>,
    pid: Option<i32>,
}

impl<'a> StandaloneNode<'a> {
    /// Returns `None` if this is not the data directory of a node.
    pub fn find(layout: &'a ClusterDirectory) -> CliResult<Option<Self>> {
        let member = NodeDirectory::new(layout.root()).load()?;
        if member.is_none() && !faasm_node::has_started(layout.root()) {
            return Ok(None);
        }
        let pid = RunningProcess::find_node(layout.root()).map(|process| process.pid);
        Ok(Some(Self { layout, member, pid }))
    }

    /// Prints the node's status, and fails unless it is ready.
    pub fn status(&self, globals: &GlobalArgs) -> CliResult<()> {
        let known = self.member.as_ref().and_then(|(config, id)| Some((config, config.node(*id)?)));
        let Some((config, address)) = known else { return Err(CliError::local(self.describe())) };
        let node = status::inspect_node(self.layout, config, address, self.pid);
        status::print(globals, self.layout, config, std::slice::from_ref(&node))?;
        if !node.ready {
            let message = format!("the node is not ready: {}", self.describe());
            return Err(CliError::new(ExitCodes::Unreachable, message));
        }
        out::note(format_args!("faasm: {}; `faasm nodes` lists all nodes", self.describe()));
        Ok(())
    }

    /// Explains what the directory is, and how to start or stop its node.
    pub fn describe(&self) -> String {
        let root = self.layout.root();
        let parent =
            root.canonicalize().ok().and_then(|dir| dir.parent().map(ClusterDirectory::new));
        if let Some(parent) = parent.filter(|dir| self.member.is_none() && dir.is_local_cluster()) {
            return format!(
                "{} belongs to one node of a local cluster; run `faasm cluster status \
                 --data-dir {}`",
                root.display(),
                quote(parent.root())
            );
        }
        let how = match self.pid {
            Some(pid) => format!(
                "It is running as process {pid}; stop it with `kill {pid}`, or with `systemctl \
                 stop faasm` if it runs as a service"
            ),
            None => format!(
                "No running process was found; start it with `faasm node --data-dir {}{}`",
                quote(root),
                if self.member.is_some() { "" } else { " --config FILE --id N" }
            ),
        };
        format!(
            "{} belongs to a standalone node (`faasm node`), which `faasm cluster` does not \
             start or stop. {how}",
            root.display()
        )
    }
}
