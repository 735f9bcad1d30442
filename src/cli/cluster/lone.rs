//! `faasm cluster` in the directory of one node that `faasm node` runs. A shell or systemd looks after
//! that process, so it is shown, but neither started nor stopped.

use super::layout::ClusterDirectory;
use super::process::RunningProcess;
use super::status;
use crate::cli::exit::{CliError, ExitCodes};
use crate::cli::hint::quote;
use crate::cli::node::home::NodeDirectory;
use crate::cli::{GlobalArgs, out};
use crate::config::ClusterConfig;
use crate::id::NodeId;

/// The node that a directory belongs to.
pub struct LoneNode<'a> {
    layout: &'a ClusterDirectory,
    /// Unknown if the node gets its cluster from `--config`.
    member: Option<(ClusterConfig, NodeId)>,
    pid: Option<i32>,
}

impl<'a> LoneNode<'a> {
    /// `None` if the directory is not a node's.
    pub fn find(layout: &'a ClusterDirectory) -> Result<Option<Self>, CliError> {
        let member = NodeDirectory::new(layout.root()).load()?;
        if member.is_none() && !crate::node::has_started(layout.root()) {
            return Ok(None);
        }
        let pid = RunningProcess::node_in(layout.root()).map(|process| process.pid);
        Ok(Some(Self { layout, member, pid }))
    }

    /// Shows how the node is; an error unless it is ready.
    pub fn status(&self, globals: &GlobalArgs) -> Result<(), CliError> {
        let known = self.member.as_ref().and_then(|(config, id)| Some((config, config.node(*id)?)));
        let Some((config, address)) = known else { return Err(CliError::local(self.describe())) };
        let node = status::look(self.layout, config, address, self.pid);
        status::print(globals, self.layout, config, std::slice::from_ref(&node))?;
        if !node.ready {
            let message = format!("the node is not ready. {}", self.describe());
            return Err(CliError::new(ExitCodes::Unreachable, message));
        }
        out::note(format_args!("faasm: {}; `faasm nodes` lists all nodes", self.describe()));
        Ok(())
    }

    /// What the directory is, and how its node is started or stopped.
    pub fn describe(&self) -> String {
        let root = self.layout.root();
        let above =
            root.canonicalize().ok().and_then(|root| root.parent().map(ClusterDirectory::new));
        if let Some(above) = above.filter(|above| self.member.is_none() && above.is_made_by_up()) {
            return format!(
                "{} belongs to one node of a local cluster: see `faasm cluster status --data-dir {}`",
                root.display(),
                quote(above.root())
            );
        }
        let how = match self.pid {
            Some(pid) => format!(
                "It runs as process {pid}: `kill {pid}` stops it, or `systemctl stop faasm` if it is \
                 the service"
            ),
            None => format!(
                "No process of it is found: `faasm node --data-dir {}{}` starts it",
                quote(root),
                if self.member.is_some() { "" } else { " --config FILE --id N" }
            ),
        };
        format!(
            "{} belongs to one node that `faasm node` runs; `faasm cluster` neither starts nor stops \
             it. {how}",
            root.display()
        )
    }
}
