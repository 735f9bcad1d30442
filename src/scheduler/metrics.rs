//! Metric names of the scheduler.

pub const QUEUED: &str = "faasm_scheduler_queued";
pub const FREE_RUN_PERMITS: &str = "faasm_scheduler_free_slots";
pub const FREE_INSTANCE_PERMITS: &str = "faasm_scheduler_free_places";
pub const RUNNING: &str = "faasm_scheduler_running";

/// Registers the metric descriptions.
pub fn describe() {
    metrics::describe_gauge!(QUEUED, "Calls queued for a run permit on this node.");
    metrics::describe_gauge!(
        FREE_RUN_PERMITS,
        "Free run permits: the number of calls that this node can start immediately."
    );
    metrics::describe_gauge!(
        FREE_INSTANCE_PERMITS,
        "Free instance permits: the number of additional instances that this node can hold."
    );
    metrics::describe_gauge!(RUNNING, "Calls on this node that are running rather than waiting.");
}
