//! The cluster's side of a join: a token admits a node, which receives an id and a certificate.

use std::time::Duration;

use faasm_api::nodes::{
    JoinAnswer, JoinRequest, MemberPlaceView, NewTokenView, TokenRequest, WORKER_TOKEN_PREFIX,
    is_worker_token,
};
use faasm_config::{AddressError, HostPort};
use faasm_handles::{ComponentError, NodeHandles};
use faasm_net::{CertificateAuthority, SigningRequest, ca_hash};
use faasm_types::id::NodeId;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::members::{
    ClusterCa, ClusterMember, JoinToken, KeyHash, MemberCommand, TokenHash,
};
use faasm_wire::protocol::{BASELINE, PROTOCOL_0_5, ProtocolRange};

use crate::commit::commit_change;
use crate::error::MembershipError;
use crate::removal::check_replaceable;

const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
const TOKEN_PREFIX: &str = "faasm_join_";

/// Admits a node. The join token is the only credential.
pub async fn join(
    handles: &NodeHandles,
    params: &JoinRequest,
) -> Result<JoinAnswer, MembershipError> {
    let admission =
        SigningRequest::parse(&params.request_pem).map_err(MembershipError::SigningRequest)?;
    let (quic, http) = (parse_address("quic", &params.quic)?, parse_address("http", &params.http)?);
    let replaces = params.replaces.as_deref().map(str::parse::<NodeId>).transpose()?;
    // Builds before the baseline send no range.
    let range = params.protocol.unwrap_or(ProtocolRange { min: BASELINE - 1, max: BASELINE - 1 });
    range.check(cluster_version(handles)).map_err(MembershipError::Version)?;
    let is_worker = params.worker || is_worker_token(&params.token);
    if is_worker {
        require_workers(handles).await?;
    }
    let key = admission.key();
    let replaces = replaces.or_else(|| worker_at(handles, key, [&quic, &http]));
    if let Some(node) = replaces {
        check_replaceable(handles, node).await?;
    }
    let authority = require_ca(handles)?;
    let join = {
        let (token, now_ms) = (token_hash(&params.token), now_ms());
        let (quic, http) = (quic.to_string(), http.to_string());
        if is_worker {
            MemberCommand::JoinWorker { token, key, quic, http, replaces, now_ms }
        } else {
            MemberCommand::Join { token, key, quic, http, replaces, now_ms }
        }
    };
    let node = match commit_change(handles, join).await? {
        CommandResponse::Joined(node) => node,
        other => {
            let detail = format!("unexpected response to the join command: {other:?}");
            return Err(ComponentError::internal(detail).into());
        }
    };
    let ca = CertificateAuthority::from_pem(authority.cert_pem.clone(), &authority.key_pem)
        .map_err(ComponentError::internal)?
        .with_generation(authority.generation);
    let hosts = [quic.host(), http.host()];
    let cert_pem = admission.sign(&ca, node, &hosts).map_err(ComponentError::internal)?;
    tracing::info!(%node, %quic, %http, is_worker, "node joined");
    let membership = handles.consensus.membership();
    let member_view = |member: &ClusterMember| MemberPlaceView {
        id: member.node.0,
        quic: member.quic.clone(),
        http: member.http.clone(),
    };
    // The new node's cluster file lists these. Other worker nodes would soon be outdated there.
    let lasting =
        membership.all().values().filter(|it| it.node == node || !membership.is_worker(it.node));
    let previous_ca = authority.previous.as_deref().unwrap_or_default();
    Ok(JoinAnswer {
        node: node.to_string(),
        cluster: ca.cluster().to_string(),
        name: handles.cluster.to_string(),
        ca_pem: format!("{}{previous_ca}", authority.cert_pem),
        cert_pem,
        founders: membership.initial_members().iter().map(|founder| founder.0).collect(),
        members: lasting.map(member_view).collect(),
    })
}

/// A worker node whose address the joining node has taken, as happens with pods and spot instances.
fn worker_at(handles: &NodeHandles, key: KeyHash, [quic, http]: [&HostPort; 2]) -> Option<NodeId> {
    let members = handles.consensus.membership();
    let mut workers = members.workers().iter().filter_map(|node| members.get(*node));
    let is_there = |it: &ClusterMember| it.quic == quic.to_string() || it.http == http.to_string();
    // A node that repeats its request finds itself.
    workers.find(|worker| is_there(worker) && !worker.keys.contains(&key)).map(|worker| worker.node)
}

async fn require_workers(handles: &NodeHandles) -> Result<(), MembershipError> {
    handles.consensus.await_cluster_version().await?;
    if cluster_version(handles) < PROTOCOL_0_5 {
        return Err(MembershipError::NotFinalized);
    }
    Ok(())
}

/// The cluster version in the local replica, which a joining node must support.
pub fn cluster_version(handles: &NodeHandles) -> u16 {
    let consensus = &handles.consensus;
    consensus.protocol_table().version().unwrap_or_else(|| consensus.cluster_version().get())
}

/// Creates a join token, of which the cluster stores only the hash.
pub async fn create_join_token(
    handles: &NodeHandles,
    params: &TokenRequest,
) -> Result<NewTokenView, MembershipError> {
    let lifetime = Duration::from_secs(params.expires_s);
    if lifetime.is_zero() || lifetime > MAX_TOKEN_LIFETIME {
        return Err(MembershipError::TokenLifetime(MAX_TOKEN_LIFETIME.as_secs()));
    }
    if params.worker {
        require_workers(handles).await?;
    }
    let authority = require_ca(handles)?;
    let ca = ca_hash(&authority.cert_pem).map_err(ComponentError::internal)?;
    let secret: [u8; 32] = rand::random();
    let secret: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let prefix = if params.worker { WORKER_TOKEN_PREFIX } else { TOKEN_PREFIX };
    let token = format!("{prefix}{secret}_{ca}");
    let expires_ms = now_ms() + params.expires_s * 1000;
    let hash = token_hash(&token);
    let put = MemberCommand::PutJoinToken(JoinToken { hash, expires_ms, uses: params.uses });
    commit_change(handles, put).await?;
    Ok(NewTokenView { token, name: hash.short_id(), expires_ms, uses: params.uses })
}

pub async fn revoke_join_token(handles: &NodeHandles, name: &str) -> Result<(), MembershipError> {
    commit_change(handles, MemberCommand::RemoveJoinToken(name.to_owned())).await.map(drop)
}

pub fn token_hash(token: &str) -> TokenHash {
    TokenHash::of(token.trim())
}

fn require_ca(handles: &NodeHandles) -> Result<ClusterCa, MembershipError> {
    handles.consensus.membership().ca().cloned().ok_or(MembershipError::NoSigningKey)
}

fn parse_address(field: &'static str, text: &str) -> Result<HostPort, MembershipError> {
    let invalid = |reason| MembershipError::Address { field, text: text.to_owned(), reason };
    let address: HostPort =
        text.parse().map_err(|_: AddressError| invalid("is not a valid HOST:PORT address"))?;
    if !address.is_dialable() {
        return Err(invalid(
            "is not a reachable address; specify the address at which other nodes can reach \
             this node",
        ));
    }
    Ok(address)
}
