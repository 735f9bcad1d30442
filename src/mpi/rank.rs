//! The MPI state of one rank, which the rank's instance owns.

use std::sync::Arc;

use super::api;
use super::comm::Communicator;
use super::constants as c;
use super::engine::RankEndpoint;
use super::error::{MpiError, Result, error};
use super::group::ProcessGroup;
use super::handles::HandleTable;
use super::polling::RankPolling;
use super::turns::RankTurn;

/// Set in the contexts of `MPI_COMM_SELF`.
const SELF: u64 = 1 << 60;

/// Where a program is in the MPI life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitPhase {
    /// Before `MPI_Init`.
    Before,
    /// Between `MPI_Init` and `MPI_Finalize`.
    Active,
    /// After `MPI_Finalize`.
    Finalized,
}

/// The MPI objects of a rank. Each group of handlers in [`api`] keeps its state in its own field.
pub struct MpiRank {
    pub endpoint: Arc<RankEndpoint>,
    pub phase: InitPhase,
    pub turn: RankTurn,
    pub polling: RankPolling,
    /// `MPI_COMM_WORLD`.
    pub world: Arc<Communicator>,
    /// `MPI_COMM_SELF`.
    pub itself: Arc<Communicator>,
    /// The communicators that the program created.
    pub comms: HandleTable<Arc<Communicator>>,
    pub groups: HandleTable<ProcessGroup>,
    /// Error handlers and classes, info objects and sessions.
    pub env: api::env::EnvironmentCalls,
    /// Requests and messages.
    pub p2p: api::p2p::PointToPointCalls,
    pub types: api::types::DatatypeCalls,
    /// Reduction operations and collectives in progress.
    pub coll: api::coll::CollectiveCalls,
    /// Attribute keys and topologies.
    pub comm: api::comm::CommCalls,
}

impl MpiRank {
    pub fn new(endpoint: Arc<RankEndpoint>) -> Self {
        let (rank, size) = (endpoint.rank(), endpoint.size());
        let world = Communicator::new(0, ProcessGroup::new((0..size).collect()), rank, None);
        world.state.lock().name = b"MPI_COMM_WORLD".to_vec();
        // Each rank's `MPI_COMM_SELF` has its own context, so that its errors affect no other rank.
        let itself =
            Communicator::new(SELF | u64::from(rank) << 1, ProcessGroup::new(vec![rank]), 0, None);
        endpoint.has_members(itself.context, &[rank]);
        itself.state.lock().name = b"MPI_COMM_SELF".to_vec();
        Self {
            endpoint,
            phase: InitPhase::Before,
            turn: RankTurn::default(),
            polling: RankPolling::default(),
            world: Arc::new(world),
            itself: Arc::new(itself),
            comms: HandleTable::new(1),
            groups: HandleTable::new(2),
            env: api::env::EnvironmentCalls::default(),
            p2p: api::p2p::PointToPointCalls::default(),
            types: api::types::DatatypeCalls::default(),
            coll: api::coll::CollectiveCalls::default(),
            comm: api::comm::CommCalls::default(),
        }
    }

    /// Resolves a communicator handle.
    pub fn comm(&self, handle: i32) -> Result<Arc<Communicator>> {
        match handle {
            c::MPI_COMM_WORLD => Ok(self.world.clone()),
            c::MPI_COMM_SELF => Ok(self.itself.clone()),
            c::MPI_COMM_NULL => error(c::MPI_ERR_COMM, "invalid communicator MPI_COMM_NULL"),
            _ => match self.comms.get(handle) {
                Some(comm) => match &comm.becomes {
                    None => Ok(comm.clone()),
                    Some(becomes) => becomes.get().cloned().ok_or_else(|| {
                        MpiError::new(
                            c::MPI_ERR_COMM,
                            "the communicator is still being created; wait for its request first",
                        )
                    }),
                },
                None => error(c::MPI_ERR_COMM, format!("invalid communicator {handle:#x}")),
            },
        }
    }

    /// Resolves a handle without cloning, for the fast path. Returns `None` in every case that
    /// needs [`Self::comm()`], even if the handle is valid.
    pub fn complete_comm(&self, handle: i32) -> Option<&Communicator> {
        match handle {
            c::MPI_COMM_WORLD => Some(&self.world),
            _ => self.comms.get(handle).map(|comm| &**comm).filter(|comm| comm.becomes.is_none()),
        }
    }

    /// Returns the handle of a communicator, or `MPI_COMM_SELF` if it has none.
    pub fn handle_of(&self, comm: &Arc<Communicator>) -> i32 {
        if Arc::ptr_eq(comm, &self.world) {
            return c::MPI_COMM_WORLD;
        }
        let found = self.comms.iter().find(|(_, known)| Arc::ptr_eq(known, comm));
        found.map_or(c::MPI_COMM_SELF, |(handle, _)| handle)
    }

    /// Resolves a group handle.
    pub fn group(&self, handle: i32) -> Result<ProcessGroup> {
        match handle {
            c::MPI_GROUP_EMPTY => Ok(ProcessGroup::new(Vec::new())),
            _ => match self.groups.get(handle) {
                Some(group) => Ok(group.clone()),
                None => error(c::MPI_ERR_GROUP, format!("invalid group {handle:#x}")),
            },
        }
    }
}

impl Drop for MpiRank {
    fn drop(&mut self) {
        // A program that has neither called `MPI_Init` nor left a session open may exit at any
        // time.
        let ended = match self.phase {
            InitPhase::Before => !self.env.sessions.any(),
            InitPhase::Active => false,
            InitPhase::Finalized => true,
        };
        self.endpoint.leave(ended);
    }
}
