//! JSON types for actors. Fields are only ever added.

use faasm_wire::actors::ActorMode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Response header with the generation of the actor that replied.
pub const GENERATION_HEADER: &str = "faasm-generation";

/// An actor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorView {
    /// Its function, as `user/name`.
    pub function: String,
    /// Its key.
    pub key: String,
    /// Whether its variables survive the loss of its node.
    pub mode: ActorMode,
    /// `active`, `hibernated`, or `lost` for a volatile actor that will restart empty.
    pub status: String,
    /// The node on which it is active.
    pub node: Option<String>,
    /// The version of the function that it runs.
    pub version_number: u64,
    /// Whether the function has a later version.
    pub outdated: bool,
    /// Starts at 1, and increases whenever a volatile actor restarts empty.
    pub generation: u64,
    /// Its size in the state.
    pub stored_bytes: u64,
}

/// A page of actors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorsView {
    /// The actors on this page.
    pub actors: Vec<ActorView>,
    /// The actors on this page that cannot be described, because their stored state is damaged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damaged: Vec<String>,
    /// The `after` parameter for the next page; absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

/// The response to the upgrade of an actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorUpgradeView {
    /// False if the actor already ran the function's current version.
    pub upgraded: bool,
}
