//! JSON types for actors. Fields are only ever added.

use faasm_wire::actors::ActorMode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::errors::ErrorView;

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
    /// The one-way messages and alarms that have failed, with or without a retry left.
    #[serde(default)]
    pub failed_messages: u64,
    /// Absent in listings, and if its stored records cannot be read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<PendingWorkView>,
}

/// What an actor has yet to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PendingWorkView {
    /// When its alarm is due, in milliseconds since 1970.
    pub alarm_ms: Option<u64>,
    /// The messages that it has admitted and not answered.
    pub mailbox: u64,
    /// Its own one-way messages that no recipient has handled yet.
    pub outbox: u64,
    /// The failed messages and alarms that wait for a retry.
    pub retrying: u64,
}

/// A one-way message or an alarm that has failed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedMessageView {
    /// The function of the actor that keeps it, as `user/name`.
    pub function: String,
    /// The key of that actor.
    pub key: String,
    /// Identifies it within that actor.
    pub id: u64,
    /// `message`, `alarm`, or `undelivered` for a message that the actor has sent.
    pub kind: String,
    /// `dead`, `retrying`, or `replaced` for a dead alarm that cannot be retried any more.
    pub status: String,
    /// The recipient of an undelivered message.
    pub to: Option<RecipientView>,
    /// Whether a retry could apply it twice. This is true only of some undelivered messages.
    pub may_have_applied: bool,
    /// How often it has failed.
    pub attempts: u32,
    /// When it last failed, in milliseconds since 1970.
    pub failed_ms: u64,
    /// When its next retry is due, in milliseconds since 1970.
    pub retry_ms: Option<u64>,
    /// The error of its last attempt.
    pub error: ErrorView,
    /// The first 1,024 bytes of its input, with invalid UTF-8 replaced.
    pub input: String,
    /// The size of the whole input.
    pub input_bytes: u64,
}

/// Names an actor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecipientView {
    /// Its function, as `user/name`.
    pub function: String,
    /// Its key.
    pub key: String,
}

/// The failed messages and alarms of actors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FailedMessagesView {
    /// Oldest first.
    pub failed: Vec<FailedMessageView>,
    /// The number of dead letters that were dropped, because their actor had too many.
    pub dropped: u64,
}

/// The response to retrying or discarding failed messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedMessagesView {
    /// Their number.
    pub changed: u64,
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

/// The response to the deletion of an actor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeletedActorView {
    /// Its key.
    pub deleted: String,
    /// The number of failed messages that were deleted with it; absent if there were none.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failed_messages: u64,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

/// The response to the import of an actor's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActorImportView {
    /// The size of the state that the load hook has accepted.
    pub imported_bytes: u64,
}
