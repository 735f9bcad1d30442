//! A rank's view of a communicator.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

use super::agree::PastAgreements;
use super::attributes::AttributeValues;
use super::engine::cells::RankCells;
use super::group::{GroupComparison, ProcessGroup};
use super::group_layout::GroupLayout;
use super::hints::InfoHints;
use super::topology::{Neighbours, Topology};
use crate::engine::RankEndpoint;
use crate::image::persist;

/// An error handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Errhandler {
    /// `MPI_ERRORS_ARE_FATAL`: aborts the job.
    Fatal,
    /// `MPI_ERRORS_ABORT`: aborts the communicator's processes, which here also aborts the job.
    Abort,
    /// `MPI_ERRORS_RETURN`: returns the error code.
    Return,
    /// A user-defined handler: its index in the function table, and its handle.
    Guest(u32, i32),
}

/// A communicator. Point-to-point messages use `context`, and collectives use `context + 1`. It is
/// aligned to prevent false sharing between ranks, because every collective updates its counters.
#[derive(Debug)]
#[repr(align(64))]
pub struct Communicator {
    /// An even number that is the same on all members and unique to this communicator.
    pub context: u64,
    /// For an intercommunicator, the local group.
    pub group: ProcessGroup,
    /// This process's rank in `group`.
    pub rank: u32,
    /// The remote group of an intercommunicator.
    pub remote: Option<ProcessGroup>,
    /// The handle of the session that it derives from, or 0.
    pub session: i32,
    pub topology: Option<Arc<Topology>>,
    /// Set in the placeholder that `MPI_Comm_idup` returns, and filled when the call completes.
    pub resolved: Option<Arc<OnceLock<Arc<Communicator>>>>,
    /// The number of collectives started. All ranks start them in the same order.
    collectives_started: AtomicU32,
    /// Which nodes the ranks are on. Computed on first use.
    pub layout: OnceLock<GroupLayout>,
    /// The cells for small collectives, if the communicator can have any. Attached on first use.
    pub cells: OnceLock<Option<RankCells>>,
    pub agreements: PastAgreements,
    pub state: Mutex<CommunicatorState>,
}

/// The mutable properties of a communicator.
#[derive(Debug)]
pub struct CommunicatorState {
    pub name: Vec<u8>,
    pub errhandler: Errhandler,
    pub attributes: AttributeValues,
    pub info: InfoHints,
}

/// The result of `MPI_Comm_compare`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommComparison {
    /// They are the same communicator.
    Identical,
    /// Their groups have the same members in the same order.
    Congruent,
    /// Their groups have the same members in a different order.
    Similar,
    Unequal,
}

impl Communicator {
    /// Creates a communicator whose error handler is `MPI_ERRORS_ARE_FATAL`.
    pub fn new(context: u64, group: ProcessGroup, rank: u32, remote: Option<ProcessGroup>) -> Self {
        debug_assert!(rank < group.size(), "a process must be a member of its communicator");
        let state = CommunicatorState {
            name: Vec::new(),
            errhandler: Errhandler::Fatal,
            attributes: AttributeValues::default(),
            info: InfoHints::new(),
        };
        Self {
            context,
            group,
            rank,
            remote,
            session: 0,
            topology: None,
            resolved: None,
            collectives_started: AtomicU32::new(0),
            layout: OnceLock::new(),
            cells: OnceLock::new(),
            agreements: PastAgreements::default(),
            state: Mutex::new(state),
        }
    }

    pub fn with_topology(mut self, topology: Topology) -> Self {
        self.topology = Some(Arc::new(topology));
        self
    }

    /// Returns the group that rank arguments refer to: for an intercommunicator, the remote group.
    pub fn peers(&self) -> &ProcessGroup {
        self.remote.as_ref().unwrap_or(&self.group)
    }

    pub fn collective_context(&self) -> u64 {
        self.context + 1
    }

    /// Starts a collective and returns the tag for its messages.
    pub fn next_collective_tag(&self, endpoint: &RankEndpoint) -> i32 {
        endpoint.gate().on_collective(self.context);
        (self.collectives_started.fetch_add(1, Ordering::Relaxed) & 0x3fff_ffff).cast_signed()
    }

    /// Returns this rank's neighbours, if the communicator has a topology.
    pub fn neighbours(&self) -> Option<Neighbours> {
        self.topology.as_ref().map(|topology| topology.neighbours(self.rank))
    }

    pub fn compare(&self, other: &Self) -> CommComparison {
        if self.context == other.context && self.group == other.group {
            return CommComparison::Identical;
        }
        let groups = match (&self.remote, &other.remote) {
            (None, None) => self.group.compare(&other.group),
            (Some(one), Some(two)) => self.group.compare(&other.group).max(one.compare(two)),
            _ => GroupComparison::Unequal,
        };
        match groups {
            GroupComparison::Identical => CommComparison::Congruent,
            GroupComparison::Similar => CommComparison::Similar,
            GroupComparison::Unequal => CommComparison::Unequal,
        }
    }
}

persist! { enum Errhandler { 0 => Fatal, 1 => Abort, 2 => Return, 3 => Guest(function, handle) } }
persist! { struct CommunicatorState { name, errhandler, attributes, info } }
persist! {
    struct Communicator {
        context, group, rank, remote, session, topology, resolved, collectives_started, state,
    }
    rebuilt { layout, cells, agreements }
    if |it| it.rank < it.group.size()
}
