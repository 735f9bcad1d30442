//! The cluster that `faasm run` and `faasm dev` use.

use std::process::Command;

use crate::cli::client::ClusterClient;
use crate::cli::exit::CliError;
use crate::cli::node::embedded::EmbeddedNode;
use crate::cli::{GlobalArgs, named};

/// A cluster, and how commands reach it.
pub struct TargetCluster {
    /// What names it to a command.
    pub globals: GlobalArgs,
    /// Its client.
    pub client: ClusterClient,
    /// Its node, if that is in this process.
    pub embedded: Option<EmbeddedNode>,
}

impl TargetCluster {
    /// The cluster that is named, else that of `faasm cluster up` if it runs, else one of its own.
    pub fn choose(globals: &GlobalArgs, is_temporary: bool) -> Result<Self, CliError> {
        if !is_temporary {
            let client = ClusterClient::find(globals);
            let answers = |client: &ClusterClient| client.check_health().is_ok();
            if named::is_named(globals)? || client.as_ref().is_ok_and(answers) {
                return Ok(Self { globals: globals.clone(), client: client?, embedded: None });
            }
        }
        let node = EmbeddedNode::start()?;
        let globals = GlobalArgs { json: globals.json, ..node.globals()? };
        Ok(Self { client: ClusterClient::find(&globals)?, globals, embedded: Some(node) })
    }

    /// `faasm` as a process of its own, for this cluster.
    pub fn command(&self) -> Command {
        // This program even if its file has been replaced since.
        let mut command = Command::new("/proc/self/exe");
        let GlobalArgs { data_dir, cluster, token, ca, json } = &self.globals;
        if let Some(cluster) = cluster {
            command.args(["--cluster", cluster]);
        }
        if let Some(data_dir) = data_dir {
            command.arg("--data-dir").arg(data_dir);
        }
        // Other users can read arguments. Beside FAASM_CLUSTER these would count as that cluster's.
        if let Some(token) = token {
            command.env("FAASM_TOKEN", token).envs(ca.iter().map(|ca| ("FAASM_CA", ca)));
            if data_dir.is_some() {
                command.env_remove("FAASM_CLUSTER");
            }
        } else if let Some(ca) = ca {
            command.arg("--ca").arg(ca);
        }
        command.args(json.then_some("--json"));
        command
    }
}
