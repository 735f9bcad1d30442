//! `faasm node --bootstrap`: the first node of a new cluster.

use super::home::NodeDirectory;
use super::listen::ListenAddresses;
use crate::cli::exit::CliError;
use crate::cli::secret;
use crate::config::{ClusterConfig, NodeAddress};
use crate::id::{ClusterId, NodeId};
use crate::net::CertificateAuthority;
use crate::wire::members::TokenHash;
use crate::wire::token;

const FIRST: NodeId = NodeId(1);

/// Creates a one-node cluster: its id, its CA, the node's certificate and the admin token.
pub fn make(
    home: &NodeDirectory,
    name: &str,
    listen: &ListenAddresses,
) -> Result<(ClusterConfig, NodeId), CliError> {
    let (http, quic) = listen.resolve()?;
    let failed = |error: crate::net::IdentityError| CliError::local(error.to_string());
    let cluster = ClusterId::random();
    let certs = home.certs();
    // Certificates left by an interrupted bootstrap were never used.
    let _gone = std::fs::remove_dir_all(&certs);
    let authority = CertificateAuthority::create(cluster).map_err(failed)?;
    let mut addrs = vec![http.ip(), quic.ip()];
    addrs.dedup();
    authority.save(&certs).map_err(failed)?;
    authority.issue(FIRST, &addrs).and_then(|id| id.save(&certs)).map_err(failed)?;
    let token = token::draw();
    secret::write(&home.admin_token(), &token)?;
    let config = ClusterConfig {
        name: name.to_owned(),
        id: Some(cluster.to_string()),
        admin_token_hash: Some(TokenHash::of(&token).to_string()),
        founders: vec![FIRST.0],
        nodes: vec![NodeAddress { id: FIRST.0, quic, http }],
    };
    home.save(&config, FIRST)?;
    Ok((config, FIRST))
}
