//! Metrics of the MPI engine.

use metrics::describe_gauge;

/// Jobs that have ranks on this node, including jobs whose ranks have just exited.
pub const WORLDS: &str = "faasm_mpi_worlds";
/// Bytes of messages that are buffered for jobs that have not started on this node.
pub const EARLY_BYTES: &str = "faasm_mpi_early_bytes";

pub fn describe() {
    describe_gauge!(WORLDS, "MPI jobs with ranks on this node");
    describe_gauge!(
        EARLY_BYTES,
        "Bytes of messages buffered for MPI jobs that have not yet started on this node"
    );
}
