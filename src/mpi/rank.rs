//! One rank: what its program holds of MPI. It belongs to the instance, and ends with it.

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

/// Where a program is between `MPI_Init` and `MPI_Finalize`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitPhase {
    /// Before `MPI_Init`.
    Before,
    /// Between both.
    Active,
    /// After `MPI_Finalize`.
    Finalized,
}

/// What a rank's program holds of MPI. Each section of the standard has a field of its own.
pub struct MpiRank {
    /// Its way to the other ranks.
    pub endpoint: Arc<RankEndpoint>,
    /// Where the program is.
    pub phase: InitPhase,
    /// What it does between its calls.
    pub turn: RankTurn,
    /// Its tests that found nothing.
    pub polling: RankPolling,
    /// `MPI_COMM_WORLD`.
    pub world: Arc<Communicator>,
    /// `MPI_COMM_SELF`.
    pub itself: Arc<Communicator>,
    /// Communicators that the program made.
    pub comms: HandleTable<Arc<Communicator>>,
    /// Groups.
    pub groups: HandleTable<ProcessGroup>,
    /// Errors, information objects, sessions.
    pub env: api::env::EnvironmentCalls,
    /// Requests and messages.
    pub p2p: api::p2p::PointToPointCalls,
    /// Datatypes.
    pub types: api::types::DatatypeCalls,
    /// Operations, and collectives under way.
    pub coll: api::coll::CollectiveCalls,
    /// Keys of attributes, topologies.
    pub comm: api::comm::CommCalls,
}

impl MpiRank {
    /// A rank that is about to begin.
    pub fn new(endpoint: Arc<RankEndpoint>) -> Self {
        let (rank, size) = (endpoint.rank(), endpoint.size());
        let world = Communicator::new(0, ProcessGroup::new((0..size).collect()), rank, None);
        world.state.lock().name = b"MPI_COMM_WORLD".to_vec();
        // One for each rank, so that its errors do not affect the others.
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

    /// The communicator of a handle.
    pub fn comm(&self, handle: i32) -> Result<Arc<Communicator>> {
        match handle {
            c::MPI_COMM_WORLD => Ok(self.world.clone()),
            c::MPI_COMM_SELF => Ok(self.itself.clone()),
            c::MPI_COMM_NULL => error(c::MPI_ERR_COMM, "MPI_COMM_NULL is no communicator"),
            _ => match self.comms.get(handle) {
                Some(comm) => match &comm.becomes {
                    None => Ok(comm.clone()),
                    Some(becomes) => becomes.get().cloned().ok_or_else(|| {
                        MpiError::new(c::MPI_ERR_COMM, "the communicator is not complete yet")
                    }),
                },
                None => error(c::MPI_ERR_COMM, format!("{handle:#x} is no communicator")),
            },
        }
    }

    /// The same, lent; `None` also where that needs a second look.
    pub fn complete_comm(&self, handle: i32) -> Option<&Communicator> {
        match handle {
            c::MPI_COMM_WORLD => Some(&self.world),
            _ => self.comms.get(handle).map(|comm| &**comm).filter(|comm| comm.becomes.is_none()),
        }
    }

    /// A handle of a communicator.
    pub fn handle_of(&self, comm: &Arc<Communicator>) -> i32 {
        if Arc::ptr_eq(comm, &self.world) {
            return c::MPI_COMM_WORLD;
        }
        let found = self.comms.iter().find(|(_, known)| Arc::ptr_eq(known, comm));
        found.map_or(c::MPI_COMM_SELF, |(handle, _)| handle)
    }

    /// The group of a handle.
    pub fn group(&self, handle: i32) -> Result<ProcessGroup> {
        match handle {
            c::MPI_GROUP_EMPTY => Ok(ProcessGroup::new(Vec::new())),
            _ => match self.groups.get(handle) {
                Some(group) => Ok(group.clone()),
                None => error(c::MPI_ERR_GROUP, format!("{handle:#x} is no group")),
            },
        }
    }
}

impl Drop for MpiRank {
    fn drop(&mut self) {
        // A program that never began may end when it likes.
        let ended = match self.phase {
            InitPhase::Before => !self.env.sessions.any(),
            InitPhase::Active => false,
            InitPhase::Finalized => true,
        };
        self.endpoint.leave(ended);
    }
}
