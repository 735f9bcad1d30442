//! `faasm node --bootstrap`: the first node of a new cluster.

use super::directory::NodeDirectory;
use super::listen::ListenAddresses;
use crate::cli::exit::{CliError, CliResult};
use crate::cli::secret;
use crate::config::{ClusterConfig, NodeAddress};
use crate::id::{ClusterId, NodeId};
use crate::net::CertificateAuthority;
use crate::wire::members::TokenHash;
use crate::wire::token;

const FIRST_NODE: NodeId = NodeId(1);

/// Creates a one-node cluster: its id, its CA, the node's certificate and the admin token.
pub fn create_cluster(
    node_dir: &NodeDirectory,
    name: &str,
    listen: &ListenAddresses,
) -> CliResult<(ClusterConfig, NodeId)> {
    let (http, quic) = listen.resolve()?;
    let cluster = ClusterId::random();
    let certs = node_dir.certs();
    // Certificates left by an interrupted bootstrap were never used.
    let _gone = std::fs::remove_dir_all(&certs);
    let ca = CertificateAuthority::create(cluster).map_err(CliError::local)?;
    let mut addrs = vec![http.ip(), quic.ip()];
    addrs.dedup();
    ca.save(&certs).map_err(CliError::local)?;
    ca.issue(FIRST_NODE, &addrs).and_then(|id| id.save(&certs)).map_err(CliError::local)?;
    let token = token::generate();
    secret::write(&node_dir.admin_token(), &token)?;
    let config = ClusterConfig {
        name: name.to_owned(),
        id: Some(cluster.to_string()),
        admin_token_hash: Some(TokenHash::of(&token).to_string()),
        founders: vec![FIRST_NODE.0],
        nodes: vec![NodeAddress { id: FIRST_NODE.0, quic, http }],
    };
    node_dir.save(&config, FIRST_NODE)?;
    Ok((config, FIRST_NODE))
}
