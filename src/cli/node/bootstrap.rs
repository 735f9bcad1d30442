//! `faasm node --bootstrap`: the first node of a new cluster.

use faasm_config::ClusterConfig;
use faasm_net::CertificateAuthority;
use faasm_types::id::{ClusterId, NodeId};
use faasm_wire::members::TokenHash;
use faasm_wire::token;

use super::directory::NodeDirectory;
use super::listen::NodeBindings;
use crate::exit::{CliError, CliResult};
use crate::secret;

const FIRST_NODE: NodeId = NodeId(1);

/// Creates a one-node cluster: its id, its CA, the node's certificate and the admin token.
pub fn create_cluster(
    node_dir: &NodeDirectory,
    name: &str,
    bindings: &NodeBindings,
) -> CliResult<(ClusterConfig, NodeId)> {
    create_cluster_with(node_dir, name, bindings, &token::generate())
}

/// Like [`create_cluster`], with the given admin token.
pub fn create_cluster_with(
    node_dir: &NodeDirectory,
    name: &str,
    bindings: &NodeBindings,
    token: &str,
) -> CliResult<(ClusterConfig, NodeId)> {
    let address = bindings.advertised(FIRST_NODE);
    let cluster = ClusterId::random();
    let certs = node_dir.certs();
    // Certificates left by an interrupted bootstrap were never used.
    let _gone = std::fs::remove_dir_all(&certs);
    let ca = CertificateAuthority::create(cluster).map_err(CliError::local)?;
    let hosts = [address.http.host(), address.quic.host()];
    ca.save(&certs).map_err(CliError::local)?;
    ca.issue(FIRST_NODE, &hosts).and_then(|id| id.save(&certs)).map_err(CliError::local)?;
    secret::write(&node_dir.admin_token(), token)?;
    let config = ClusterConfig {
        name: name.to_owned(),
        id: Some(cluster.to_string()),
        admin_token_hash: Some(TokenHash::of(token).to_string()),
        founders: vec![FIRST_NODE.0],
        nodes: vec![address],
    };
    node_dir.save_listen(bindings)?;
    node_dir.save(&config, FIRST_NODE)?;
    Ok((config, FIRST_NODE))
}
