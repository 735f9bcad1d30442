//! The command with which the first leader bootstraps a cluster.

use std::path::Path;

use faasm_config::ClusterConfig;
use faasm_consensus::membership::members::configured_members;
use faasm_net::CertificateAuthority;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::members::{ClusterCa, MemberCommand, TokenHash};

/// Builds the command from the configured nodes, the first admin and, if its key is in `certs`, the
/// CA.
pub(super) fn command(cluster: &ClusterConfig, certs: &Path) -> MemberCommand {
    let authority = CertificateAuthority::load(certs).ok().map(|ca| ClusterCa {
        generation: 1,
        cert_pem: ca.cert_pem().to_owned(),
        key_pem: ca.key_pem(),
        previous: None,
    });
    MemberCommand::Bootstrap {
        members: configured_members(cluster),
        ca: authority,
        admin: cluster.admin_token_hash.as_deref().and_then(TokenHash::parse),
        now_ms: now_ms(),
    }
}
