//! Adds a node to a running cluster.

use std::fmt::Display;
use std::path::PathBuf;

use faasm_api::calls::NodesView;
use faasm_api::certs::CaProofView;
use faasm_api::nodes::{
    JoinAnswer, JoinRequest, MemberPlaceView, NewTokenView, RevokedView, TokenRequest,
};
use faasm_config::{ClusterConfig, NodeAddress};
use faasm_net::{NewKey, NodeIdentity, ca_hash};
use faasm_types::id::NodeId;

use super::atomic_file::write_secret;
use super::directory::NodeDirectory;
use super::error::SetupError::{self, InvalidResponse};
use super::error::file_error;
use super::listen::NodeBindings;
use super::new_files::read_if_present;
use super::worker::WorkerDirectory;

/// How a new node and a member authenticate each other.
pub enum MemberAccess<'a> {
    /// Not at all, so the response must be verified.
    Unverified,
    /// The member has a certificate from this CA, in PEM format.
    Authority(&'a str),
    /// The member has a certificate from the CA in this file, and receives the admin token.
    Admin { ca: PathBuf, token: &'a str },
}

/// The part of a member's HTTP API that a new node uses.
pub trait MemberClient: Sized {
    type Error: Display + From<SetupError>;

    fn connect(base_url: &str, access: MemberAccess<'_>) -> Result<Self, Self::Error>;
    /// Returns the trusted CA certificates in PEM format, without validating them.
    fn ca_certs(&self) -> Result<Vec<u8>, Self::Error>;
    /// Returns the CA certificates with a MAC for the admin token with this id.
    fn ca_proof(&self, token_id: &str) -> Result<CaProofView, Self::Error>;
    fn members(&self) -> Result<NodesView, Self::Error>;
    fn create_join_token(&self, token: &TokenRequest) -> Result<NewTokenView, Self::Error>;
    fn revoke_join_token(&self, name: &str) -> Result<RevokedView, Self::Error>;
    fn join(&self, node: &JoinRequest) -> Result<JoinAnswer, Self::Error>;
}

pub struct JoinArguments<'a> {
    /// The base URL of a member.
    pub member: &'a str,
    /// The join token.
    pub token: &'a str,
    pub replaces: Option<NodeId>,
    pub bindings: &'a NodeBindings,
}

/// Sends a join request to a member, and saves the certificate and membership from its response.
pub fn join<C: MemberClient>(
    node_dir: &NodeDirectory,
    args: &JoinArguments<'_>,
) -> Result<(ClusterConfig, NodeId), C::Error> {
    node_dir.clear_for_new_node()?;
    let key = load_or_create_key(node_dir)?;
    // Verify the CA even for plain HTTP, because another cluster may be using that address.
    let ca_pem = fetch_verified_ca::<C>(args.member, args.token)?;
    node_dir.clear_authority(Some(&ca_pem))?;
    let client = C::connect(args.member, MemberAccess::Authority(&ca_pem))?;
    let request = JoinRequest {
        token: args.token.to_owned(),
        request_pem: key.request_pem.clone(),
        quic: args.bindings.quic.advertised.to_string(),
        http: args.bindings.http.advertised.to_string(),
        replaces: args.replaces.map(|node| node.to_string()),
        protocol: Some(faasm_wire::protocol::ProtocolRange::supported()),
        worker: WorkerDirectory::is_one(node_dir.root()),
    };
    node_dir.save_listen(args.bindings)?;
    Ok(save_membership(node_dir, key, client.join(&request)?)?)
}

/// The key is saved before the request, because a retry with the same key receives the same node
/// id.
fn load_or_create_key(node_dir: &NodeDirectory) -> Result<NewKey, SetupError> {
    let path = node_dir.root().join("join-key.pem");
    if let Some(pem) = read_if_present(&path)? {
        return Ok(NewKey::from_pem(&pem)?);
    }
    std::fs::create_dir_all(node_dir.root()).map_err(file_error(node_dir.root()))?;
    let key = NewKey::generate()?;
    write_secret(&path, &key.key_pem)?;
    Ok(key)
}

fn save_membership(
    node_dir: &NodeDirectory,
    key: NewKey,
    response: JoinAnswer,
) -> Result<(ClusterConfig, NodeId), SetupError> {
    let node: NodeId = response.node.parse().map_err(|_| InvalidResponse(response.node))?;
    let identity =
        NodeIdentity { ca_pem: response.ca_pem, cert_pem: response.cert_pem, key_pem: key.key_pem };
    let name = identity.name()?;
    if name.node != node || name.cluster.to_string() != response.cluster {
        return Err(InvalidResponse(name.to_string()));
    }
    let nodes = response.members.iter().map(parse_member).collect::<Result<Vec<_>, _>>()?;
    let config = ClusterConfig {
        name: response.name,
        id: Some(response.cluster),
        admin_token_hash: None,
        founders: response.founders,
        nodes,
    };
    node_dir.save_new_node(&identity, &config, node)?;
    // The key is now stored with its certificate.
    let _gone = std::fs::remove_file(node_dir.root().join("join-key.pem"));
    Ok((config, node))
}

fn parse_member(view: &MemberPlaceView) -> Result<NodeAddress, SetupError> {
    let address = |text: &str| text.parse().map_err(|_| InvalidResponse(text.to_owned()));
    Ok(NodeAddress {
        id: view.id,
        quic: address(&view.quic)?,
        http: address(&view.http)?,
        zone: None,
    })
}

/// Downloads the member's CA certificate and checks it against the hash in the token. This happens
/// before the member is trusted and before the token is sent.
fn fetch_verified_ca<C: MemberClient>(base: &str, token: &str) -> Result<String, C::Error> {
    let pem = C::connect(base, MemberAccess::Unverified)?.ca_certs()?;
    let pem = String::from_utf8(pem).map_err(|_| InvalidResponse("CA certificate".to_owned()))?;
    let expected_hash = token.rsplit('_').next().unwrap_or_default();
    if ca_hash(&pem).is_ok_and(|hash| hash == expected_hash) {
        return Ok(pem);
    }
    Err(SetupError::CaMismatch { member: base.to_owned() }.into())
}
