//! Metric names of the scheduler.

pub const QUEUED: &str = "faasm_scheduler_queued";
pub const FREE_RUN_PERMITS: &str = "faasm_scheduler_free_slots";
pub const FREE_INSTANCE_PERMITS: &str = "faasm_scheduler_free_places";
pub const RUNNING: &str = "faasm_scheduler_running";
pub const CORES: &str = "faasm_scheduler_cores";
pub const DEMAND_CORES: &str = "faasm_scheduler_demand_cores";
pub const WAITING: &str = "faasm_scheduler_waiting";
pub const UNMET_CORES: &str = "faasm_scheduler_unmet_cores";
pub const UNMET_MEMORY: &str = "faasm_scheduler_unmet_memory_bytes";

/// Registers the metric descriptions.
pub fn describe() {
    metrics::describe_gauge!(QUEUED, "Calls that are queued on this node.");
    metrics::describe_gauge!(CORES, "The cores of this node: its guest workers.");
    metrics::describe_gauge!(DEMAND_CORES, "Cores that the calls on this node use or reserve.");
    metrics::describe_gauge!(WAITING, "Calls that are queued on this node, by wait reason.");
    metrics::describe_gauge!(UNMET_CORES, "Cores for the queued calls that more nodes could run.");
    metrics::describe_gauge!(
        UNMET_MEMORY,
        "Memory for the queued calls that more nodes could run."
    );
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
