//! MPI jobs as calls know them: places kept for their ranks, how ranks ended, and what a record
//! tells of a job.

use rkyv::{Archive, Deserialize, Serialize};

use crate::id::NodeId;

/// What one node says to another about a job.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobMessage {
    /// This rank has printed; the body is the text.
    Printed(u32),
    /// This rank handles errors itself: the end of another rank is not the job's.
    Tolerates(u32),
    /// Keep no places any more that have this ticket.
    Release(u64),
}

/// What one node asks another about a job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum JobRequest {
    /// Keep places for ranks.
    Reserve(ReserveRanks),
    /// The body came on its stdin, from this byte on; whether it is the last of it.
    Type(u64, bool),
    /// What came on its stdin, from this byte on; its first rank runs on me.
    Typed(u64),
    /// I am about to change its files. Done once you know.
    Writes,
}

/// Keep places for ranks of a job, all of them or none.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct ReserveRanks {
    /// The name of these places: the job's ranks show it, and another attempt has another one.
    pub ticket: u64,
    /// Its user.
    pub user: String,
    /// Its function.
    pub name: String,
    /// So many ranks.
    pub ranks: u32,
    /// Most instances of that function on one node.
    pub instances: u32,
}

/// What a rank's error says at its end of where it was.
pub fn waited(rank: u32, call: Option<&str>) -> String {
    match call {
        Some(call) => format!("; rank {rank} waited in {call}"),
        None => format!("; rank {rank} waited in no call of MPI"),
    }
}

/// What a record says of files that ranks wrote and that whoever started the job did not ask for.
const WROTE: (&str, &str) = ("files that its ranks wrote: ", ", kept for 10 minutes");

/// Says how many files ranks wrote, behind what is said already.
pub fn wrote(said: &str, files: usize) -> String {
    let separator = if said.is_empty() { "" } else { "; " };
    format!("{said}{separator}{}{files}{}", WROTE.0, WROTE.1)
}

/// The other way round: how many files, if a record says so.
pub fn written(note: &str) -> Option<usize> {
    let (_, rest) = note.rsplit_once(WROTE.0)?;
    rest.strip_suffix(WROTE.1)?.parse().ok()
}

/// What one rank has sent to another.
#[derive(
    Archive, Serialize, Deserialize, serde::Serialize, Clone, Copy, PartialEq, Eq, Debug, Default,
)]
pub struct SentTraffic {
    /// To this rank of the world.
    pub to: u32,
    /// So many messages.
    pub messages: u64,
    /// So many bytes in them.
    pub bytes: u64,
}

/// Why a job was aborted.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct JobAbort {
    /// The code that a rank gave; none when a rank failed.
    pub code: Option<i32>,
    /// For people.
    pub why: String,
}

/// How a rank left its job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct RankEnd {
    /// Whether it called `MPI_Init`.
    pub begun: bool,
    /// Whether it called `MPI_Finalize`.
    pub finalized: bool,
    /// Whether it asked who had failed, or went on without those.
    pub dealt: bool,
    /// Why its job was aborted, if it was.
    pub aborted: Option<JobAbort>,
    /// What it sent.
    pub sent: Vec<SentTraffic>,
}

/// What two ranks, or the ranks of two nodes, have said to each other, in one direction.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct JobTraffic {
    /// The sender: a rank, or a node's number.
    pub from: u64,
    /// The receiver, likewise.
    pub to: u64,
    /// So many messages.
    pub messages: u64,
    /// So many bytes in them.
    pub bytes: u64,
}

/// What a record tells of a job.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct JobRecord {
    /// Its ranks.
    pub ranks: u32,
    /// The current try, numbered as an [`Attempt`](crate::id::Attempt).
    pub epoch: u32,
    /// What it waits for, or how it ended, for people; empty when there is nothing to say.
    pub note: String,
    /// How many ranks are on which node, in the order of the nodes.
    pub nodes: Vec<(NodeId, u32)>,
    /// Who sent how much to whom: of those ranks that have ended.
    pub traffic: Vec<JobTraffic>,
    /// Whether `traffic` is of pairs of nodes: there are too many ranks for pairs of those.
    pub by_node: bool,
}

/// What a rank that runs has sent.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RankSummary {
    /// Its rank.
    pub rank: u32,
    /// So many messages.
    pub messages: u64,
    /// So many bytes in them.
    pub bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn how_many_files_ranks_wrote_is_read_from_a_record() {
        assert_eq!(written(&wrote("", 3)), Some(3));
        assert_eq!(written(&wrote("rank 1 failed", 12)), Some(12));
        assert_eq!(written("rank 1 failed"), None);
    }
}
