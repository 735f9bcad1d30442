//! Names of the metrics of objects. Their memory is reported with the node's other budgets.

pub const REPLICAS: &str = "faasm_object_replicas";
pub const STORED_BYTES: &str = "faasm_object_stored_bytes";
pub const SPILLED_BYTES: &str = "faasm_object_spilled_bytes";
pub const PUTS: &str = "faasm_object_puts_total";
pub const FETCHED_BYTES: &str = "faasm_object_fetched_bytes_total";
pub const REPLICATED_BYTES: &str = "faasm_object_replicated_bytes_total";

/// Registers the descriptions. Call it after the recorder is installed.
pub fn describe() {
    for (name, help) in [
        (REPLICAS, "Replicas of objects on this node"),
        (STORED_BYTES, "Size of the replicas of objects on this node, in memory and on disk"),
        (SPILLED_BYTES, "Disk space that objects use on this node"),
    ] {
        metrics::describe_gauge!(name, help);
        metrics::gauge!(name).set(0);
    }
    for (name, help) in [
        (PUTS, "Objects created on this node"),
        (FETCHED_BYTES, "Bytes of objects fetched from other nodes for readers"),
        (REPLICATED_BYTES, "Bytes of objects received from other nodes as replicas"),
    ] {
        metrics::describe_counter!(name, help);
        metrics::counter!(name).increment(0);
    }
}
