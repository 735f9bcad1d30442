//! Commits changes to the registry.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_actors::runtime::DeletedActors;
use faasm_api::function_config::FunctionConfig;
use faasm_handles::{ComponentError, NodeHandles};
use faasm_types::errno::CallError;
use faasm_types::id::FunctionKey;
use faasm_util::plural::counted;
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};
use faasm_wire::function::FunctionEntry;
use faasm_wire::function::versions::{MAX_VERSIONS, PutCondition, put_command};

use crate::actors;
use crate::error::DeployError;

/// How often a compare-and-set is tried. It fails only when another change succeeds, so this many
/// concurrent changes to one function all succeed.
pub const MAX_ATTEMPTS: usize = 64;
/// How often an upload checks whether its node was removed; well within the time for which a
/// removed node keeps serving.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Much longer than a leader election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// The current version after a request to change it.
pub struct Committed {
    pub entry: FunctionEntry,
    pub is_new: bool,
    /// The settings that the previous version had and this one lacks.
    pub dropped: Vec<String>,
    pub warnings: Vec<String>,
}

impl Committed {
    pub fn unchanged(entry: &FunctionEntry) -> Self {
        Self { entry: entry.clone(), is_new: false, dropped: Vec::new(), warnings: Vec::new() }
    }
}

/// The retained versions, oldest first, including every change that was committed before this call.
pub async fn latest_versions(
    handles: &NodeHandles,
    key: &FunctionKey,
) -> Result<Vec<Arc<FunctionEntry>>, DeployError> {
    let consensus = &handles.consensus;
    consensus.read_barrier(Instant::now() + PROPOSAL_TIMEOUT).await?;
    Ok(consensus.function_versions(key))
}

/// Makes `entry` the current version, and waits until every live node has it. Returns `None` if the
/// condition does not hold.
pub async fn add_version(
    handles: &NodeHandles,
    key: &FunctionKey,
    mut entry: FunctionEntry,
    condition: PutCondition,
) -> Result<Option<Committed>, ComponentError> {
    let consensus = &handles.consensus;
    consensus.encrypt_settings(&key.user, Arc::make_mut(&mut entry.settings)).await?;
    let before = consensus.function_versions(key);
    let (index, response) = propose(handles, key, put_command(key, &entry, condition)).await?;
    let CommandResponse::Version(number) = response else { return Ok(None) };
    (entry.version, entry.meta.number) = (index, number);
    let (hash, origin) = (entry.wasm, entry.meta.origin);
    tracing::info!(function = %key, %hash, version = index, number, ?origin, "function uploaded");

    let after = consensus.function_versions(key);
    let previous = after.iter().chain(&before).find(|old| old.meta.number + 1 == number);
    // What a package provides by default has not been dropped.
    let current = FunctionConfig::effective(&entry);
    let dropped = previous.map(|previous| FunctionConfig::of(previous).absent_from(&current));
    let outdated = actors::outdated_warning(handles, key, previous.map(Arc::as_ref)).await;
    let mut warnings = Vec::from_iter(outdated);
    if (1..MAX_VERSIONS.min(before.len() + 1)).contains(&after.len()) {
        warnings.push(format!(
            "the user's quota or the registry's size limit leaves only {} of {key}",
            counted(after.len(), "version")
        ));
    }
    Ok(Some(Committed { entry, is_new: true, dropped: dropped.unwrap_or_default(), warnings }))
}

/// Proposes a change to a function. Unless it was `NotFound`, waits until every live node has
/// applied it. Returns its log index and the response, which is not an error.
async fn propose(
    handles: &NodeHandles,
    key: &FunctionKey,
    command: ConsensusCommand,
) -> Result<(u64, CommandResponse), ComponentError> {
    let consensus = &handles.consensus;
    let applied = consensus.propose(command, Instant::now() + PROPOSAL_TIMEOUT).await?;
    match applied.response {
        CommandResponse::Rejected(reason) => return Err(ComponentError::Rejected(reason)),
        CommandResponse::OverQuota(reason) => return Err(ComponentError::OverQuota(reason)),
        CommandResponse::NotFound => {}
        _ => handles.wait_for_propagation(applied.index, &format!("the change to {key}")).await?,
    }
    Ok((applied.index, applied.response))
}

/// Runs `work`, but fails once this node has been removed from the cluster, and so can no longer
/// store a blob. Nothing has been registered at that point, so the client can safely try again.
pub async fn unless_removed<T>(
    handles: &NodeHandles,
    work: impl Future<Output = Result<T, DeployError>>,
) -> Result<T, DeployError> {
    let (node, consensus, net) = (handles.node, &handles.consensus, &handles.net);
    let removed = async {
        while !consensus.membership().was_removed(node)
            && (consensus.session_is_live() || !net.was_removed())
        {
            tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = removed => Err(DeployError::NodeRemoved(node)),
        result = work => result,
    }
}

/// Deletes a function with all its versions, and then its actors, which can then no longer create
/// each other. A repetition completes a deletion that was interrupted.
pub async fn delete_with_actors(
    handles: &NodeHandles,
    key: &FunctionKey,
) -> Result<DeletedActors, DeployError> {
    let (user, name) = (key.user.to_string(), key.name.to_string());
    let command = ConsensusCommand::DeleteFunction { user, name };
    let existed = propose(handles, key, command).await?.1 != CommandResponse::NotFound;
    let deleted = handles.actors.delete_all(key).await?;
    if !existed && deleted.actors == 0 {
        return Err(DeployError::NotFound(key.clone()));
    }
    tracing::info!(function = %key, actors = deleted.actors, "function deleted");
    Ok(deleted)
}

/// Deletes a function with all its versions, unless it has actors.
pub async fn delete(handles: &NodeHandles, key: &FunctionKey) -> Result<(), DeployError> {
    let versions = handles.consensus.function_versions(key);
    let may_have_actors = versions.into_iter().any(|entry| entry.settings.actor.is_some());
    if may_have_actors && actors::exist(handles, key).await? {
        return Err(DeployError::HasActors(key.clone()));
    }
    let (user, name) = (key.user.to_string(), key.name.to_string());
    let command = ConsensusCommand::DeleteFunction { user, name };
    if propose(handles, key, command).await?.1 == CommandResponse::NotFound {
        return Err(DeployError::NotFound(key.clone()));
    }
    if may_have_actors {
        // A message may have created one since the check.
        handles.actors.store().delete_orphans(key).await.map_err(CallError::from)?;
    }
    tracing::info!(function = %key, "function deleted");
    Ok(())
}
