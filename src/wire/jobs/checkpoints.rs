//! Checkpoints of MPI jobs: the requests between a launcher and the nodes of its ranks, and the
//! history that a job's record shows. All of it requires protocol version 13.

use faasm_cipher::CipherKey;
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use rkyv::Archive;
use serde::{Deserialize, Serialize};

use crate::jobs::stop::{StopOrder, StopReport};

/// The number of events that a history keeps.
pub const MAX_CHECKPOINT_EVENTS: usize = 100;
/// The length in bytes to which a history truncates a reason.
const MAX_REASON: usize = 400;

/// Why a checkpoint was not taken, as a clause: `rank 3 called MPI_Comm_spawn`.
#[derive(
    Archive, rkyv::Serialize, rkyv::Deserialize, Clone, PartialEq, Eq, Debug, thiserror::Error,
)]
#[error("{0}")]
pub struct CheckpointError(pub String);

impl CheckpointError {
    /// `cause` is a predicate, such as `has an open socket`.
    pub fn of_rank(rank: u32, cause: impl std::fmt::Display) -> Self {
        Self(format!("rank {rank} {cause}"))
    }
}

/// Identifies one try to take a checkpoint. Later ones compare greater.
#[derive(
    Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Debug,
)]
pub struct CheckpointId {
    pub attempt: u32,
    /// Counts from 1 in each attempt.
    pub round: u32,
}

/// Refers to an immutable value of an image.
#[derive(
    Archive,
    rkyv::Serialize,
    rkyv::Deserialize,
    Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Debug,
)]
pub struct ImagePart {
    /// The checkpoint that wrote it.
    pub checkpoint: CheckpointId,
    /// The rank that wrote it, or `u32::MAX` for the launcher.
    pub writer: u32,
    pub number: u32,
    /// The stored size, in bytes.
    pub len: u32,
    /// XXH3 of the stored bytes.
    pub checksum: u64,
}

/// A request about a job that takes checkpoints. All are idempotent.
#[derive(Archive, rkyv::Serialize, rkyv::Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CheckpointRequest {
    /// To the launcher: finds the image from which this rank restarts.
    Open { attempt: u32, rank: u32 },
    /// To the launcher: suspends the job. The number identifies the client's request.
    Suspend(u64),
    /// To a node of ranks.
    Step(CheckpointId, CheckpointStep),
    /// To the launcher, since protocol version 14: takes a checkpoint, after which the job continues.
    /// The number identifies the client's request.
    Save(u64),
}

/// What the nodes of a job's ranks do for a checkpoint, in order.
#[derive(Archive, rkyv::Serialize, rkyv::Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CheckpointStep {
    /// One round of the stop protocol.
    Stop(StopOrder),
    /// The stopped ranks are copied.
    Capture(CaptureOrder),
    /// The ranks continue. It is omitted if the attempt ends at this checkpoint.
    Release,
    /// The copies are written to the state.
    Store,
    /// After a failure of any step: the ranks continue, and their copies are discarded.
    Abandon,
}

#[derive(Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct CaptureOrder {
    /// The last checkpoint, whose parts the new images may share.
    pub committed: Option<CheckpointId>,
    pub key: Option<CipherKey>,
    /// How long threads may take to stop that are not in an MPI call.
    pub stop_timeout_ms: u64,
}

#[derive(Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct CapturedRank {
    pub rank: u32,
    /// The bytes that it has printed in this attempt.
    pub printed: u64,
    pub index: ImagePart,
    /// The size of its image's new parts.
    pub bytes: u64,
    /// The memory that a node needs in order to restore it.
    pub memory_bytes: u64,
}

#[derive(Archive, rkyv::Serialize, rkyv::Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum CheckpointReply {
    Done,
    /// The request should be repeated.
    Pending,
    Failed(CheckpointError),
    /// The key of the job's images, and the index of the rank's.
    Opened(Option<CipherKey>, ImagePart),
    Stopping(StopReport),
    Captured(Vec<CapturedRank>),
}

/// Why a job should move off a node.
#[derive(Archive, rkyv::Serialize, rkyv::Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Departure {
    Drain,
    Shutdown,
}

/// How the ranks of a job with checkpoints start.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub enum RankStart {
    Fresh,
    Restored,
}

/// The checkpoints and restarts of a job. Fields may be added.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct CheckpointHistory {
    /// The interval, or 0 if only a suspension or a drain takes a checkpoint.
    pub every_ms: u64,
    /// The latest attempt that has started its ranks.
    pub attempt: Option<u32>,
    /// Whether the job waits for `faasm resume`. It is computed for each lookup.
    pub suspended: bool,
    /// Whether the job has failed, and another can continue from `last`. It is computed for each lookup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub kept: bool,
    /// The job that continues this one from its last checkpoint. It is computed for each lookup.
    #[serde(with = "crate::optional_call_id", skip_serializing_if = "Option::is_none")]
    pub continued_by: Option<CallId>,
    /// If this job continues others, the first of them, whose id names the images and the files.
    #[serde(with = "crate::optional_call_id", skip_serializing_if = "Option::is_none")]
    pub storage: Option<CallId>,
    /// The checkpoint from which the job would restart.
    pub last: Option<CheckpointSummary>,
    pub skipped: u32,
    pub restarts: u32,
    /// The latest [`MAX_CHECKPOINT_EVENTS`], oldest first.
    pub events: Vec<CheckpointEvent>,
}

/// A committed checkpoint.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
#[serde(default)]
pub struct CheckpointSummary {
    /// Counts the job's checkpoints from 1.
    pub number: u32,
    /// When the ranks had stopped, in milliseconds since 1970.
    pub taken_ms: u64,
    /// How long the ranks took to stop.
    pub stop_ms: u64,
    /// How long all of them then stood still.
    pub pause_ms: u64,
    /// The stored size of its images.
    pub bytes: u64,
    /// The part of `bytes` that it does not share with its predecessor.
    pub written_bytes: u64,
    /// The length of the job's log.
    pub log_offset: u64,
    /// Whether the log has all the output so far. Version 0.4 omits this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub log_complete: bool,
    /// After a restart, the client must send its stdin again from this offset.
    pub stdin_offset: u64,
    /// The bytes of stdin that came with the job's input, before the stream. Version 0.4 omits this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdin_initial: Option<u64>,
    /// Whether it includes the end of stdin.
    pub stdin_closed: bool,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct CheckpointEvent {
    /// In milliseconds since 1970. It is strictly increasing, and so identifies the event.
    pub at_ms: u64,
    pub kind: CheckpointEventKind,
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub enum CheckpointEventKind {
    Committed(CheckpointSummary),
    Skipped {
        reason: String,
    },
    Suspended,
    Restarted {
        attempt: u32,
        /// `None` if the job started from the beginning.
        from: Option<CheckpointSummary>,
        /// Why the previous attempt ended, as a clause.
        reason: String,
        /// Whether the previous attempt ended at the checkpoint, so that nothing is repeated.
        planned: bool,
        nodes: Vec<NodeId>,
    },
}

impl CheckpointHistory {
    /// Appends an event, and updates the totals.
    pub fn record(&mut self, now_ms: u64, mut kind: CheckpointEventKind) {
        let truncate = |text: &mut String| text.truncate(text.floor_char_boundary(MAX_REASON));
        match &mut kind {
            CheckpointEventKind::Committed(summary) => self.last = Some(*summary),
            CheckpointEventKind::Skipped { reason } => {
                self.skipped += 1;
                truncate(reason);
            }
            CheckpointEventKind::Suspended => {}
            CheckpointEventKind::Restarted { reason, .. } => {
                self.restarts += 1;
                truncate(reason);
            }
        }
        let at_ms = self.events.last().map_or(now_ms, |last| now_ms.max(last.at_ms + 1));
        self.events.push(CheckpointEvent { at_ms, kind });
        if self.events.len() > MAX_CHECKPOINT_EVENTS {
            // Restarts are rarer and matter more, so they may keep half of the list.
            let older = &self.events[..MAX_CHECKPOINT_EVENTS / 2];
            self.events.remove(older.iter().position(|it| it.rollback().is_none()).unwrap_or(0));
        }
    }

    /// Fails if another job has taken over this one's files.
    pub fn check_not_continued(&self) -> Result<(), CallError> {
        let Some(next) = self.continued_by else { return Ok(()) };
        let detail = format!("job {next} continues this job, and now has its files");
        Err(CallError::new(Errno::NoEnt, detail))
    }

    /// Where a reader continues in the current log, if it has read `offset` bytes of `attempt`'s.
    pub fn log_offset_after(&self, attempt: u32, offset: u64) -> u64 {
        let rollbacks = self.events.iter().filter_map(CheckpointEvent::rollback);
        rollbacks.filter(|(next, _)| *next > attempt).map(|(_, len)| len).fold(offset, u64::min)
    }
}

impl CheckpointEvent {
    /// For a restart: the new attempt, and the length to which the log was rolled back.
    fn rollback(&self) -> Option<(u32, u64)> {
        let CheckpointEventKind::Restarted { attempt, from, .. } = &self.kind else { return None };
        Some((*attempt, from.map_or(0, |from| from.log_offset)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_goes_back_to_the_first_restart_that_it_missed_even_after_many_checkpoints() {
        let mut history = CheckpointHistory::default();
        for (attempt, log_offset) in [(1, 10), (2, 30)] {
            let from = Some(CheckpointSummary { log_offset, ..Default::default() });
            let (reason, planned, nodes) = Default::default();
            history.record(
                5,
                CheckpointEventKind::Restarted { attempt, from, reason, planned, nodes },
            );
        }
        for _ in 0..2 * MAX_CHECKPOINT_EVENTS {
            history.record(5, CheckpointEventKind::Committed(CheckpointSummary::default()));
        }
        assert_eq!(history.events.len(), MAX_CHECKPOINT_EVENTS);
        assert!(history.events.is_sorted_by(|a, b| a.at_ms < b.at_ms));
        assert_eq!([0, 1, 2].map(|attempt| history.log_offset_after(attempt, 50)), [10, 30, 50]);
        assert_eq!(history.log_offset_after(0, 7), 7);
    }
}
