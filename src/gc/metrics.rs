//! Names of the garbage collector's metrics.

use faasm_wire::gc::FreedSpace;

/// Counter, by the label `from`.
pub const FREED_BYTES: &str = "faasm_gc_freed_bytes_total";
pub const FROM_DISK: &str = "disk";
pub const FROM_BUCKET: &str = "bucket";
pub const FAILING: &str = "faasm_gc_failing";

/// Registers the descriptions. Call it after the recorder is installed.
pub fn describe() {
    metrics::describe_counter!(FREED_BYTES, "Bytes that garbage collection has deleted");
    metrics::describe_gauge!(FAILING, "1 if this node's last garbage collection failed");
    metrics::gauge!(FAILING).set(0);
}

pub(super) fn record_freed(from: &'static str, freed: FreedSpace) {
    metrics::counter!(FREED_BYTES, "from" => from).increment(freed.bytes);
    if freed.files > 0 {
        tracing::debug!(from, files = freed.files, bytes = freed.bytes, "collected garbage");
    }
}
