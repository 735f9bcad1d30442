//! The cluster that `faasm run` and `faasm dev` use.

use std::net::SocketAddr;
use std::process::Command;

use crate::GlobalArgs;
use crate::client::ClusterClient;
use crate::commands::node::embedded::EmbeddedNode;
use crate::connection::named;
use crate::exit::{CliResult, ExitCodes};

pub struct TargetCluster {
    /// The global flags that direct a command to this cluster.
    pub globals: GlobalArgs,
    pub client: ClusterClient,
    /// The temporary node, if the cluster runs in this process.
    pub embedded: Option<EmbeddedNode>,
}

impl TargetCluster {
    /// Chooses the selected cluster, else the local cluster if it is running, else a temporary
    /// node, whose web listener is at `web`.
    pub fn choose(
        globals: &GlobalArgs,
        is_temporary: bool,
        web: Option<SocketAddr>,
    ) -> CliResult<Self> {
        if !is_temporary {
            let client = ClusterClient::find(globals);
            let is_healthy = |client: &ClusterClient| client.check_health().is_ok();
            if named::is_named(globals)? || client.as_ref().is_ok_and(is_healthy) {
                let client = client.map_err(|error| match error.exit {
                    ExitCodes::Unreachable => {
                        error.with_note("with --temporary, the command needs no cluster")
                    }
                    _ => error,
                })?;
                return Ok(Self { globals: globals.clone(), client, embedded: None });
            }
        }
        let node = EmbeddedNode::start(web)?;
        let globals = GlobalArgs { json: globals.json, ..node.globals.clone() };
        Ok(Self { client: ClusterClient::find(&globals)?, globals, embedded: Some(node) })
    }

    /// A command that runs `faasm` against this cluster in a child process.
    pub fn command(&self) -> Command {
        // This works even if the binary has been replaced on disk.
        let mut command = Command::new("/proc/self/exe");
        let GlobalArgs { data_dir, cluster, token, ca, json } = &self.globals;
        if let Some(cluster) = cluster {
            command.args(["--cluster", cluster]);
        }
        if let Some(data_dir) = data_dir {
            command.arg("--data-dir").arg(data_dir);
        }
        // The token is passed in the environment, because other users can read arguments. An
        // inherited FAASM_CLUSTER would associate it with the wrong cluster.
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
