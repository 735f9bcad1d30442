//! Joining, draining and removing nodes: `/v1/nodes/join`, `/v1/nodes/tokens`, `/v1/nodes/{id}`.

use std::time::{Duration, Instant};

use axum::extract::{Path, Request};
use faasm_api::nodes::{
    ChangedView, JoinAnswer, JoinRequest, MemberPlaceView, NewTokenView, RevokedView, SelfView,
    TokenRequest, TokenView, TokensView,
};
use faasm_config::{AddressError, HostPort};
use faasm_consensus::membership::members::MemberTable;
use faasm_consensus::{MemberView, ProposeError};
use faasm_net::{CertificateAuthority, SigningRequest, ca_hash};
use faasm_types::errno::Errno;
use faasm_types::id::NodeId;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};
use faasm_wire::members::{ClusterCa, ClusterMember, JoinToken, MemberCommand, TokenHash};
use faasm_wire::protocol::PROTOCOL_0_4;
use http::{StatusCode, Uri};
use serde::de::DeserializeOwned;

use crate::audit::AuditNote;
use crate::calls::request;
use crate::error::ApiError;
use crate::input::body;
use crate::input::extract::{EmptyQuery, NodePath};
use crate::state::{self, Gateway, GatewayState, HandlerResult};

const MAX_BODY_BYTES: usize = 64 << 10;
/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the session of a stopped node to expire.
const SESSION_EXPIRY_TIMEOUT: Duration = Duration::from_secs(8);
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for other nodes to report which blobs they hold.
const BLOB_COUNT_TIMEOUT: Duration = Duration::from_secs(5);
/// Long enough for the last replica of a concurrent upload.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a removed node waits for its peers to disconnect it. It exits soon afterwards.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(800);
const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
const RECOVERY_HINT: &str = "If a majority is lost for good, stop the remaining nodes and rebuild \
     the cluster from one of them with `faasm recover --data-dir DIR`";
const TOKEN_PREFIX: &str = "faasm_join";

/// `POST /v1/nodes/join`: admits a node. The join token in the body is the only credential.
pub async fn join(gateway: Gateway, request: Request) -> HandlerResult {
    let params: JoinRequest = read_json(&gateway, request).await?;
    let admission = SigningRequest::parse(&params.request_pem)
        .map_err(|error| ApiError::invalid(error.to_string()))?;
    let (quic, http) = (parse_address("quic", &params.quic)?, parse_address("http", &params.http)?);
    let replaces = params.replaces.as_deref().map(str::parse::<NodeId>).transpose()?;
    super::upgrade::check_joiner(&gateway, params.protocol)?;
    if let Some(node) = replaces {
        let alternative = "or specify the node whose disk was lost";
        require_quorum(&gateway).await?;
        // The node may have stopped a moment ago.
        let deadline = Instant::now() + SESSION_EXPIRY_TIMEOUT;
        while check_removable(&gateway, node, alternative).is_err() && Instant::now() < deadline {
            tokio::time::sleep(SESSION_POLL_INTERVAL).await;
        }
        check_removable(&gateway, node, alternative)?;
        // If the node is down, the request declares its disk lost.
        if gateway.handles.consensus.session_of(node).is_some() {
            check_evacuated(&gateway, node).await?;
        }
    }
    let membership = gateway.handles.consensus.membership();
    let authority = require_ca(&membership)?;
    let join = MemberCommand::Join {
        token: token_hash(&params.token),
        key: admission.key(),
        quic: quic.to_string(),
        http: http.to_string(),
        replaces,
        now_ms: now_ms(),
    };
    let node = match commit_change(&gateway, join).await? {
        CommandResponse::Joined(node) => node,
        other => {
            let detail = format!("unexpected response to the join command: {other:?}");
            return Err(ApiError::internal(detail));
        }
    };
    let ca = CertificateAuthority::from_pem(authority.cert_pem.clone(), &authority.key_pem)
        .map_err(ApiError::internal)?
        .with_generation(authority.generation);
    let hosts = [quic.host(), http.host()];
    let cert_pem = admission.sign(&ca, node, &hosts).map_err(ApiError::internal)?;
    tracing::info!(%node, %quic, %http, "node joined");
    let membership = gateway.handles.consensus.membership();
    let member_view = |member: &ClusterMember| MemberPlaceView {
        id: member.node.0,
        quic: member.quic.clone(),
        http: member.http.clone(),
    };
    let previous_ca = authority.previous.as_deref().unwrap_or_default();
    let note = AuditNote(format!("node={node} token={}", token_hash(&params.token).short_id()));
    state::json_ok(&JoinAnswer {
        node: node.to_string(),
        cluster: ca.cluster().to_string(),
        name: gateway.handles.cluster.to_string(),
        ca_pem: format!("{}{previous_ca}", authority.cert_pem),
        cert_pem,
        founders: membership.initial_members().iter().map(|founder| founder.0).collect(),
        members: membership.all().values().map(member_view).collect(),
    })
    .map(|response| note.attach(response))
}

/// `POST /v1/nodes/tokens`: creates a join token.
pub async fn create_token(gateway: Gateway, request: Request) -> HandlerResult {
    let params: TokenRequest = read_json(&gateway, request).await?;
    let lifetime = Duration::from_secs(params.expires_s);
    if lifetime.is_zero() || lifetime > MAX_TOKEN_LIFETIME {
        let max = MAX_TOKEN_LIFETIME.as_secs();
        return Err(ApiError::invalid(format!("expires_s must be between 1 and {max} seconds")));
    }
    let authority = require_ca(&gateway.handles.consensus.membership())?;
    let ca = ca_hash(&authority.cert_pem).map_err(ApiError::internal)?;
    let secret: [u8; 32] = rand::random();
    let secret: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let token = format!("{TOKEN_PREFIX}_{secret}_{ca}");
    let expires_ms = now_ms() + params.expires_s * 1000;
    let hash = token_hash(&token);
    let put = MemberCommand::PutJoinToken(JoinToken { hash, expires_ms, uses: params.uses });
    commit_change(&gateway, put).await?;
    let view = NewTokenView { token, name: hash.short_id(), expires_ms, uses: params.uses };
    Ok(AuditNote(format!("token={}", view.name)).attach(state::json_ok(&view)?))
}

/// `GET /v1/nodes/tokens`
pub async fn list_tokens(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let now = now_ms();
    let membership = gateway.handles.consensus.membership();
    let unexpired = membership.join_tokens().iter().filter(|token| token.expires_ms > now);
    let view = |token: &JoinToken| TokenView {
        name: token.hash.short_id(),
        expires_ms: token.expires_ms,
        uses: token.uses,
    };
    state::json_ok(&TokensView { tokens: unexpired.map(view).collect() })
}

/// `DELETE /v1/nodes/tokens/{name}`: revokes a join token.
pub async fn revoke_token(gateway: Gateway, Path(name): Path<String>) -> HandlerResult {
    commit_change(&gateway, MemberCommand::RemoveJoinToken(name.clone())).await?;
    state::json_ok(&RevokedView { revoked: name })
}

/// `PUT /v1/nodes/{id}/drain`: the node stops accepting calls, and hands over its vote and blobs.
pub async fn drain(gateway: Gateway, NodePath(node): NodePath) -> HandlerResult {
    set_draining(&gateway, node, true).await
}

/// `DELETE /v1/nodes/{id}/drain`: the node accepts calls again.
pub async fn undrain(gateway: Gateway, NodePath(node): NodePath) -> HandlerResult {
    set_draining(&gateway, node, false).await
}

async fn set_draining(gateway: &GatewayState, node: NodeId, draining: bool) -> HandlerResult {
    let members = gateway.handles.consensus.members();
    let is_active = |member: &MemberView| !member.draining && member.session.is_some();
    if draining && !members.iter().any(|member| member.node != node && is_active(member)) {
        let detail = format!("cannot drain node {node}: no other node is up and accepting calls");
        return Err(ApiError::invalid(detail));
    }
    commit_change(gateway, MemberCommand::SetDraining { node, draining }).await?;
    let state = if draining { "draining" } else { "active" };
    tracing::info!(%node, state, "node state changed");
    state::json_ok(&ChangedView { node: node.to_string(), state: state.to_owned() })
}

/// `DELETE /v1/nodes/{id}`: removes a node permanently. It must be drained or down, and have no
/// data that the others lack. `?force` waives that, and terminates its running calls.
pub async fn remove(gateway: Gateway, NodePath(node): NodePath, uri: Uri) -> HandlerResult {
    if !request::parse_flag(uri.query(), "force")? {
        let alternative = "or force its removal, which terminates the calls running on it";
        require_quorum(&gateway).await?;
        check_removable(&gateway, node, alternative)?;
        check_evacuated(&gateway, node).await?;
        close_relay(&gateway, node).await;
        // The drain may have been cancelled meanwhile.
        check_removable(&gateway, node, alternative)?;
    }
    commit_removal(&gateway, node).await?;
    tracing::info!(%node, "node removed");
    state::json_ok(&ChangedView { node: node.to_string(), state: "removed".to_owned() })
}

/// Lets a drained node complete its writes and the requests to endpoints that it relays. Release
/// 0.3 cannot be asked to.
async fn close_relay(gateway: &GatewayState, node: NodeId) {
    let handles = &gateway.handles;
    let is_up = |member: &MemberView| member.node == node && member.session.is_some();
    let relays = handles.consensus.members().iter().any(is_up)
        && (node == handles.node || handles.net.protocol_version(node) >= Some(PROTOCOL_0_4));
    if relays && !handles.records.close_relay(node).await {
        tracing::warn!(%node, "removing a node whose requests have not all completed");
    }
}

/// A node that removes itself may be disconnected before it learns of the commit. The reason that
/// its peers give for that confirms the removal.
async fn commit_removal(gateway: &GatewayState, node: NodeId) -> Result<(), ApiError> {
    let (handles, commit) =
        (&gateway.handles, commit_change(gateway, MemberCommand::Remove { node }));
    if node != handles.node {
        return commit.await.map(drop);
    }
    let disconnected = || async {
        while !handles.net.was_removed() {
            tokio::time::sleep(SESSION_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        () = disconnected() => Ok(()),
        result = commit => match result {
            Err(error) if !handles.consensus.membership().was_removed(node) => {
                tokio::time::timeout(DISCONNECT_TIMEOUT, disconnected()).await.map_err(|_| error)
            }
            _ => Ok(()),
        },
    }
}

/// Fails if there is no quorum. Sessions expire through Raft, so without a quorum
/// a dead node would appear to be up.
async fn require_quorum(gateway: &GatewayState) -> Result<(), ApiError> {
    let deadline = Instant::now() + PROPOSAL_TIMEOUT;
    gateway.handles.consensus.read_barrier(deadline).await.map_err(with_hint)?;
    Ok(())
}

/// An operator who changes the membership without a quorum is probably trying to restore one.
fn with_hint(error: ProposeError) -> ProposeError {
    match error {
        ProposeError::NoQuorum(reason) => {
            ProposeError::NoQuorum(format!("{reason}. {RECOVERY_HINT}"))
        }
        other => other,
    }
}

/// Fails if the node is up and not draining. `alternative` is a second remedy for the message.
fn check_removable(
    gateway: &GatewayState,
    node: NodeId,
    alternative: &str,
) -> Result<(), ApiError> {
    let members = gateway.handles.consensus.members();
    let member = members.iter().find(|member| member.node == node);
    if member.is_none_or(|member| member.session.is_none() || member.draining) {
        return Ok(());
    }
    let detail =
        format!("node {node} is up; drain it first (`faasm nodes drain {node}`), {alternative}");
    Err(ApiError::new(Errno::Again, detail).with_status(StatusCode::CONFLICT))
}

/// Fails if the node may have data that the others lack.
async fn check_evacuated(gateway: &GatewayState, node: NodeId) -> Result<(), ApiError> {
    let (handles, deadline) = (&gateway.handles, Instant::now() + EVACUATION_TIMEOUT);
    if handles.consensus.membership().get(node).is_none() {
        return Ok(());
    }
    let obstacles = handles.redundancy.wait_until_removable(node, deadline).await.join(", ");
    if obstacles.is_empty() {
        return Ok(());
    }
    let detail = match handles.consensus.session_of(node) {
        Some(_) => format!(
            "node {node} is still draining ({obstacles}); start any nodes that are down, and wait \
             for `faasm nodes drain {node}`"
        ),
        None => format!(
            "node {node} may have the only replica of some data ({obstacles}); start the nodes \
             that are down, or give up its data with `faasm nodes remove {node} --force`"
        ),
    };
    Err(ApiError::new(Errno::Again, detail).with_status(StatusCode::CONFLICT))
}

/// `GET /v1/nodes/self`
pub async fn show_self(gateway: Gateway, _: EmptyQuery) -> HandlerResult {
    let handles = &gateway.handles;
    let members = handles.consensus.members();
    let me = members.iter().find(|member| member.node == handles.node);
    let draining = me.is_none_or(|member| member.draining);
    let under_replicated = match draining {
        true => handles.blobs.under_replicated(Instant::now() + BLOB_COUNT_TIMEOUT).await?.blobs,
        false => 0,
    };
    state::json_ok(&SelfView {
        node: handles.node.to_string(),
        draining,
        voter: me.is_some_and(|member| member.voter),
        calls: handles.records.undrained_call_count(),
        blobs: under_replicated,
        results: 0,
        shards: if draining { handles.consensus.shards().in_sync_count(handles.node) } else { 0 },
    })
}

/// Commits a membership change and waits until every live node has applied it.
async fn commit_change(
    gateway: &GatewayState,
    command: MemberCommand,
) -> Result<CommandResponse, ApiError> {
    let (command, deadline) =
        (ConsensusCommand::Member(command), Instant::now() + PROPOSAL_TIMEOUT);
    let applied = gateway.handles.consensus.propose(command, deadline).await.map_err(with_hint)?;
    match applied.response {
        CommandResponse::NotFound => {
            return Err(ApiError::new(Errno::NoEnt, "no such node or join token"));
        }
        CommandResponse::Rejected(reason) | CommandResponse::OverQuota(reason) => {
            return Err(ApiError::invalid(reason));
        }
        CommandResponse::Done
        | CommandResponse::Joined(_)
        | CommandResponse::Lock(_)
        | CommandResponse::Version(_) => {}
    }
    gateway.handles.wait_for_propagation(applied.index, "the change").await?;
    Ok(applied.response)
}

fn require_ca(membership: &MemberTable) -> Result<ClusterCa, ApiError> {
    membership.ca().cloned().ok_or_else(|| {
        let detail = "nodes cannot join because the cluster has no CA signing key; the first \
             node needs `ca-key.pem` next to its certificate when the cluster is created";
        ApiError::new(Errno::Unavailable, detail)
    })
}

fn token_hash(token: &str) -> TokenHash {
    TokenHash::of(token.trim())
}

fn parse_address(field: &str, text: &str) -> Result<HostPort, ApiError> {
    let invalid = |reason: &str| ApiError::invalid(format!("{field}: `{text}` {reason}"));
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

async fn read_json<T: DeserializeOwned>(
    gateway: &GatewayState,
    request: Request,
) -> Result<T, ApiError> {
    let buffered = body::read(request.into_body(), MAX_BODY_BYTES, &gateway.budget).await?;
    let bytes = if buffered.bytes.is_empty() { b"{}" } else { &buffered.bytes[..] };
    serde_json::from_slice(bytes)
        .map_err(|error| ApiError::invalid(format!("invalid request body: {error}")))
}
