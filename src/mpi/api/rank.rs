//! The MPI state of one rank, which the rank's instance owns.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api;
use crate::comm::Communicator;
use crate::constants as c;
use crate::engine::{RankEndpoint, RankRequest};
use crate::error::{MpiError, Result, error};
use crate::group::ProcessGroup;
use crate::handles::HandleTable;
use crate::handoff::HandoffPredictor;
use crate::image::persist;
use crate::polling::TestLoopState;

/// Set in the contexts of `MPI_COMM_SELF`.
const SELF_CONTEXT: u64 = 1 << 60;

/// Where a program is in the MPI life cycle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InitPhase {
    /// Before `MPI_Init`.
    Uninitialized,
    /// Between `MPI_Init` and `MPI_Finalize`.
    Active,
    /// After `MPI_Finalize`.
    Finalized,
}

faasm_util::thread_safe! {
    /// The MPI objects of a rank. Each group of handlers in [`api`] keeps its state in its own
    /// field.
    pub struct MpiRank {
        pub endpoint: Arc<RankEndpoint>,
        pub phase: InitPhase,
        pub handoff: HandoffPredictor,
        pub polling: TestLoopState,
        /// `MPI_COMM_WORLD`.
        pub world: Arc<Communicator>,
        /// `MPI_COMM_SELF`.
        pub comm_self: Arc<Communicator>,
        /// The communicators that the program created.
        pub comms: HandleTable<Arc<Communicator>, 1>,
        pub groups: HandleTable<ProcessGroup, 2>,
        /// Error handlers and classes, info objects and sessions.
        pub env: api::env::EnvironmentApiState,
        /// Requests and messages.
        pub p2p: api::p2p::PointToPointApiState,
        pub types: api::types::DatatypeApiState,
        /// User-defined reduction operations.
        pub coll: api::coll::CollectiveApiState,
        pub attributes: api::attributes::AttributeApiState,
        /// Context ids and predefined attributes.
        pub comm: api::comm::CommApiState,
        /// The parents, and the channel to the launcher.
        pub dynamic: api::dynamic::DynamicApiState,
        /// Windows.
        pub rma: api::rma::OneSidedApiState,
        /// Open files.
        pub io: api::io::FileApiState,
        /// `None` unless the tool information interface is initialised.
        pub tools: Option<Box<api::tools::ToolsApiState>>,
        /// For each thread that has abandoned a call for a checkpoint, the requests that it had
        /// started.
        pub interrupted: BTreeMap<Option<u32>, Vec<Arc<RankRequest>>>,
    }
}

impl MpiRank {
    /// Creates one of the job's initial ranks.
    pub fn new(endpoint: Arc<RankEndpoint>) -> Self {
        let members = 0..endpoint.size();
        Self::in_world(endpoint, members)
    }

    /// Creates a rank whose `MPI_COMM_WORLD` has these world ranks.
    pub fn in_world(endpoint: Arc<RankEndpoint>, members: std::ops::Range<u32>) -> Self {
        let (rank, first) = (endpoint.rank(), members.start);
        let (context, group) = (api::comm::world_context(first), members.collect());
        let world = Communicator::new(context, ProcessGroup::new(group), rank - first, None);
        endpoint.register_members(context, world.group.members());
        world.state.lock().name = b"MPI_COMM_WORLD".to_vec();
        // Each rank's `MPI_COMM_SELF` has its own context, so that its errors affect no other rank.
        let comm_self = Communicator::new(
            SELF_CONTEXT | u64::from(rank) << 1,
            ProcessGroup::new(vec![rank]),
            0,
            None,
        );
        endpoint.register_members(comm_self.context, &[rank]);
        comm_self.state.lock().name = b"MPI_COMM_SELF".to_vec();
        Self {
            endpoint,
            phase: InitPhase::Uninitialized,
            handoff: HandoffPredictor::default(),
            polling: TestLoopState::default(),
            world: Arc::new(world),
            comm_self: Arc::new(comm_self),
            comms: HandleTable::default(),
            groups: HandleTable::default(),
            env: api::env::EnvironmentApiState::default(),
            p2p: api::p2p::PointToPointApiState::default(),
            types: api::types::DatatypeApiState::default(),
            coll: api::coll::CollectiveApiState::default(),
            attributes: api::attributes::AttributeApiState::default(),
            comm: api::comm::CommApiState::default(),
            dynamic: api::dynamic::DynamicApiState::default(),
            rma: api::rma::OneSidedApiState::default(),
            io: api::io::FileApiState::default(),
            tools: None,
            interrupted: BTreeMap::new(),
        }
    }

    /// Resolves a communicator handle.
    pub fn comm(&self, handle: i32) -> Result<Arc<Communicator>> {
        match handle {
            c::MPI_COMM_WORLD => Ok(self.world.clone()),
            c::MPI_COMM_SELF => Ok(self.comm_self.clone()),
            c::MPI_COMM_NULL => error(c::MPI_ERR_COMM, "invalid communicator MPI_COMM_NULL"),
            _ => match self.comms.get(handle) {
                Some(comm) => match &comm.resolved {
                    None => Ok(comm.clone()),
                    Some(resolved) => resolved.get().cloned().ok_or_else(|| {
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
    pub fn borrow_comm(&self, handle: i32) -> Option<&Communicator> {
        match handle {
            c::MPI_COMM_WORLD => Some(&self.world),
            _ => self.comms.get(handle).map(|comm| &**comm).filter(|comm| comm.resolved.is_none()),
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
        let is_finalized = match self.phase {
            InitPhase::Uninitialized => !self.env.sessions.has_any(),
            InitPhase::Active => false,
            InitPhase::Finalized => true,
        };
        self.endpoint.exit(is_finalized);
    }
}

persist! { enum InitPhase { 0 => Uninitialized, 1 => Active, 2 => Finalized } }
