//! The rounds in which a launcher stops the ranks of a job for a checkpoint.

use rkyv::{Archive, Deserialize, Serialize};

use crate::mpi::RankRoute;

/// The most counts, and the most dependencies, in one message. They only speed up a stop, so further
/// ones are left out.
pub const MAX_STOP_HINTS: usize = 2048;

/// The number of collectives that have been started on a communicator.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct CollectiveCount {
    pub context: u64,
    pub started: u64,
}

/// Tells the ranks of a node to park at their next MPI call.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StopOrder {
    /// Numbers the stops of an attempt, from 1.
    pub stop: u64,
    /// A rank first catches up with these counts.
    pub targets: Vec<CollectiveCount>,
    pub admission: StopAdmission,
    /// The ranks that may also make the one call before which they are parked, in ascending order.
    pub needed: Vec<u32>,
    /// The highest of the nodes' [`StopReport::backlogs`].
    pub backlogs: Vec<CollectiveCount>,
}

/// The calls that ranks may make although they are to park.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum StopAdmission {
    None,
    /// Those that do not synchronize ranks, until the next order.
    Plain,
    /// Also the synchronizing call before which a rank is parked.
    All,
}

/// How far a rank is from having stopped, in ascending order.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum DelayKind {
    /// It cannot stop until another rank has done something.
    Blocked,
    Running,
    /// It holds something that cannot be saved, but that it may give up.
    Holding,
    /// It can never be saved.
    Unsupported,
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StopDelay {
    pub kind: DelayKind,
    /// A sentence that names the rank.
    pub cause: String,
}

/// A node's reply to a [`StopOrder`].
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct StopReport {
    /// The greatest delay among its ranks, or `None` if all have stopped.
    pub delay: Option<StopDelay>,
    /// The ranks that must make progress before the job can stop.
    pub delayed: Vec<u32>,
    /// Each leads from a rank to one that it may be waiting for.
    pub dependencies: Vec<RankRoute>,
    /// The highest count among its ranks, for each communicator.
    pub collectives: Vec<CollectiveCount>,
    /// For each communicator on which a rank is far behind, how many more others have started.
    pub backlogs: Vec<CollectiveCount>,
    /// The messages that it has sent to other nodes, plus the transfers that it has started.
    pub begun: u64,
    /// The messages that it has handled, plus the transfers that it has completed.
    pub ended: u64,
    /// Changes whenever a blocked or stopped rank has run.
    pub activity: u64,
}

impl CollectiveCount {
    /// Returns the highest count of each communicator.
    pub fn highest(mut counts: Vec<Self>) -> Vec<Self> {
        counts.sort_unstable_by_key(|count| (count.context, std::cmp::Reverse(count.started)));
        counts.dedup_by_key(|count| count.context);
        counts.truncate(MAX_STOP_HINTS);
        counts
    }
}

impl StopReport {
    /// Records a delay, unless the report already has one that is as great.
    pub fn add_delay(&mut self, kind: DelayKind, cause: impl FnOnce() -> String) {
        if self.delay.as_ref().is_none_or(|known| known.kind < kind) {
            self.delay = Some(StopDelay { kind, cause: cause() });
        }
    }
}
