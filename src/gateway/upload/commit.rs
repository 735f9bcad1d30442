//! Commits changes to the registry, with the checks that every new version must pass.

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_api::function_config::FunctionConfig;
use faasm_handles::NodeHandles;
use faasm_types::errno::Errno;
use faasm_types::id::FunctionKey;
use faasm_util::plural::counted;
use faasm_wire::consensus::{CommandResponse, ConsensusCommand};
use faasm_wire::function::FunctionEntry;
use faasm_wire::versions::{MAX_VERSIONS, PutCondition, put_command};
use http::StatusCode;

use crate::error::ApiError;
use crate::state::GatewayState;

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

/// Checks a configuration against the user's current permissions and secrets, and the cluster's
/// members.
pub fn check_permitted(
    gateway: &GatewayState,
    key: &FunctionKey,
    config: &FunctionConfig,
) -> Result<(), ApiError> {
    let handles = &gateway.handles;
    super::check_domains(&key.user, &config.settings.domains, &handles.consensus.users())?;
    let allowed =
        || handles.functions.network_rules(&handles.calls.node.consensus.network_policy(&key.user));
    super::check_network(&key.user, &config.settings.network, allowed)?;
    super::check_pins(&config.options.pin, || handles.consensus.members())?;
    Ok(handles.consensus.secrets().check_references(&key.user, &config.settings)?)
}

/// The retained versions, oldest first, including every change that was committed before this call.
pub async fn latest_versions(
    gateway: &GatewayState,
    key: &FunctionKey,
) -> Result<Vec<Arc<FunctionEntry>>, ApiError> {
    let consensus = &gateway.handles.consensus;
    consensus.read_barrier(Instant::now() + PROPOSAL_TIMEOUT).await?;
    Ok(consensus.function_versions(key))
}

/// Makes `entry` the current version, and waits until every live node has it. Returns `None` if the
/// condition does not hold.
pub async fn add_version(
    gateway: &GatewayState,
    key: &FunctionKey,
    mut entry: FunctionEntry,
    condition: PutCondition,
) -> Result<Option<Committed>, ApiError> {
    let consensus = &gateway.handles.consensus;
    consensus.encrypt_settings(&key.user, Arc::make_mut(&mut entry.settings)).await?;
    let before = consensus.function_versions(key);
    let (index, response) = propose(gateway, key, put_command(key, &entry, condition)).await?;
    let CommandResponse::Version(number) = response else { return Ok(None) };
    (entry.version, entry.meta.number) = (index, number);
    let (hash, origin) = (entry.wasm, entry.meta.origin);
    tracing::info!(function = %key, %hash, version = index, number, ?origin, "function uploaded");

    let after = consensus.function_versions(key);
    let previous = after.iter().chain(&before).find(|old| old.meta.number + 1 == number);
    // What a package provides by default has not been dropped.
    let current = FunctionConfig::effective(&entry);
    let dropped = previous.map(|previous| FunctionConfig::of(previous).absent_from(&current));
    let mut warnings = Vec::new();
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
pub async fn propose(
    gateway: &GatewayState,
    key: &FunctionKey,
    command: ConsensusCommand,
) -> Result<(u64, CommandResponse), ApiError> {
    let consensus = &gateway.handles.consensus;
    let applied = consensus.propose(command, Instant::now() + PROPOSAL_TIMEOUT).await?;
    match applied.response {
        CommandResponse::Rejected(reason) => return Err(ApiError::invalid(reason)),
        CommandResponse::OverQuota(reason) => return Err(quota_error(reason)),
        CommandResponse::NotFound => {}
        _ => gateway.wait_for_propagation(applied.index, &format!("the change to {key}")).await?,
    }
    Ok((applied.index, applied.response))
}

/// Runs `work`, but fails once this node has been removed from the cluster, and so can no longer
/// store a blob. Nothing has been registered at that point, so the client can safely try again.
pub async fn unless_removed<T>(
    handles: &NodeHandles,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let (node, consensus, net) = (handles.node, &handles.consensus, &handles.net);
    let removed = async {
        while !consensus.membership().was_removed(node)
            && (consensus.session_is_live() || !net.was_removed())
        {
            tokio::time::sleep(REMOVAL_POLL_INTERVAL).await;
        }
        format!("node {node} was removed from the cluster; upload through another node")
    };
    tokio::select! {
        biased;
        detail = removed => Err(ApiError::new(Errno::Unavailable, detail)),
        result = work => result,
    }
}

pub fn quota_error(reason: String) -> ApiError {
    ApiError::new(Errno::Quota, reason).with_status(StatusCode::FORBIDDEN)
}

pub fn function_not_found(key: &FunctionKey) -> ApiError {
    let detail =
        format!("function {key} not found; list functions with `faasm functions {}`", key.user);
    ApiError::new(Errno::NoEnt, detail)
}

pub fn contention_error(key: &FunctionKey) -> ApiError {
    ApiError::new(Errno::Again, format!("other requests keep changing {key}; try again"))
}
