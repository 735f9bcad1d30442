//! What the commits update, and the files beside the log that record them.
//!
//! Damage to a commit that neither the marker nor the summary records would look like a torn write,
//! so such a commit is never acknowledged.

use std::io;

use raft_engine::LogBatch;

use super::marker::CommitMarker;
use super::summary::{LogSummary, SummaryFile};
use crate::store::StoreError;

pub const RECORDING_FAILED: &str = "failed to write the durability marker";

pub struct CommitState {
    /// The buffer of the last commit, for reuse.
    pub batch: LogBatch,
    /// Includes the last durable commit.
    pub summary: LogSummary,
    pub marker: CommitMarker,
    pub summary_file: SummaryFile,
}

impl CommitState {
    /// Whether one of the files exists, so that recording a commit only overwrites it.
    pub fn has_space_to_record(&self) -> bool {
        self.marker.is_allocated() || self.summary_file.is_allocated()
    }

    /// Call this before a commit. A full disk then rejects a commit that would fit into the log's
    /// preallocated space, but could not be recorded.
    pub fn reserve_space_to_record(&mut self) -> Result<(), StoreError> {
        if self.has_space_to_record() {
            return Ok(());
        }
        self.marker.write(0).map_err(|error| StoreError::from_io(RECORDING_FAILED, &error))
    }

    /// Writes the last commit to the files, and fails if neither has it.
    pub fn record_commit(&mut self, has_summary: bool) -> io::Result<()> {
        let marked = self.marker.write(self.summary.commit);
        let is_summarized = has_summary && self.summary_file.update(&self.summary);
        if is_summarized { Ok(()) } else { marked }
    }
}
