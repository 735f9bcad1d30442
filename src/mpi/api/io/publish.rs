//! Release consistency for files that are used on several nodes.
//!
//! The standard makes a write visible to other ranks only after `MPI_File_sync`. Many programs rely
//! on the POSIX semantics of parallel file systems instead, and separate a write from a read by
//! just a barrier or a message. A rank therefore flushes its writes before any call that can signal
//! another rank, and reads refresh the cache. The hint `implicit_sync` turns both off.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::FileApiState;
use crate::mpi::context::CallContext;
use crate::mpi::io::file::MpiFile;

/// Parts of the names, in lower case, of the file functions that synchronise ranks. Ordered writes
/// never conflict, and `MPI_File_sync` and `MPI_File_close` flush their own file.
const FILE_COLLECTIVES: &[&str] = &[
    "_all",
    "read_ordered",
    "open",
    "preallocate",
    "seek_shared",
    "set_atomicity",
    "set_size",
    "set_view",
];

/// The same for all other functions that can signal a rank.
const SIGNALS: &[&str] = &[
    "accumulate",
    "agree",
    "alltoall",
    "barrier",
    "bcast",
    "comm_create",
    "comm_disconnect",
    "comm_dup",
    "comm_spawn",
    "comm_split",
    "compare_and_swap",
    "fetch_and_op",
    "finalize",
    "gather",
    "pready",
    "put",
    "reduce",
    "scan",
    "scatter",
    "send",
    "start",
    "win_complete",
    "win_fence",
    "win_free",
    "win_post",
    "win_sync",
    "win_unlock",
];

/// Whether another rank can learn through this function that the caller's writes are complete.
pub fn is_release_point(function: &str) -> bool {
    let name = function.to_ascii_lowercase();
    let parts = if name.starts_with("mpi_file_") { FILE_COLLECTIVES } else { SIGNALS };
    parts.iter().any(|part| name.contains(part))
}

impl FileApiState {
    /// Whether [`publish`] has anything to do.
    pub fn has_unpublished_writes(&self) -> bool {
        self.activity.writes.load(Ordering::Acquire) != self.published_writes
    }
}

/// Flushes the files that ranks on other nodes may read.
pub async fn publish(cx: &mut CallContext<'_>) {
    let io = &cx.rank().io;
    let writes = io.activity.writes.load(Ordering::Acquire);
    let mut files: Vec<Arc<MpiFile>> = io.files.iter().map(|(_, file)| file.clone()).collect();
    files.retain(|file| file.syncs_implicitly() && file.storage.is_dirty());
    for file in files {
        // The calling function has nothing to do with the file. After a failure the data stays
        // dirty, and the next write, sync or close of the file reports the error.
        drop(cx.wait(file.storage.flush()).await);
    }
    let io = &mut cx.rank().io;
    io.published_writes = io.published_writes.max(writes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_that_can_signal_a_rank_are_release_points() {
        for name in ["MPI_Barrier", "MPI_Isend", "MPI_Allreduce", "MPI_File_read_at_all_begin"] {
            assert!(is_release_point(name), "{name}");
        }
        for name in ["MPI_Recv", "MPI_Waitall", "MPI_Comm_rank", "MPI_File_write_at", "MPI_Wait"] {
            assert!(!is_release_point(name), "{name}");
        }
    }
}
