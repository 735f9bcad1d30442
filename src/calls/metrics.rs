//! Metric names of calls.

pub const COMPLETED: &str = "faasm_calls_ended_total";
pub const LATENCY: &str = "faasm_call_seconds";
pub const LIVE: &str = "faasm_calls_live";
pub const OUTGOING: &str = "faasm_calls_outgoing";
pub const RECORDS: &str = "faasm_call_records";
/// These two are described and rendered by [`function_metrics`](super::function_metrics).
pub const FUNCTION_CALLS: &str = "faasm_function_calls_total";
pub const FUNCTION_LATENCY: &str = "faasm_function_call_seconds";

/// Registers the descriptions of these metrics.
pub fn describe() {
    metrics::describe_counter!(COMPLETED, "Calls that completed on this node, by result.");
    metrics::describe_histogram!(LATENCY, "Call latency from admission to completion, in seconds.");
    metrics::describe_gauge!(LIVE, "Calls that are queued or running on this node.");
    metrics::describe_gauge!(OUTGOING, "Calls in flight from this node to other nodes.");
    metrics::describe_gauge!(RECORDS, "Records of root calls in this node's memory.");
}
