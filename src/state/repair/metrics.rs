//! The metrics of repairs and scrubbing.

use metrics::{describe_counter, describe_gauge};

pub const DAMAGED_ITEMS: &str = "faasm_state_damaged_items";
pub const REPAIRED_PARTS: &str = "faasm_state_repaired_parts_total";
pub const VERIFIED_BYTES: &str = "faasm_state_verified_bytes_total";

pub fn describe() {
    describe_gauge!(
        DAMAGED_ITEMS,
        "Values and durable calls that are damaged on this node, and could not be repaired"
    );
    describe_counter!(
        REPAIRED_PARTS,
        "Chunks, records and other parts that this node has repaired"
    );
    describe_counter!(VERIFIED_BYTES, "Bytes that this node has compared with their checksums");
    for name in [REPAIRED_PARTS, VERIFIED_BYTES] {
        metrics::counter!(name).increment(0);
    }
}
