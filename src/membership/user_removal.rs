//! Removes a user, and deletes what it has stored.
//!
//! The deletion can take minutes, and its node can fail. A *marker*, which is a hidden value, exists
//! from before the user is removed until the data is gone. Meanwhile, the removal can be repeated,
//! and no new user can take the name and inherit the data.

use std::time::{Duration, Instant};

use faasm_consensus::membership::users::FIRST_ADMIN;
use faasm_handles::{ComponentError, NodeHandles};
use faasm_state::global::StateError;
use faasm_state::overview::{NodeOverview, StateOverview};
use faasm_state::stream::GlobalValue;
use faasm_types::id::Name;
use faasm_util::clock::now_us;
use faasm_wire::state::shards::{FILE_KEY_PREFIX, StateKey};
use faasm_wire::state::{ListValues, MAX_LISTED, OpRejection, WriteCondition, WriteOp};
use faasm_wire::users::UserCommand;
use futures_util::{StreamExt, TryStreamExt};
use tokio::time::timeout;

use crate::error::MembershipError;
use crate::users::change_user;

const MARKER_PREFIX: &str = "\0removed-users/";
/// How long an unavailable shard may delay the revocation of the user's tokens.
const MARKER_WAIT: Duration = Duration::from_secs(2);
/// Timeout for deleting a removed user's schedules and delayed calls, one for each actor's alarm.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(600);
/// How long a request waits for a removal, which then continues.
const REMOVAL_WAIT: Duration = Duration::from_secs(60);
/// Timeout for deleting a removed user's values. It suffices for millions of values and actors.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3600);
/// Timeout for listing values across all shards.
const LIST_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_CONCURRENT_DELETES: usize = 64;

/// Removes a user with its tokens, functions, calls, values, files and actors, or completes an
/// interrupted removal. It continues if the future is dropped. See [`change_user`].
pub async fn remove_user(
    handles: &NodeHandles,
    name: &Name,
    has_open_mode: bool,
) -> Result<(), MembershipError> {
    let removal = handles.net.runtime().spawn(remove(handles.clone(), name.clone(), has_open_mode));
    let joined = timeout(REMOVAL_WAIT, removal).await;
    joined
        .map_err(|_| MembershipError::StillDeleting(name.clone()))?
        .map_err(ComponentError::internal)?
}

/// Fails if a new user of this name would inherit the data of a removed one.
pub async fn check_name_reusable(
    handles: &NodeHandles,
    name: &Name,
) -> Result<(), MembershipError> {
    match !exists(handles, name) && has_marker(handles, name).await? {
        true => Err(MembershipError::RemovalIncomplete(name.clone())),
        false => Ok(()),
    }
}

async fn remove(
    handles: NodeHandles,
    user: Name,
    has_open_mode: bool,
) -> Result<(), MembershipError> {
    let (handles, user) = (&handles, &user);
    let is_marked = exists(handles, user)
        && matches!(timeout(MARKER_WAIT, create_marker(handles, user)).await, Ok(Ok(())));
    let command = UserCommand::Remove { name: user.to_string() };
    match change_user(handles, user, command, has_open_mode).await {
        Ok(()) => tracing::info!(%user, "user removed"),
        Err(MembershipError::UserNotFound(_)) if has_marker(handles, user).await? => {}
        Err(error) => return Err(error),
    }
    // A full disk must not prevent the deletion, which frees space.
    if !is_marked && let Err(error) = create_marker(handles, user).await {
        tracing::warn!(%user, %error, "the removal cannot be resumed if it is interrupted");
    }
    delete_data(handles, user).await.inspect_err(|error| tracing::warn!("{error}"))
}

fn exists(handles: &NodeHandles, user: &Name) -> bool {
    handles.consensus.users().get(user.as_str()).is_some()
}

/// It does not belong to the user, who may be at the quota.
fn marker(handles: &NodeHandles, user: &Name) -> GlobalValue {
    let key = StateKey { user: FIRST_ADMIN.into(), key: format!("{MARKER_PREFIX}{user}") };
    GlobalValue::new(handles.state.global(), key)
}

async fn create_marker(handles: &NodeHandles, user: &Name) -> Result<(), StateError> {
    match marker(handles, user).write(WriteOp::Create { len: 0 }, Default::default()).await {
        Ok(_) | Err(StateError::Rejected(OpRejection::Exists)) => Ok(()),
        Err(error) => Err(error),
    }
}

async fn has_marker(handles: &NodeHandles, user: &Name) -> Result<bool, MembershipError> {
    let found = marker(handles, user).stat().await;
    Ok(found.map_err(|error| MembershipError::RemovalUnknown(user.clone(), error))?.is_some())
}

async fn delete_data(handles: &NodeHandles, user: &Name) -> Result<(), MembershipError> {
    let pending = timeout(CLEANUP_TIMEOUT, handles.records.delete_pending(user, now_us()));
    let values = timeout(REMOVAL_TIMEOUT, delete_values(handles, user));
    let (pending, values) = tokio::join!(pending, values);
    let remain = |error| MembershipError::ValuesRemain(user.clone(), error);
    values.unwrap_or_else(|_| Err(StateError::Unavailable("timed out".into()))).map_err(remain)?;
    let reason = match pending {
        Ok(Ok(())) => {
            return delete(marker(handles, user), WriteCondition::Any).await.map_err(remain);
        }
        Ok(Err(error)) => error.detail,
        Err(_) => "timed out".to_owned(),
    };
    Err(MembershipError::CallsRemain(user.clone(), reason))
}

/// Stops if there is a new user of the same name, because a concurrent removal has completed.
async fn delete_values(handles: &NodeHandles, user: &Name) -> Result<(), StateError> {
    let overview = NodeOverview::new(handles.state.clone(), handles.consensus.clone());
    // The values that store files and actors are hidden from normal listings, and deleted last.
    let mut prefixes = vec![FILE_KEY_PREFIX.to_string(), String::new()];
    while let Some(prefix) = prefixes.last().cloned() {
        let list = ListValues { user: user.to_string(), prefix, after: None, limit: MAX_LISTED };
        let mut page = overview.list(list, Instant::now() + LIST_TIMEOUT).await?;
        page.retain(|value| !value.key.key.starts_with(MARKER_PREFIX));
        if page.is_empty() {
            prefixes.pop();
        } else if exists(handles, user) {
            return Err(StateError::Unavailable("the user has been added again".into()));
        }
        let deletes = futures_util::stream::iter(page).map(|listed| {
            let condition = WriteCondition::Generation(listed.stat.version.generation);
            delete(GlobalValue::new(handles.state.global(), listed.key), condition)
        });
        deletes.buffer_unordered(MAX_CONCURRENT_DELETES).try_collect::<()>().await?;
    }
    Ok(())
}

async fn delete(value: GlobalValue, condition: WriteCondition) -> Result<(), StateError> {
    match value.delete(condition).await {
        Ok(_) | Err(StateError::Rejected(OpRejection::Missing | OpRejection::Stale)) => Ok(()),
        Err(error) => Err(error),
    }
}
