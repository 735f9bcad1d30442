//! Names of the blob store's metrics.

/// Counter: blob reads, by the label `from`.
pub const READS: &str = "faasm_blob_reads_total";
/// Label `from` of [`READS`]: the local disk.
pub const FROM_HERE: &str = "here";
/// Label `from` of [`READS`]: another node.
pub const FROM_PEER: &str = "peer";
/// Label `from` of [`READS`]: the bucket.
pub const FROM_BUCKET: &str = "bucket";
/// Label `from` of [`READS`]: the read failed.
pub const FROM_NOWHERE: &str = "nowhere";
pub const PUTS: &str = "faasm_blob_puts_total";
pub const PUT_FAILURES: &str = "faasm_blob_put_failures_total";
pub const SENT_BYTES: &str = "faasm_blob_sent_bytes_total";
pub const RECEIVED_BYTES: &str = "faasm_blob_received_bytes_total";
pub const CORRUPT: &str = "faasm_blob_corrupt_files_total";
pub const EVICTED: &str = "faasm_blob_evicted_total";
pub const REPAIRED: &str = "faasm_blob_repaired_total";
pub const HEALED: &str = "faasm_blob_healed_total";
pub const SCRUBBED_BYTES: &str = "faasm_blob_scrubbed_bytes_total";
pub const SCRUBS: &str = "faasm_blob_scrubs_total";
pub const SURPLUS: &str = "faasm_blob_surplus";
pub const KEPT_BYTES: &str = "faasm_blob_kept_bytes";
pub const CACHED_BYTES: &str = "faasm_blob_cached_bytes";

/// Registers the descriptions. Call it after the recorder is installed.
pub fn describe() {
    use metrics::{Unit, describe_counter as counter, describe_gauge as gauge};
    counter!(READS, "Blob reads, by source");
    counter!(PUTS, "Blobs stored through this node on a majority of their replicas");
    counter!(PUT_FAILURES, "Blob writes that failed");
    counter!(SENT_BYTES, Unit::Bytes, "Blob bytes sent to other nodes");
    counter!(RECEIVED_BYTES, Unit::Bytes, "Blob bytes received from other nodes and verified");
    counter!(CORRUPT, "Corrupt blob files that were detected");
    // An alert on its increase needs a sample from before the first corruption.
    metrics::counter!(CORRUPT).increment(0);
    counter!(EVICTED, "Blobs evicted from the cache");
    counter!(REPAIRED, "Missing replicas that this node created on other nodes");
    counter!(HEALED, "Corrupt or lost blobs restored from another replica");
    counter!(SCRUBBED_BYTES, Unit::Bytes, "Blob bytes verified by scrubbing");
    counter!(SCRUBS, "Completed scrubs of all blobs on this node");
    gauge!(SURPLUS, "Blobs retained until their target nodes are known to have them");
    gauge!(KEPT_BYTES, Unit::Bytes, "Total size of the blobs that this node must retain");
    gauge!(CACHED_BYTES, Unit::Bytes, "Total size of the cached blobs");
}
