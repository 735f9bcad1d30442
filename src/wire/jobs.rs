//! The management of MPI jobs: reservations for ranks, their stdin and output, how they exited, and
//! a job's record. Messages between ranks are in [`mpi`](crate::mpi).

pub mod bundle;
pub mod checkpoints;
pub mod lazy_upload;
pub mod queue;
pub mod stop;

use faasm_types::id::NodeId;
use rkyv::{Archive, Deserialize, Serialize};

use crate::jobs::checkpoints::{CheckpointRequest, Departure};
use crate::jobs::queue::ClaimRanks;
use crate::mpi::processes::{JobExpansion, ProcessRequest, ProcessResult};

/// Up to this many ranks, traffic is recorded per pair of ranks; above it, per pair of nodes.
pub const MAX_RANKS_FOR_RANK_TRAFFIC: u32 = 32;

/// A one-way message about a job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum JobMessage {
    /// The body is text that this rank printed.
    Printed(u32),
    /// This rank handles errors itself, so the failure of another rank does not abort the job.
    ToleratesFailures(u32),
    /// Releases the instance permits that are reserved under this ticket.
    Release(u64),
    /// A rank's request to the launcher, which sends exactly one [`Self::Reply`].
    Request(RankRequestId, Box<ProcessRequest>),
    /// The rank's wait at a port has timed out. The reply says so, unless it has already been sent.
    Expire(RankRequestId),
    Reply(RankRequestId, Box<ProcessResult>),
    /// Announced ranks will not start. The fields are the attempt, the first rank and their number.
    /// Withdrawing the initial ranks ends the attempt; protocol version 12 ignores that.
    Withdraw(u32, u32, u32),
    /// The ranks of this attempt should move off the sender. Since protocol version 13.
    Departing(u32, Departure),
    /// A signal for the receiver's ranks of this attempt. Since protocol version 14, as is the next.
    Signal(u32, JobSignal),
    /// This rank does not act on a signal.
    SignalDeclined(u32, JobSignal),
}

/// A signal that the ranks of a job can receive. The discriminant is its number on Linux.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum JobSignal {
    User1 = 10,
    User2 = 12,
    /// Only ranks with a handler receive it.
    Terminate = 15,
}

impl JobSignal {
    pub const ALL: [Self; 3] = [Self::User1, Self::User2, Self::Terminate];

    pub fn name(self) -> &'static str {
        match self {
            Self::User1 => "SIGUSR1",
            Self::User2 => "SIGUSR2",
            Self::Terminate => "SIGTERM",
        }
    }
}

/// Identifies a request of a rank to its launcher.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RankRequestId {
    pub attempt: u32,
    /// The job rank.
    pub rank: u32,
    /// Unique on the rank's node.
    pub number: u64,
}

/// A request about a job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum JobRequest {
    Reserve(ReserveRanks),
    /// The body is the job's stdin from this offset. The flag marks the end of the input.
    WriteStdin(u64, bool),
    /// Reads the job's stdin from this offset. Only the node of rank 0 may send it.
    ReadStdin(u64),
    /// The sender is about to change the job's files, and waits for the `Done` reply.
    WillWriteFiles,
    /// Announces spawned ranks. The reply is `Done` once the receiver can route their messages.
    Expand(Box<JobExpansion>),
    /// Since protocol version 13.
    Checkpoint(Box<CheckpointRequest>),
    /// To the launcher, since protocol version 14. The reply is `Unknown` if no rank is running, or, for
    /// a repeated SIGTERM, if none is handling it. Otherwise it is `Done`.
    Signal(JobSignal),
    /// Replaces [`Self::Reserve`] since protocol version 14.
    Claim(Box<ClaimRanks>),
    /// Concerns no particular job. The body of the reply is a [`queue::QueueReport`]. Since protocol
    /// version 14.
    ReportQueue,
}

/// Reserves instance permits for ranks of a job, either for all of them or for none.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ReserveRanks {
    /// Identifies the reservation when the ranks are started. Each attempt has its own.
    pub ticket: u64,
    pub user: String,
    pub name: String,
    pub ranks: u32,
    /// The function's limit on concurrent instances per node.
    pub instances: u32,
}

/// The suffix of a rank's error that says where the rank was. The launcher splits it at " waited in
/// " to group the ranks.
pub fn rank_location_suffix(rank: u32, call: Option<&str>) -> String {
    match call {
        Some(call) => format!("; rank {rank} waited in {call}"),
        None => format!("; rank {rank} waited in non-MPI code"),
    }
}

/// The text around the number of written files that the client did not download. Released clients
/// parse it, so it must not change.
const WRITTEN_FILES_NOTE: (&str, &str) = ("files that its ranks wrote: ", ", kept for 10 minutes");
/// Replaces its end for a job with checkpoints, which those clients cannot start.
const RETAINED_FILES_SUFFIX: &str = ", kept with its record";

/// Appends the number of files that the ranks wrote to a job's note.
pub fn note_written_files(note: &str, files: usize, has_checkpoints: bool) -> String {
    let separator = if note.is_empty() { "" } else { "; " };
    let suffix = if has_checkpoints { RETAINED_FILES_SUFFIX } else { WRITTEN_FILES_NOTE.1 };
    format!("{note}{separator}{}{files}{suffix}", WRITTEN_FILES_NOTE.0)
}

/// Extracts the number that [`note_written_files`] added, if any.
pub fn parse_written_files(note: &str) -> Option<usize> {
    let (_, rest) = note.rsplit_once(WRITTEN_FILES_NOTE.0)?;
    rest.strip_suffix(WRITTEN_FILES_NOTE.1)
        .or(rest.strip_suffix(RETAINED_FILES_SUFFIX))?
        .parse()
        .ok()
}

/// The traffic from one rank to another.
#[derive(
    Archive, Serialize, Deserialize, serde::Serialize, Clone, Copy, PartialEq, Eq, Debug, Default,
)]
pub struct SentTraffic {
    /// The receiver's job rank.
    pub to: u32,
    pub messages: u64,
    pub bytes: u64,
}

/// Why a job was aborted.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct JobAbort {
    /// The code passed to `MPI_Abort`, or `None` if a rank failed.
    pub code: Option<i32>,
    pub reason: String,
}

/// How a rank exited.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct RankExitReport {
    /// Whether it called `MPI_Init`.
    pub initialized: bool,
    /// Whether it called `MPI_Finalize`.
    pub finalized: bool,
    /// Whether it handled failures: it queried the failed ranks, or continued without them.
    pub handled_failures: bool,
    /// Why its job was aborted, if it was.
    pub aborted: Option<JobAbort>,
    pub sent: Vec<SentTraffic>,
}

/// The traffic in one direction between two ranks or two nodes.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JobTraffic {
    /// A rank or a node id, as is `to`.
    pub from: u64,
    pub to: u64,
    pub messages: u64,
    pub bytes: u64,
}

/// The part of a call's record that describes a job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct JobRecord {
    /// The number of ranks, including those that the attempt has spawned.
    pub ranks: u32,
    /// The current attempt, numbered like [`Attempt`](faasm_types::id::Attempt).
    pub attempt: u32,
    /// A human-readable description of what the job is waiting for or how it ended. It may be
    /// empty.
    pub note: String,
    /// The number of ranks on each node, ordered by node.
    pub nodes: Vec<(NodeId, u32)>,
    /// The traffic sent by the ranks that have exited.
    pub traffic: Vec<JobTraffic>,
    /// Whether `traffic` is aggregated by node, because there are too many pairs of ranks.
    pub by_node: bool,
}

/// The traffic that a running rank has sent so far.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RankSummary {
    pub rank: u32,
    pub messages: u64,
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_many_files_ranks_wrote_is_read_from_a_record() {
        assert_eq!(parse_written_files(&note_written_files("", 3, false)), Some(3));
        assert_eq!(parse_written_files(&note_written_files("rank 1 failed", 12, true)), Some(12));
        assert_eq!(parse_written_files("rank 1 failed"), None);
    }
}
