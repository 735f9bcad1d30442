//! The files that a node saves after bootstrapping or joining, so that `faasm node --data-dir D`
//! suffices to restart it.
//!
//! ```text
//! D/cluster.toml    the cluster definition at the time when this node joined
//! D/node.toml       this node's id; written last
//! D/certs/          its certificate and key, and the CA certificate
//! D/admin.token     the initial admin token, on the node that bootstrapped
//! ```

use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::cli::cluster::create::write_atomically;
use crate::cli::exit::{CliError, CliResult};
use crate::config::{ClusterConfig, read_toml};
use crate::id::NodeId;

/// The layout of a node's data directory.
pub struct NodeDirectory {
    root: PathBuf,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DirectoryState {
    id: u64,
}

impl NodeDirectory {
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn certs(&self) -> PathBuf {
        crate::config::certs_dir(&self.root)
    }

    pub fn admin_token(&self) -> PathBuf {
        self.root.join("admin.token")
    }

    fn cluster_file(&self) -> PathBuf {
        self.root.join("cluster.toml")
    }

    fn node_file(&self) -> PathBuf {
        self.root.join("node.toml")
    }

    /// Loads the cluster definition and the node's id; `None` if the node has not bootstrapped or
    /// joined.
    pub fn load(&self) -> CliResult<Option<(ClusterConfig, NodeId)>> {
        let path = self.node_file();
        if !path.exists() {
            return Ok(None);
        }
        let state: DirectoryState = read_toml(&path)
            .map_err(|error| CliError::local(format!("{error}; restore it from a backup")))?;
        let cluster = ClusterConfig::load(&self.cluster_file()).map_err(CliError::local)?;
        Ok(Some((cluster, NodeId(state.id))))
    }

    pub fn save(&self, cluster: &ClusterConfig, node: NodeId) -> CliResult<()> {
        let text = toml::to_string(cluster).map_err(CliError::local)?;
        write_atomically(&self.cluster_file(), text.as_bytes())?;
        let state = toml::to_string(&DirectoryState { id: node.0 }).map_err(CliError::local)?;
        write_atomically(&self.node_file(), state.as_bytes())
    }
}
