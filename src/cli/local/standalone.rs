//! Recognizes the data directory of a standalone node, which was started with `faasm node`. A shell
//! or systemd manages that process, so `faasm cluster` never starts or stops it.

use faasm_config::ClusterConfig;
use faasm_node::setup::NodeDirectory;
use faasm_terminal::hint::quote;
use faasm_types::id::NodeId;

use super::layout::ClusterDirectory;
use super::process::RunningProcess;
use crate::exit::CliResult;

/// The node that owns a data directory.
pub struct StandaloneNode<'a> {
    pub layout: &'a ClusterDirectory,
    /// `None` if the node reads its cluster definition from `--config`.
    pub member: Option<(ClusterConfig, NodeId)>,
    pub pid: Option<i32>,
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

    /// The local cluster to which the node belongs, if it is not standalone after all.
    pub fn local_cluster(&self) -> Option<ClusterDirectory> {
        let parent = ClusterDirectory::new(self.layout.root().canonicalize().ok()?.parent()?);
        (self.member.is_none() && parent.is_local_cluster()).then_some(parent)
    }

    /// Explains what the directory is, and how to start or stop its node.
    pub fn describe(&self) -> String {
        let root = self.layout.root();
        if let Some(parent) = self.local_cluster() {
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
