//! `faasm node --join`: adds a node to a running cluster.

use faasm_api::nodes::{JoinAnswer, JoinRequest, MemberPlaceView};
use faasm_config::{ClusterConfig, NodeAddress};
use faasm_net::{NewKey, NodeIdentity, ca_hash};
use faasm_types::id::NodeId;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::directory::NodeDirectory;
use super::listen::NodeBindings;
use crate::client::ClusterClient;
use crate::credentials::ClientCredentials;
use crate::exit::{CliError, CliResult, ExitCodes, file_error};
use crate::tls::TlsTrust;
use crate::{address, secret, token};

pub struct JoinArguments<'a> {
    /// HTTP address of a member.
    pub member: &'a str,
    /// The join token, or a file that contains it.
    pub token: &'a str,
    pub replaces: Option<NodeId>,
    pub bindings: &'a NodeBindings,
}

/// Sends a join request to a member, and saves the certificate and membership from its response.
pub fn join(
    node_dir: &NodeDirectory,
    args: &JoinArguments<'_>,
) -> CliResult<(ClusterConfig, NodeId)> {
    let token = read_token(args.token)?;
    let key = load_or_create_key(node_dir)?;
    let base = address::base_url(args.member)?;
    // Verify the CA even for plain HTTP, because another cluster may be using that address.
    let ca_pem = fetch_verified_ca(&base, &token)?;
    let client = if base.starts_with("https://") {
        ClusterClient::over_tls(&base, TlsTrust::Authority(&ca_pem))?
    } else {
        ClusterClient::from_url(&base, ClientCredentials::default())?
    };
    let request = JoinRequest {
        token,
        request_pem: key.request_pem.clone(),
        quic: args.bindings.quic.advertised.to_string(),
        http: args.bindings.http.advertised.to_string(),
        replaces: args.replaces.map(|node| node.to_string()),
        protocol: Some(faasm_wire::protocol::ProtocolRange::supported()),
    };
    node_dir.save_listen(args.bindings)?;
    save_membership(node_dir, key, client.join(&request)?)
}

/// The key is saved before the request, because a retry with the same key receives the same node
/// id.
fn load_or_create_key(node_dir: &NodeDirectory) -> CliResult<NewKey> {
    let path = node_dir.root().join("join-key.pem");
    if let Ok(pem) = std::fs::read_to_string(&path) {
        return NewKey::from_pem(&pem).map_err(CliError::local);
    }
    std::fs::create_dir_all(node_dir.root()).map_err(file_error(node_dir.root()))?;
    let key = NewKey::generate().map_err(CliError::local)?;
    secret::write(&path, &key.key_pem)?;
    Ok(key)
}

fn save_membership(
    node_dir: &NodeDirectory,
    key: NewKey,
    response: JoinAnswer,
) -> CliResult<(ClusterConfig, NodeId)> {
    let node: NodeId = response.node.parse().map_err(|_| invalid_response(&response.node))?;
    let identity =
        NodeIdentity { ca_pem: response.ca_pem, cert_pem: response.cert_pem, key_pem: key.key_pem };
    let name = identity.name().map_err(CliError::local)?;
    if name.node != node || name.cluster.to_string() != response.cluster {
        return Err(invalid_response(&name.to_string()));
    }
    identity.save(&node_dir.certs()).map_err(CliError::local)?;
    let nodes = response.members.iter().map(parse_member).collect::<Result<Vec<_>, _>>()?;
    let config = ClusterConfig {
        name: response.name,
        id: Some(response.cluster),
        admin_token_hash: None,
        founders: response.founders,
        nodes,
    };
    node_dir.save(&config, node)?;
    // The key is now stored with its certificate.
    let _gone = std::fs::remove_file(node_dir.root().join("join-key.pem"));
    Ok((config, node))
}

fn parse_member(view: &MemberPlaceView) -> CliResult<NodeAddress> {
    let address = |text: &str| text.parse().map_err(|_| invalid_response(text));
    Ok(NodeAddress { id: view.id, quic: address(&view.quic)?, http: address(&view.http)? })
}

fn invalid_response(what: &str) -> CliError {
    let message =
        format!("invalid join response (`{what}`); the member may be running a different version");
    CliError::new(ExitCodes::Unreachable, message)
}

/// Accepts a join token, or the path of a file that contains one.
fn read_token(given: &str) -> CliResult<String> {
    let reason = match token::resolve(given) {
        Ok(token) if token.starts_with("faasm_join_") => return Ok(token),
        Ok(_) => "it does not start with faasm_join_".to_owned(),
        Err(error) => error.message,
    };
    Err(CliError::usage(format!(
        "--token is neither a join token (see `faasm nodes token`) nor a file that contains \
         one: {reason}"
    )))
}

/// Downloads the member's CA certificate and checks it against the hash in the token. This happens
/// before the member is trusted and before the token is sent.
fn fetch_verified_ca(base: &str, token: &str) -> CliResult<String> {
    let pem = ClusterClient::over_tls(base, TlsTrust::AcceptAll)?.ca_certs()?;
    let pem = String::from_utf8(pem).map_err(|_| invalid_response("CA certificate"))?;
    let expected_hash = token.rsplit('_').next().unwrap_or_default();
    let certs = CertificateDer::pem_slice_iter(pem.as_bytes());
    if certs.count() > 0 && ca_hash(&pem).is_ok_and(|hash| hash == expected_hash) {
        return Ok(pem);
    }
    let message = format!(
        "the CA of {base} does not match the join token: either it is a different cluster, or \
         the CA has been rotated (`faasm cert rotate --authority`), which invalidates all join \
         tokens; create a new token with `faasm nodes token`"
    );
    Err(CliError::new(ExitCodes::Rejected, message))
}
