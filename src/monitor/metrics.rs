//! Names of the monitor's metrics.

/// Use of the machine's processors, 0 to 1.
pub const CPU: &str = "faasm_machine_cpu_ratio";
/// Use of the machine's memory, 0 to 1.
pub const MEMORY: &str = "faasm_machine_memory_ratio";
/// Spans that the collector took.
pub const EXPORTED: &str = "faasm_spans_exported_total";
/// Spans that did not reach it.
pub const DROPPED: &str = "faasm_spans_dropped_total";

/// Describes the metrics to the recorder.
pub fn describe() {
    metrics::describe_gauge!(CPU, "Use of the machine's processors, 0 to 1");
    metrics::describe_gauge!(MEMORY, "Use of the machine's memory, 0 to 1");
    metrics::describe_counter!(EXPORTED, "Spans that the OTLP collector took");
    metrics::describe_counter!(DROPPED, "Spans that the OTLP collector refused or never got");
}
