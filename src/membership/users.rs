//! Changes the user table through Raft, and deletes what a removed user has stored.

use std::time::{Duration, Instant};

use faasm_handles::{ComponentError, NodeHandles};
use faasm_state::global::StateError;
use faasm_state::overview::{NodeOverview, StateOverview};
use faasm_state::stream::GlobalValue;
use faasm_types::id::Name;
use faasm_util::clock::{now_ms, now_us};
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};
use faasm_wire::shards::FILE_KEY_PREFIX;
use faasm_wire::state::{ListValues, OpRejection, WriteCondition};
use faasm_wire::users::UserCommand;
use futures_util::{StreamExt, TryStreamExt};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::error::MembershipError;

/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for deleting a removed user's schedules and delayed calls.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a request waits for the deletion of a removed user's values, which then continues.
const REMOVAL_WAIT: Duration = Duration::from_secs(60);
/// Timeout for that deletion. It suffices for millions of values and actors.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3600);
/// Timeout for listing values across all shards.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
/// The page size for listing the values of a removed user.
const REMOVAL_PAGE_SIZE: u32 = 1_000;
const MAX_CONCURRENT_DELETES: usize = 64;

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

/// Removes a user with its tokens, functions, running calls, values and actors. See
/// [`change_user`].
pub async fn remove_user(
    handles: &NodeHandles,
    name: &Name,
    has_open_mode: bool,
) -> Result<(), MembershipError> {
    let remove = UserCommand::Remove { name: name.to_string() };
    change_user(handles, name, remove, has_open_mode).await?;
    tracing::info!(user = %name, "user removed");
    let pending = timeout(CLEANUP_TIMEOUT, handles.records.delete_pending(name, now_us()));
    let values = timeout(REMOVAL_WAIT, spawn_deletion(handles.clone(), name.clone()));
    let (pending, values) = tokio::join!(pending, values);
    let joined = values.map_err(|_| MembershipError::StillDeleting(name.clone()))?;
    joined.map_err(ComponentError::internal)??;
    let reason = match pending {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error.detail,
        Err(_) => "timed out".to_owned(),
    };
    Err(MembershipError::CallsRemain(name.clone(), reason))
}

/// The deletion outlives its request, which cannot be repeated once the user is gone.
fn spawn_deletion(handles: NodeHandles, user: Name) -> JoinHandle<Result<(), MembershipError>> {
    handles.net.runtime().clone().spawn(async move {
        let deleted = timeout(REMOVAL_TIMEOUT, delete_values(&handles, &user)).await;
        deleted
            .unwrap_or_else(|_| Err(StateError::Unavailable("timed out".into())))
            .map_err(|error| MembershipError::ValuesRemain(user, error))
            .inspect_err(|error| tracing::warn!("{error}"))
    })
}

/// Deletes all values of a removed user, so that a later user of the same name does not inherit
/// them. It stops if there already is one, whose own values must stay.
async fn delete_values(handles: &NodeHandles, user: &Name) -> Result<(), StateError> {
    let overview = NodeOverview::new(handles.state.clone(), handles.consensus.clone());
    // The values that store files and actors are hidden from normal listings, and deleted last.
    let mut prefixes = vec![FILE_KEY_PREFIX.to_string(), String::new()];
    loop {
        let Some(prefix) = prefixes.last().cloned() else { return Ok(()) };
        let list =
            ListValues { user: user.to_string(), prefix, after: None, limit: REMOVAL_PAGE_SIZE };
        let page = overview.list(list, Instant::now() + LIST_TIMEOUT).await?;
        if page.is_empty() {
            prefixes.pop();
            continue;
        }
        let all = page.into_iter().map(|one| GlobalValue::new(handles.state.global(), one.key));
        let deletes = all.map(|value| async move {
            if handles.consensus.users().get(user.as_str()).is_some() {
                return Err(StateError::Unavailable("the user has been added again".into()));
            }
            match value.delete(WriteCondition::Any).await {
                Ok(_) | Err(StateError::Rejected(OpRejection::Missing)) => Ok(()),
                Err(error) => Err(error),
            }
        });
        let all = futures_util::stream::iter(deletes).buffer_unordered(MAX_CONCURRENT_DELETES);
        all.try_collect::<()>().await?;
    }
}
