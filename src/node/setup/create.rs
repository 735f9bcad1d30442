//! Bootstraps the first node of a new cluster.

use faasm_config::ClusterConfig;
use faasm_net::CertificateAuthority;
use faasm_types::id::{ClusterId, NodeId};
use faasm_wire::consensus::members::TokenHash;

use super::directory::NodeDirectory;
use super::error::SetupError;
use super::listen::NodeBindings;

const FIRST_NODE: NodeId = NodeId(1);

/// Creates a one-node cluster: its id, its CA, the node's certificate and the admin token file.
pub fn create_cluster(
    node_dir: &NodeDirectory,
    name: &str,
    bindings: &NodeBindings,
    token: &str,
) -> Result<(ClusterConfig, NodeId), SetupError> {
    let address = bindings.advertised(FIRST_NODE);
    let cluster = ClusterId::random();
    node_dir.clear_for_new_node()?;
    node_dir.clear_authority(None)?;
    let record = node_dir.setup_record();
    record.create_secret(&node_dir.admin_token(), token)?;
    let ca = CertificateAuthority::create(cluster)?;
    let hosts = [address.http.host(), address.quic.host()];
    record.add(&[ca.cert_pem(), &ca.key_pem()])?;
    ca.save(&node_dir.certs())?;
    let identity = ca.issue(FIRST_NODE, &hosts)?;
    let config = ClusterConfig {
        name: name.to_owned(),
        id: Some(cluster.to_string()),
        admin_token_hash: Some(TokenHash::of(token).to_string()),
        founders: vec![FIRST_NODE.0],
        nodes: vec![address],
    };
    node_dir.save_listen(bindings)?;
    node_dir.save_new_node(&identity, &config, FIRST_NODE)?;
    Ok((config, FIRST_NODE))
}
