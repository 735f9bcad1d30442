//! Changes the user table through Raft.

use std::time::{Duration, Instant};

use faasm_handles::NodeHandles;
use faasm_types::id::Name;
use faasm_util::clock::now_ms;
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};
use faasm_wire::users::UserCommand;

use crate::error::MembershipError;

/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Commits a change of the user table and waits until every live node has applied it.
/// `has_open_mode` is whether requests need no token while the first admin is the only user.
pub async fn change_user(
    handles: &NodeHandles,
    name: &Name,
    command: UserCommand,
    has_open_mode: bool,
) -> Result<(), MembershipError> {
    if handles.consensus.users().would_lock_out(&command, now_ms(), has_open_mode) {
        return Err(MembershipError::AdminLockout);
    }
    let (command, deadline) = (ConsensusCommand::User(command), Instant::now() + PROPOSAL_TIMEOUT);
    let applied = handles.consensus.propose(command, deadline).await?;
    match applied.response {
        CommandResponse::Done
        | CommandResponse::Joined(_)
        | CommandResponse::Lock(_)
        | CommandResponse::Version(_) => {}
        CommandResponse::NotFound => return Err(MembershipError::UserNotFound(name.clone())),
        CommandResponse::Rejected(reason) | CommandResponse::OverQuota(reason) => {
            return Err(MembershipError::UserConflict(reason));
        }
    }
    let change = format!("the change to user {name}");
    Ok(handles.wait_for_propagation(applied.index, &change).await?)
}
