//! The metrics of actors. A message also counts as a call of its function, on its sender's node.

use metrics::{Counter, Histogram};

use crate::StopReason;

pub const ACTIVE: &str = "faasm_actors_active";
pub const QUEUED_MESSAGES: &str = "faasm_actor_queued_messages";
pub const MESSAGES: &str = "faasm_actor_messages_total";
pub const ACTIVATIONS: &str = "faasm_actor_activations_total";
pub const DEACTIVATIONS: &str = "faasm_actor_deactivations_total";
pub const ERRORS: &str = "faasm_actor_errors_total";
pub const DEAD_LETTERS: &str = "faasm_actor_dead_letters_total";
pub const LOST_DEAD_LETTERS: &str = "faasm_actor_lost_dead_letters_total";
pub const WRITTEN_BYTES: &str = "faasm_actor_written_bytes_total";
pub const COMMIT_SECONDS: &str = "faasm_actor_commit_seconds";
pub const START_SECONDS: &str = "faasm_actor_start_seconds";

/// Registers the descriptions. Call it after the recorder is installed.
pub fn describe() {
    for (name, help) in [
        (ACTIVE, "Actors that are active on this node"),
        (QUEUED_MESSAGES, "Messages in the mailboxes of this node's actors"),
    ] {
        metrics::describe_gauge!(name, help);
        metrics::gauge!(name).set(0);
    }
    metrics::describe_counter!(MESSAGES, "Messages and alarms that this node's actors received");
    metrics::describe_counter!(ACTIVATIONS, "Actors that were created or woken on this node");
    metrics::describe_counter!(DEACTIVATIONS, "Activations that ended on this node, by reason");
    metrics::describe_counter!(ERRORS, "Failed alarms, one-way messages, commits and hibernations");
    metrics::describe_counter!(DEAD_LETTERS, "One-way messages and alarms that failed for good");
    metrics::describe_counter!(
        LOST_DEAD_LETTERS,
        "Dead letters that were dropped at an actor's limit, or deleted with their actor"
    );
    for name in [ERRORS, DEAD_LETTERS, LOST_DEAD_LETTERS] {
        metrics::counter!(name).increment(0);
    }
    metrics::describe_counter!(WRITTEN_BYTES, "Bytes of actors' commits and checkpoints");
    metrics::describe_histogram!(COMMIT_SECONDS, "Time to replicate the changes of durable turns");
    metrics::describe_histogram!(START_SECONDS, "Time to read an actor and start its instance");
    use StopReason::{Deleted, Failed, Fenced, Hibernated, Upgraded};
    for reason in [Hibernated, Upgraded, Deleted, Failed, Fenced] {
        count_deactivations(reason, 0);
    }
}

pub(super) fn count_deactivations(reason: StopReason, count: u64) {
    let reason = match reason {
        StopReason::NotStarted => return,
        StopReason::Hibernated => "hibernated",
        StopReason::Upgraded => "upgraded",
        StopReason::Deleted => "deleted",
        StopReason::Failed => "failed",
        StopReason::Fenced => "fenced",
    };
    metrics::counter!(DEACTIVATIONS, "reason" => reason).increment(count);
}

pub(super) struct ActorMetrics {
    pub messages: Counter,
    pub activations: Counter,
    pub written_bytes: Counter,
    pub commit_seconds: Histogram,
    pub start_seconds: Histogram,
}

impl ActorMetrics {
    pub fn register() -> Self {
        Self {
            messages: metrics::counter!(MESSAGES),
            activations: metrics::counter!(ACTIVATIONS),
            written_bytes: metrics::counter!(WRITTEN_BYTES),
            commit_seconds: metrics::histogram!(COMMIT_SECONDS),
            start_seconds: metrics::histogram!(START_SECONDS),
        }
    }
}
