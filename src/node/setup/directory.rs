//! The files that a node saves after bootstrapping or joining, so that `faasm node --data-dir D`
//! suffices to restart it.
//!
//! ```text
//! D/cluster.toml    the cluster definition when this node joined, with the current addresses
//! D/listen.toml     the addresses that it binds, if they differ from those that it advertises
//! D/node.toml       this node's id; written last
//! D/certs/          its certificate and key, and the CA certificate
//! D/admin.token     the initial admin token, unless the node was started with --join
//! D/removed         exists once the node has been removed from the cluster
//! ```

use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use faasm_config::{ClusterConfig, HostPort, read_toml};
use faasm_net::{CertificateAuthority, NodeIdentity, ca_cluster_id};
use faasm_types::id::NodeId;
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use super::atomic_file::{remove_if_present, sync_directory, write_atomically};
use super::error::{SetupError, file_error};
use super::listen::{NodeBindings, wait_for_release};
use super::new_files::SetupRecord;
use crate::access::check_access;
use crate::stores;

/// The layout of a node's data directory.
pub struct NodeDirectory {
    root: PathBuf,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct DirectoryState {
    id: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct ListenFile {
    http: HostPort,
    quic: HostPort,
}

impl NodeDirectory {
    pub fn new(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn certs(&self) -> PathBuf {
        faasm_config::certs_dir(&self.root)
    }

    pub fn admin_token(&self) -> PathBuf {
        self.root.join("admin.token")
    }

    pub fn removed_marker(&self) -> PathBuf {
        self.root.join("removed")
    }

    fn cluster_file(&self) -> PathBuf {
        self.root.join("cluster.toml")
    }

    fn node_file(&self) -> PathBuf {
        self.root.join("node.toml")
    }

    fn listen_file(&self) -> PathBuf {
        self.root.join("listen.toml")
    }

    /// Checks that this process may use all files in the directory, and keeps a second process out
    /// until the returned file is dropped. Returns `None` if the directory does not exist. The lock
    /// has no effect on a file system without locks.
    pub fn lock(&self) -> Result<Option<File>, SetupError> {
        check_access(&self.root, &self.root)?;
        let dir = match File::open(&self.root) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(file_error(&self.root))?,
        };
        let lock = || flock(&dir, FlockOperation::NonBlockingLockExclusive);
        if wait_for_release(|| lock() == Err(rustix::io::Errno::WOULDBLOCK)) {
            return Ok(Some(dir));
        }
        Err(SetupError::InUse(self.root.clone()))
    }

    /// Replaces the listen addresses in `bindings` with the saved ones, if there are any.
    pub fn load_listen(&self, bindings: &mut NodeBindings) -> Result<(), SetupError> {
        if self.has(&self.listen_file())? {
            let saved: ListenFile = read_toml(&self.listen_file())?;
            (bindings.http.listen, bindings.quic.listen) = (saved.http, saved.quic);
        }
        Ok(())
    }

    pub(super) fn save_listen(
        &self,
        NodeBindings { http, quic }: &NodeBindings,
    ) -> Result<(), SetupError> {
        let path = self.listen_file();
        if http.listen == http.advertised && quic.listen == quic.advertised {
            return remove_if_present(&path).map_err(file_error(&path));
        }
        let file = ListenFile { http: http.listen.clone(), quic: quic.listen.clone() };
        write_atomically(&path, toml::to_string(&file)?.as_bytes())
    }

    /// Loads the cluster definition and the node's id; `None` if the node has not bootstrapped or
    /// joined.
    pub fn load(&self) -> Result<Option<(ClusterConfig, NodeId)>, SetupError> {
        let path = self.node_file();
        if !self.has(&path)? {
            return Ok(None);
        }
        let state: DirectoryState = read_toml(&path).map_err(SetupError::CorruptNodeFile)?;
        let cluster = ClusterConfig::load(&self.cluster_file())?;
        Ok(Some((cluster, NodeId(state.id))))
    }

    pub(super) fn setup_record(&self) -> SetupRecord {
        SetupRecord::new(&self.root)
    }

    /// Prepares the directory for a new node. Fails if that would replace a file that an
    /// interrupted setup has not left.
    pub(super) fn clear_for_new_node(&self) -> Result<(), SetupError> {
        stores::check_unused(&self.root)?;
        let certs = self.certs();
        [certs.join("node-key.pem"), certs.join("node.pem"), self.cluster_file()]
            .iter()
            .try_for_each(|path| self.setup_record().clear(path, |_| false))
    }

    /// Makes way for the CA of the node's cluster. `known` is its certificate, if it exists already.
    /// The operator may have put that CA's files here.
    pub(super) fn clear_authority(&self, known: Option<&str>) -> Result<(), SetupError> {
        let is_its_key = |key: &str| {
            known.is_some_and(|ca| CertificateAuthority::from_pem(ca.to_owned(), key).is_ok())
        };
        let cluster = known.map(ca_cluster_id).transpose()?;
        let is_its_certificate =
            |found: &str| ca_cluster_id(found).is_ok_and(|found| Some(found) == cluster);
        // A rotation of the CA overwrites the key file.
        self.setup_record().clear(&self.certs().join("ca-key.pem"), is_its_key)?;
        self.setup_record().clear(&self.certs().join("ca.pem"), is_its_certificate)
    }

    /// Saves the certificate and the membership of a new node, which completes its setup.
    pub(super) fn save_new_node(
        &self,
        identity: &NodeIdentity,
        cluster: &ClusterConfig,
        node: NodeId,
    ) -> Result<(), SetupError> {
        let NodeIdentity { ca_pem, cert_pem, key_pem } = identity;
        let record = self.setup_record();
        record.add(&[ca_pem, cert_pem, key_pem, &toml::to_string(cluster)?])?;
        let certs = self.certs();
        identity.save(&certs)?;
        sync_directory(&certs).map_err(file_error(&certs))?;
        self.save(cluster, node)?;
        record.finish()
    }

    pub(super) fn save(&self, cluster: &ClusterConfig, node: NodeId) -> Result<(), SetupError> {
        let text = toml::to_string(cluster)?;
        write_atomically(&self.cluster_file(), text.as_bytes())?;
        let state = toml::to_string(&DirectoryState { id: node.0 })?;
        write_atomically(&self.node_file(), state.as_bytes())
    }

    fn has(&self, path: &Path) -> Result<bool, SetupError> {
        path.try_exists().or_else(|error| {
            // Its error names the cause and the remedy.
            check_access(&self.root, &self.root)?;
            Err(SetupError::File(path.to_owned(), error))
        })
    }
}
