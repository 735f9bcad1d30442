//! Release consistency for files that are used on several nodes.
//!
//! The standard makes a write visible to other ranks only after `MPI_File_sync`. Many programs rely
//! on the POSIX semantics of parallel file systems instead, and separate a write from a read by
//! just a barrier or a message. A rank therefore flushes its writes before any call that can signal
//! another rank, and reads refresh the cache. The hint `implicit_sync` turns both off.
//!
//! A flush takes much longer than a small collective write, so a series of those uses lazy release
//! consistency, as in TreadMarks. The ranks *defer* their flushes, and tell each other so. A rank
//! that knows of a deferral [recalls](crate::io::recall) the data before it accesses a file in
//! any other way or signals another rank. Within the series, only a write that
//! [conflicts](crate::io::conflicts) with an earlier one needs a flush.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::FileApiState;
use crate::api::context::CallContext;
use crate::image::persist;
use crate::io::file::MpiFile;
use crate::io::recall::{recall, wait_for_replies};

/// Parts of the names, in lower case, of the file functions whose handlers decide what to flush.
const SELF_PUBLISHING: &[&str] = &["set_view", "write_all", "write_at_all"];

/// The same for the other file functions that synchronise ranks. Ordered writes never conflict, and
/// `MPI_File_sync` and `MPI_File_close` flush their own file.
const FILE_COLLECTIVES: &[&str] =
    &["_all", "read_ordered", "open", "preallocate", "seek_shared", "set_atomicity", "set_size"];

/// The same for the remaining file functions that depend on the writes of other ranks.
const FILE_ACCESSES: &[&str] = &["get_size", "read", "write"];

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

/// What a function requires of earlier file writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsistencyPoint {
    /// It accesses a file, so the writes whose flush was deferred must be flushed.
    Acquire,
    /// It can signal another rank, so the caller's own writes must be flushed too.
    Release,
}

impl ConsistencyPoint {
    pub fn of(function: &str) -> Option<Self> {
        let name = function.to_ascii_lowercase();
        let is_among = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
        match name.starts_with("mpi_file_") {
            false => is_among(SIGNALS).then_some(Self::Release),
            true if is_among(SELF_PUBLISHING) => None,
            true if is_among(FILE_COLLECTIVES) => Some(Self::Release),
            true => is_among(FILE_ACCESSES).then_some(Self::Acquire),
        }
    }
}

/// The values of the counters in [`RankFileActivity`](crate::io::file::RankFileActivity).
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct FileActivityCounts {
    writes: u64,
    deferrable_writes: u64,
    deferrals: u64,
}

impl FileApiState {
    /// Whether [`publish`] has anything to do.
    pub fn must_publish(&self, point: ConsistencyPoint) -> bool {
        match point {
            ConsistencyPoint::Acquire => self.counts().deferrals != self.published.deferrals,
            ConsistencyPoint::Release => self.must_release(),
        }
    }

    /// Whether a call that may signal another rank must [`publish`] first.
    pub fn must_release(&self) -> bool {
        self.counts() != self.published
    }

    fn counts(&self) -> FileActivityCounts {
        FileActivityCounts {
            writes: self.activity.writes.load(Ordering::Acquire),
            deferrable_writes: self.activity.deferrable_writes.load(Ordering::Acquire),
            deferrals: self.activity.deferrals.load(Ordering::Acquire),
        }
    }

    fn files_where(&self, predicate: impl Fn(&MpiFile) -> bool) -> Vec<Arc<MpiFile>> {
        self.files.iter().map(|(_, file)| file).filter(|file| predicate(file)).cloned().collect()
    }
}

fn has_deferrable_writes(file: &MpiFile) -> bool {
    file.state.lock().has_deferrable_writes
}

/// Flushes the files that ranks on other nodes may read, and recalls the deferred writes of others.
pub async fn publish(cx: &mut CallContext<'_>, point: ConsistencyPoint) {
    let io = &cx.rank().io;
    if !io.must_publish(point) {
        return;
    }
    let counts = io.counts();
    let is_recalled =
        |file: &MpiFile| counts.deferrals != io.published.deferrals && has_deferrable_writes(file);
    let mut recalls = Vec::new();
    for file in io.files_where(has_deferrable_writes) {
        let has_recent_writes = std::mem::take(&mut file.state.lock().has_recent_writes);
        if is_recalled(&file) {
            recalls.push((recall(&file), file, has_recent_writes));
        }
    }
    let dirty = io.files_where(|it| {
        ((it.syncs_implicitly() || is_recalled(it)) && it.storage.is_dirty())
            || it.has_failed_flush()
    });
    cx.wait(async {
        for file in dirty {
            file.publish().await;
        }
        for (replies, file, has_recent_writes) in recalls {
            if !wait_for_replies(&file, replies).await && has_recent_writes {
                file.state.lock().is_recall_lost = true;
            }
        }
    })
    .await;
    // If another thread has published later counts meanwhile, this only causes a needless flush.
    cx.rank().io.published = counts;
}

/// Prepares a collective write, in which the ranks exchange messages if `coordinates` is set.
/// Returns whether the rank defers a flush, or `None` if no rank may.
pub async fn before_collective_write(
    cx: &mut CallContext<'_>,
    file: &MpiFile,
    coordinates: bool,
) -> Option<bool> {
    if !coordinates || !file.defers_flushes {
        publish_to_group(cx, file).await;
        return None;
    }
    if file.syncs_implicitly() {
        let mut state = file.state.lock();
        (state.has_deferrable_writes, state.is_view_written) = (true, true);
    }
    Some(defer_or_publish(cx, file).await)
}

/// Prepares `MPI_File_set_view`, which is often part of a series of collective writes. Returns
/// whether any rank may defer a flush.
pub async fn before_set_view(cx: &mut CallContext<'_>, file: &MpiFile) -> bool {
    let follows_write = std::mem::take(&mut file.state.lock().is_view_written);
    if follows_write {
        defer_or_publish(cx, file).await;
    } else {
        publish_to_group(cx, file).await;
    }
    follows_write
}

async fn publish_to_group(cx: &mut CallContext<'_>, file: &MpiFile) {
    let signals = file.comm.group.size() > 1;
    publish(cx, if signals { ConsistencyPoint::Release } else { ConsistencyPoint::Acquire }).await;
}

/// Returns whether the rank leaves writes unflushed in a collective call on a file.
async fn defer_or_publish(cx: &mut CallContext<'_>, file: &MpiFile) -> bool {
    let io = &cx.rank().io;
    let counts = io.counts();
    // The group must be able to recall the data, and conflicts are detected only within a handle.
    let inode = |file: &MpiFile| file.storage.regular().map(|regular| regular.cached.inode);
    let prevents_deferral = |other: &MpiFile| {
        !std::ptr::eq(other, file)
            && has_deferrable_writes(other)
            && (other.comm.group.members() != file.comm.group.members()
                || inode(other) == inode(file))
    };
    if counts.writes == io.published.writes && io.files_where(prevents_deferral).is_empty() {
        return counts.deferrable_writes != io.published.deferrable_writes;
    }
    publish(cx, ConsistencyPoint::Release).await;
    false
}

persist! { struct FileActivityCounts { writes, deferrable_writes, deferrals } }

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_are_classified_by_whether_they_signal_a_rank_or_access_a_file() {
        for name in ["MPI_Barrier", "MPI_Isend", "MPI_Allreduce", "MPI_File_read_at_all_begin"] {
            assert_eq!(ConsistencyPoint::of(name), Some(ConsistencyPoint::Release), "{name}");
        }
        for name in ["MPI_File_write_at", "MPI_File_iread", "MPI_File_write_ordered"] {
            assert_eq!(ConsistencyPoint::of(name), Some(ConsistencyPoint::Acquire), "{name}");
        }
        for name in ["MPI_Recv", "MPI_Waitall", "MPI_Comm_rank", "MPI_File_iwrite_at_all"] {
            assert_eq!(ConsistencyPoint::of(name), None, "{name}");
        }
    }
}
