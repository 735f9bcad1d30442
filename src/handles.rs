//! The components of a running node, as the gateway asks them: `node` starts them.

use std::sync::Arc;

use crate::blobs::Blobs;
use crate::call_service::CallService;
use crate::calls::Calls;
use crate::consensus::Consensus;
use crate::id::{Incarnation, NodeId};
use crate::instance::Functions;
use crate::jobs::Jobs;
use crate::monitor::Monitor;
use crate::net::Net;
use crate::records::{Invoker, Records};
use crate::scheduler::Scheduler;
use crate::state::catch_up::CatchUpWatch;
use crate::state::{State, StateTrees};

/// The handles of a running node. Cheap to clone.
#[derive(Clone)]
pub struct NodeHandles {
    /// The cluster's name, for people.
    pub cluster: Arc<str>,
    /// This node.
    pub node: NodeId,
    /// Which of its lives.
    pub incarnation: Incarnation,
    /// Connections.
    pub net: Net,
    /// Consensus.
    pub consensus: Consensus,
    /// Blobs.
    pub blobs: Blobs,
    /// Functions.
    pub functions: Functions,
    /// Placement.
    pub scheduler: Scheduler,
    /// State.
    pub state: State,
    /// Trees of files.
    pub files: Arc<StateTrees>,
    /// Spans and usage.
    pub monitor: Monitor,
    /// Whether the state here has caught up.
    pub catch_up: Arc<CatchUpWatch>,
    /// What runs.
    pub calls: Arc<Calls>,
    /// MPI jobs.
    pub jobs: Arc<Jobs>,
    /// What became of calls.
    pub records: Arc<Records>,
    /// Makes root calls.
    pub invoker: Arc<Invoker>,
}

impl NodeHandles {
    /// Calls, jobs and records together.
    pub fn call_service(&self) -> CallService {
        let Self { calls, jobs, records, invoker, .. } = self.clone();
        CallService { calls, jobs, records, invoker }
    }
}
