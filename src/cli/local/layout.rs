//! The layout of a local cluster's data directory.
//!
//! ```text
//! D/cluster.toml      the cluster's id and addresses
//! D/options.toml      node settings, if `up --options` was used
//! D/web.toml          the addresses of the web listeners, if there are any
//! D/admin.token       the initial admin token, readable only by the owner
//! D/ca/               the certificate authority
//! D/n1/               n1's data directory
//! D/n1/certs/         its certificate and key
//! D/n1/node.log       its log
//! D/n1/node.pid       its pid file
//! D/n1/removed        exists once n1 has been removed from the cluster
//! D/workers           the number of worker nodes, if `up --workers` was used
//! D/w1/               the first worker node's data directory, log and pid file
//! D/lock              locked while a command modifies the cluster
//! ```

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use faasm_config::{ClusterConfig, NodeAddress, NodeOptions, certs_dir};
use faasm_node::setup::NodeDirectory;
use faasm_terminal::hint::quote;
use faasm_types::id::NodeId;
use rustix::fs::{FlockOperation, flock};

use crate::exit::{CliError, CliResult, file_error};

/// The entries that an interrupted `cluster up` can leave behind before it writes `cluster.toml`.
const LEFTOVER_ENTRIES: [&str; 7] =
    ["ca", "lock", "options.toml", "options.part", "cluster.part", "admin.token", "admin.new"];

#[derive(Debug, Clone)]
pub struct ClusterDirectory {
    root: PathBuf,
}

/// Chooses the data directory: the argument, else `FAASM_DATA_DIR`, else a default under `HOME`.
pub fn data_dir(
    given: Option<PathBuf>,
    variable: Option<OsString>,
    home: Option<OsString>,
) -> Option<PathBuf> {
    given
        .or_else(|| variable.map(PathBuf::from))
        .or_else(|| home.map(|home| PathBuf::from(home).join(".local/share/faasm")))
}

impl ClusterDirectory {
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn config(&self) -> PathBuf {
        self.root.join("cluster.toml")
    }

    pub fn options(&self) -> PathBuf {
        self.root.join("options.toml")
    }

    pub fn web(&self) -> PathBuf {
        self.root.join("web.toml")
    }

    pub fn worker_count(&self) -> PathBuf {
        self.root.join("workers")
    }

    pub fn ca(&self) -> PathBuf {
        self.root.join("ca")
    }

    pub fn admin_token(&self) -> PathBuf {
        self.root.join("admin.token")
    }

    /// The URL of a node's HTTP API.
    pub fn base_url(&self, node: &NodeAddress) -> String {
        let forced = || {
            faasm_node::serves_https(&self.root)
                || NodeOptions::load(&self.options()).is_ok_and(|it| it.gateway.forces_tls())
        };
        let tls = !node.http.is_loopback() || forced();
        format!("{}://{}", if tls { "https" } else { "http" }, node.http)
    }

    /// A node's data directory.
    pub fn node(&self, node: NodeId) -> PathBuf {
        self.root.join(node.to_string())
    }

    /// Whether the directory holds a cluster that `faasm cluster up` created.
    pub fn is_local_cluster(&self) -> bool {
        self.config().exists() && self.root.join("lock").exists() && self.ca().exists()
    }

    /// Whether the node has recorded its removal from the cluster.
    pub fn is_removed(&self, node: NodeId) -> bool {
        NodeDirectory::new(&self.node(node)).removed_marker().exists()
    }

    pub fn certs(&self, node: NodeId) -> PathBuf {
        certs_dir(&self.node(node))
    }

    pub fn log(&self, node: NodeId) -> PathBuf {
        self.node(node).join("node.log")
    }

    pub fn pid_file(&self, node: NodeId) -> PathBuf {
        self.node(node).join("node.pid")
    }

    /// Reads and validates the cluster file.
    pub fn load(&self) -> CliResult<ClusterConfig> {
        if !self.config().exists() {
            let dir = self.root.display();
            return Err(CliError::local(format!(
                "no cluster found in {dir}; create one with `faasm cluster up --data-dir {}`",
                quote(&self.root)
            )));
        }
        ClusterConfig::load(&self.config()).map_err(CliError::local)
    }

    /// Locks the cluster against other modifying commands until the returned file is dropped.
    pub fn lock(&self) -> CliResult<File> {
        let path = self.root.join("lock");
        let file = File::options().create(true).append(true).open(&path);
        let file = file.map_err(file_error(&path))?;
        flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|_| {
            let dir = self.root.display();
            CliError::local(format!(
                "another `faasm cluster` command is running in {dir}; wait for it to finish"
            ))
        })?;
        Ok(file)
    }

    /// Whether the directory holds anything other than the leftovers of an interrupted
    /// `cluster up`.
    pub fn has_unrelated_files(&self) -> CliResult<bool> {
        let failed = |error| CliError::file(&self.root, &error);
        for entry in std::fs::read_dir(&self.root).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            if !LEFTOVER_ENTRIES.iter().any(|ours| name == *ours) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_is_given_or_from_the_environment_or_below_home() {
        let find = |given: Option<&str>, variable: Option<&str>, home: Option<&str>| {
            data_dir(given.map(Into::into), variable.map(Into::into), home.map(Into::into))
        };
        assert_eq!(find(Some("/a"), Some("/b"), Some("/h")), Some("/a".into()));
        assert_eq!(find(None, Some("/b"), Some("/h")), Some("/b".into()));
        assert_eq!(find(None, None, Some("/h")), Some("/h/.local/share/faasm".into()));
        assert_eq!(find(None, None, None), None);
    }

    #[test]
    fn one_command_at_a_time_changes_a_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let layout = ClusterDirectory::new(dir.path());
        let first = layout.lock().unwrap();
        assert!(layout.lock().unwrap_err().message.contains("another"));
        drop(first);
        assert!(layout.lock().is_ok());
        assert!(!layout.has_unrelated_files().unwrap());
        std::fs::write(dir.path().join("thesis.tex"), "").unwrap();
        assert!(layout.has_unrelated_files().unwrap());
    }
}
