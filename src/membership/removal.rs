//! Lets a node leave without losing data or interrupting requests.

use std::time::{Duration, Instant};

use faasm_consensus::MemberView;
use faasm_handles::NodeHandles;
use faasm_types::id::NodeId;
use faasm_wire::consensus::members::MemberCommand;
use faasm_wire::protocol::PROTOCOL_0_4;

use crate::commit::{commit_change, require_quorum};
use crate::error::MembershipError;

/// How long to wait for the session of a stopped node to expire.
const SESSION_EXPIRY_TIMEOUT: Duration = Duration::from_secs(8);
const SESSION_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Long enough for the last replica of a concurrent upload.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a removed node waits for its peers to disconnect it. It exits soon afterwards.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(800);

/// Starts or cancels a drain, and returns the name of the node's new state.
pub async fn set_draining(
    handles: &NodeHandles,
    node: NodeId,
    draining: bool,
) -> Result<&'static str, MembershipError> {
    let members = handles.consensus.members();
    let is_active = |member: &MemberView| member.stores_data() && member.session.is_some();
    if draining && !members.iter().any(|member| member.node != node && is_active(member)) {
        return Err(MembershipError::LastActiveNode(node));
    }
    commit_change(handles, MemberCommand::SetDraining { node, draining }).await?;
    let state = if draining { "draining" } else { "active" };
    tracing::info!(%node, state, "node state changed");
    Ok(state)
}

/// Removes a node permanently. It must be drained or down, and have no data that the others lack.
/// `force` waives that, and terminates its running calls.
pub async fn remove_node(
    handles: &NodeHandles,
    node: NodeId,
    force: bool,
) -> Result<(), MembershipError> {
    if !force {
        let alternative = "or force its removal, which terminates the calls running on it";
        require_quorum(handles).await?;
        check_removable(handles, node, alternative)?;
        check_evacuated(handles, node).await?;
        close_relay(handles, node).await;
        // The drain may have been cancelled meanwhile.
        check_removable(handles, node, alternative)?;
    }
    commit_removal(handles, node).await?;
    tracing::info!(%node, "node removed");
    Ok(())
}

/// Fails unless a joining node may replace `node`.
pub async fn check_replaceable(handles: &NodeHandles, node: NodeId) -> Result<(), MembershipError> {
    let alternative = "or specify the node whose disk was lost";
    require_quorum(handles).await?;
    // The node may have stopped a moment ago.
    let deadline = Instant::now() + SESSION_EXPIRY_TIMEOUT;
    while check_removable(handles, node, alternative).is_err() && Instant::now() < deadline {
        tokio::time::sleep(SESSION_POLL_INTERVAL).await;
    }
    check_removable(handles, node, alternative)?;
    // If the node is down, the request declares its disk lost.
    if handles.consensus.session_of(node).is_some() {
        check_evacuated(handles, node).await?;
    }
    Ok(())
}

/// Lets a drained node complete its writes and the requests to endpoints that it relays. Release
/// 0.3 cannot be asked to.
async fn close_relay(handles: &NodeHandles, node: NodeId) {
    let is_up = |member: &MemberView| member.node == node && member.session.is_some();
    let relays = handles.consensus.members().iter().any(is_up)
        && (node == handles.node || handles.net.protocol_version(node) >= Some(PROTOCOL_0_4));
    if relays && !handles.records.close_relay(node).await {
        tracing::warn!(%node, "removing a node whose requests have not all completed");
    }
}

/// A node that removes itself may be disconnected before it learns of the commit. The reason that
/// its peers give for that confirms the removal.
async fn commit_removal(handles: &NodeHandles, node: NodeId) -> Result<(), MembershipError> {
    let commit = commit_change(handles, MemberCommand::Remove { node });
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

/// Fails if the node is up and not draining. `alternative` is a second remedy for the message.
fn check_removable(
    handles: &NodeHandles,
    node: NodeId,
    alternative: &'static str,
) -> Result<(), MembershipError> {
    let members = handles.consensus.members();
    let member = members.iter().find(|member| member.node == node);
    if member.is_none_or(|member| member.session.is_none() || member.draining) {
        return Ok(());
    }
    Err(MembershipError::NotDrained { node, alternative })
}

/// Fails if the node may have data that the others lack.
async fn check_evacuated(handles: &NodeHandles, node: NodeId) -> Result<(), MembershipError> {
    let deadline = Instant::now() + EVACUATION_TIMEOUT;
    if handles.consensus.membership().get(node).is_none() {
        return Ok(());
    }
    let obstacles = handles.redundancy.wait_until_removable(node, deadline).await.join(", ");
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(match handles.consensus.session_of(node) {
        Some(_) => MembershipError::StillDraining { node, obstacles },
        None => MembershipError::OnlyReplica { node, obstacles },
    })
}
