//! Names of the monitor's metrics.

pub const CPU: &str = "faasm_machine_cpu_ratio";
pub const MEMORY: &str = "faasm_machine_memory_ratio";
pub const MEMORY_USED: &str = "faasm_memory_used_bytes";
pub const MEMORY_SIZE: &str = "faasm_memory_size_bytes";
pub const MEMORY_LIMIT: &str = "faasm_memory_limit_bytes";
pub const BUDGET_CAPACITY: &str = "faasm_memory_budget_bytes";
pub const BUDGET_USED: &str = "faasm_memory_budget_used_bytes";
pub const OPEN_FILES: &str = "faasm_open_files";
pub const OPEN_FILES_LIMIT: &str = "faasm_open_files_limit";
pub const OPEN_FILES_BUDGET: &str = "faasm_open_files_budget";
pub const DISK_USED: &str = "faasm_disk_used_bytes";
pub const DISK_FREE: &str = "faasm_disk_free_bytes";
pub const DISK_SIZE: &str = "faasm_disk_size_bytes";
pub const EXPORTED: &str = "faasm_spans_exported_total";
pub const DROPPED: &str = "faasm_spans_dropped_total";

/// Describes the metrics to the recorder.
pub fn describe() {
    metrics::describe_gauge!(CPU, "CPU utilization of the machine, 0 to 1");
    metrics::describe_gauge!(MEMORY, "Memory utilization of the machine, 0 to 1");
    metrics::describe_gauge!(MEMORY_USED, "Memory in use in the node's cgroup, or on its machine");
    metrics::describe_gauge!(MEMORY_SIZE, "Memory of that cgroup or machine");
    metrics::describe_gauge!(MEMORY_LIMIT, "Memory from which the node's budgets are derived");
    metrics::describe_gauge!(BUDGET_CAPACITY, "Memory that a budget could hold now");
    metrics::describe_gauge!(BUDGET_USED, "Memory that is reserved in a pooled budget");
    metrics::describe_gauge!(OPEN_FILES, "File descriptors that the node has open");
    metrics::describe_gauge!(OPEN_FILES_LIMIT, "The limit of the node's process on open files");
    metrics::describe_gauge!(OPEN_FILES_BUDGET, "File descriptors that a budget may hold");
    metrics::describe_gauge!(DISK_USED, "Space that the data directory takes, by kind of data");
    metrics::describe_gauge!(DISK_FREE, "Space available on the disk of the data directory");
    metrics::describe_gauge!(DISK_SIZE, "Used plus available space on that disk");
    metrics::describe_counter!(EXPORTED, "Spans that the OTLP collector accepted");
    metrics::describe_counter!(DROPPED, "Spans that the OTLP collector rejected or never received");
}
