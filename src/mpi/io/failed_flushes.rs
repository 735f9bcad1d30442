//! Tells the other nodes of a job that a flush has failed, so that they report an error instead of
//! reading stale data, or writing data that a later flush would replace.
//!
//! The failures are a two-phase set: a rank adds a marker when its flush fails, and a tombstone when
//! the data has been stored or truncated. Both are revocations of reserved contexts. Every node
//! forwards those before its ranks see them, so no chain of signals can overtake one.

use std::collections::HashMap;

use faasm_instance::files::RegularFile;
use parking_lot::Mutex;

use crate::constants as c;
use crate::context_ids::FAILED_FLUSHES;
use crate::engine::RankEndpoint;
use crate::error::{Result, error};

// The fields of a marker, from its lowest bits. A revocation ignores bit 0.
const TOMBSTONE: u64 = 1 << 1;
const CLASS_SHIFT: u32 = 2;
const SEQUENCE_SHIFT: u32 = 4;
const RANK_SHIFT: u32 = 18;
const FILE_SHIFT: u32 = 38;

const SEQUENCES: u64 = 1 << (RANK_SHIFT - SEQUENCE_SHIFT);
const RANKS: u64 = 1 << (FILE_SHIFT - RANK_SHIFT);
/// Files whose numbers differ by a multiple of this report each other's failures.
const FILES: u64 = 1 << 22;
/// The values of the class field. The first stands for all other classes too.
const CLASSES: [i32; 4] = [c::MPI_ERR_IO, c::MPI_ERR_QUOTA, c::MPI_ERR_NO_SPACE, c::MPI_ERR_ACCESS];

/// Identifies a file on all nodes of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SharedFileId(u64);

impl SharedFileId {
    pub fn of(file: &RegularFile) -> Self {
        Self((file.cached.inode << 1) | u64::from(file.mount.is_job_tree()))
    }

    fn first_marker(self) -> u64 {
        FAILED_FLUSHES | ((self.0 % FILES) << FILE_SHIFT)
    }

    /// Fails if another node has writes to the file that it could not flush.
    pub fn check_other_nodes(self, endpoint: &RankEndpoint) -> Result<()> {
        let first = self.first_marker();
        let markers = endpoint.revoked_contexts(first..=first + ((1 << FILE_SHIFT) - 1));
        for marker in &markers {
            let rank = ((marker >> RANK_SHIFT) % RANKS) as u32;
            let is_resolved = markers.binary_search(&(marker | TOMBSTONE)).is_ok();
            if !is_resolved && endpoint.node_of(rank) != endpoint.node_of(endpoint.rank()) {
                let class = CLASSES[(marker >> CLASS_SHIFT) as usize % CLASSES.len()];
                let reason = format!(
                    "the node of rank {rank} failed to store its writes to the file; \
                     MPI_File_sync tries again"
                );
                return error(class, reason);
            }
        }
        Ok(())
    }
}

/// The failures that one rank has announced. They outlive its file handles, as the data does.
#[derive(Default)]
pub struct FailedFlushes(Mutex<AnnouncedFailures>);

#[derive(Default)]
struct AnnouncedFailures {
    unresolved: HashMap<SharedFileId, FailedFlush>,
    next_sequence: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedFlush {
    marker: u64,
    repeats: u64,
}

impl FailedFlushes {
    pub fn unresolved(&self, file: SharedFileId) -> Option<FailedFlush> {
        self.0.lock().unresolved.get(&file).copied()
    }

    /// Aborts the job if its markers are exhausted.
    pub fn announce(&self, endpoint: &RankEndpoint, file: SharedFileId, class: i32) {
        let mut state = self.0.lock();
        if let Some(failure) = state.unresolved.get_mut(&file) {
            failure.repeats += 1;
            return;
        }
        let (rank, sequence) = (u64::from(endpoint.rank()), state.next_sequence);
        let index = CLASSES.iter().position(|known| *known == class).unwrap_or(0) as u64;
        let marker = file.first_marker()
            | (rank << RANK_SHIFT)
            | (sequence << SEQUENCE_SHIFT)
            | (index << CLASS_SHIFT);
        if rank < RANKS && sequence < SEQUENCES && endpoint.revoke(marker) {
            state.next_sequence += 1;
            state.unresolved.insert(file, FailedFlush { marker, repeats: 0 });
        } else {
            endpoint.abort(class, &format!("rank {rank} failed to store its writes to a file"));
        }
    }

    /// Withdraws a failure, unless it has recurred since [`Self::unresolved`] returned it.
    pub fn resolve(&self, endpoint: &RankEndpoint, file: SharedFileId, failure: FailedFlush) {
        let mut state = self.0.lock();
        if state.unresolved.get(&file) == Some(&failure)
            && endpoint.revoke(failure.marker | TOMBSTONE)
        {
            state.unresolved.remove(&file);
        }
    }
}
