//! Changes the member table and the number of replicas through Raft.

use std::time::{Duration, Instant};

use faasm_consensus::ProposeError;
use faasm_handles::{ComponentError, NodeHandles};
use faasm_wire::consensus::members::MemberCommand;
use faasm_wire::consensus::placement::PlacementCommand;
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};

use crate::error::MembershipError;

/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
const RECOVERY_HINT: &str = "If a majority is lost for good, stop the remaining nodes and rebuild \
     the cluster from one of them with `faasm recover --data-dir DIR`";

/// Commits a membership change and waits until every live node has applied it.
pub async fn commit_change(
    handles: &NodeHandles,
    command: MemberCommand,
) -> Result<CommandResponse, MembershipError> {
    let (command, deadline) =
        (ConsensusCommand::Member(command), Instant::now() + PROPOSAL_TIMEOUT);
    let applied = handles.consensus.propose(command, deadline).await.map_err(with_hint)?;
    match applied.response {
        CommandResponse::NotFound => return Err(MembershipError::NotFound),
        CommandResponse::Rejected(reason) | CommandResponse::OverQuota(reason) => {
            return Err(ComponentError::Rejected(reason).into());
        }
        CommandResponse::Done
        | CommandResponse::Joined(_)
        | CommandResponse::Lock(_)
        | CommandResponse::Version(_) => {}
    }
    handles.wait_for_propagation(applied.index, "the change").await?;
    Ok(applied.response)
}

/// Sets the number of replicas, and waits until every live node knows it. The replicas are then
/// created or deleted in the background.
pub async fn set_replicas(handles: &NodeHandles, count: u8) -> Result<(), MembershipError> {
    handles.consensus.await_cluster_version().await?;
    let command = PlacementCommand::SetReplicas { count };
    let applied =
        handles.consensus.change_placement(command, Instant::now() + PROPOSAL_TIMEOUT).await?;
    if let CommandResponse::Rejected(reason) = applied.response {
        return Err(ComponentError::Rejected(reason).into());
    }
    handles.wait_for_propagation(applied.index, "the number of replicas").await?;
    Ok(())
}

/// Fails if there is no quorum. Sessions expire through Raft, so without a quorum
/// a dead node would appear to be up.
pub async fn require_quorum(handles: &NodeHandles) -> Result<(), MembershipError> {
    let deadline = Instant::now() + PROPOSAL_TIMEOUT;
    handles.consensus.read_barrier(deadline).await.map_err(with_hint)?;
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
