//! The checks of the setting `actor`, and those that keep a function's actors reachable.

use std::time::Instant;

use faasm_handles::{ComponentError, NodeHandles};
use faasm_rewrite::exports::{ACTOR_LOAD, ACTOR_SAVE, ACTOR_TURN};
use faasm_types::errno::CallError;
use faasm_types::id::FunctionKey;
use faasm_wire::actors::ActorMode;
use faasm_wire::function::module::exported_functions;
use faasm_wire::function::{FunctionEntry, FunctionSettings};
use faasm_wire::protocol::{ClusterVersion, PROTOCOL_0_4};

use crate::error::{DeployError, SettingsError};
use crate::package::FETCH_TIMEOUT;

const NO_HOOKS_WARNING: &str = "the module lacks a save or a load hook, so its actors can never be \
     upgraded: they run this version until they are deleted";

pub fn check_settings(
    settings: &FunctionSettings,
    version: &ClusterVersion,
) -> Result<(), SettingsError> {
    match settings.actor {
        Some(_) if !version.allows(PROTOCOL_0_4) => Err(SettingsError::ActorsUnsupported),
        Some(_) if settings.http => Err(SettingsError::ActorEndpoint),
        _ => Ok(()),
    }
}

/// Rejects another mode while the function has actors. They would become unreachable, or lack the
/// durability that the function claims.
pub async fn check_mode_change(
    handles: &NodeHandles,
    key: &FunctionKey,
    new: Option<ActorMode>,
) -> Result<(), DeployError> {
    match handles.consensus.function(key).and_then(|current| current.settings.actor) {
        Some(mode) if new != Some(mode) && exist(handles, key).await? => {
            Err(DeployError::ActorModeChange { key: key.clone(), mode })
        }
        _ => Ok(()),
    }
}

pub async fn exist(handles: &NodeHandles, key: &FunctionKey) -> Result<bool, CallError> {
    Ok(handles.actors.store().has_actors(key).await?)
}

/// Checks the exports of an actor function's stored module, and returns a warning about them.
pub async fn check_exports(
    handles: &NodeHandles,
    entry: &FunctionEntry,
) -> Result<Option<String>, DeployError> {
    if entry.settings.actor.is_none() {
        return Ok(None);
    }
    let module = handles.blobs.get(entry.wasm, Instant::now() + FETCH_TIMEOUT).await?;
    let check = move || {
        let exports = exported_functions(&module).map_err(DeployError::Module)?;
        if !exports.contains(&ACTOR_TURN) {
            return Err(DeployError::NoMessageHandler);
        }
        let has_hooks = exports.contains(&ACTOR_SAVE) && exports.contains(&ACTOR_LOAD);
        Ok((!has_hooks).then(|| NO_HOOKS_WARNING.to_owned()))
    };
    handles.net.runtime().spawn_blocking(check).await.map_err(ComponentError::internal)?
}

/// A warning for a version that succeeds `previous`, if that leaves actors behind.
pub async fn outdated_warning(
    handles: &NodeHandles,
    key: &FunctionKey,
    previous: Option<&FunctionEntry>,
) -> Option<String> {
    previous?.settings.actor?;
    // The version is already committed, and the warning is true even if there are no actors.
    exist(handles, key).await.unwrap_or(true).then(|| {
        format!(
            "existing actors keep their version until you run `faasm actors upgrade {key}`; \
             retries, secrets and network rules need no upgrade"
        )
    })
}
