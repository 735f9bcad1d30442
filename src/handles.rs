//! Handles to the components of a running node, which `node` starts and the gateway uses.

use std::sync::Arc;

use crate::blobs::Blobs;
use crate::call_service::CallService;
use crate::calls::Calls;
use crate::consensus::Consensus;
use crate::gc::Collector;
use crate::id::{Incarnation, NodeId};
use crate::instance::Functions;
use crate::jobs::Jobs;
use crate::memory::NodeMemory;
use crate::monitor::Monitor;
use crate::net::Net;
use crate::records::{Invoker, Records};
use crate::redundancy::Redundancy;
use crate::scheduler::Scheduler;
use crate::state::{State, StateTrees};

/// The handles of a running node. Cheap to clone.
#[derive(Clone)]
pub struct NodeHandles {
    /// The cluster's display name.
    pub cluster: Arc<str>,
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub net: Net,
    pub consensus: Consensus,
    pub blobs: Blobs,
    pub collector: Collector,
    pub functions: Functions,
    pub scheduler: Scheduler,
    pub state: State,
    pub files: Arc<StateTrees>,
    pub monitor: Monitor,
    pub memory: Arc<NodeMemory>,
    pub redundancy: Redundancy,
    /// The calls that are queued or running on this node.
    pub calls: Arc<Calls>,
    pub jobs: Arc<Jobs>,
    /// The records and results of calls.
    pub records: Arc<Records>,
    /// Starts root calls.
    pub invoker: Arc<Invoker>,
}

impl NodeHandles {
    pub fn call_service(&self) -> CallService {
        let Self { calls, jobs, records, invoker, .. } = self.clone();
        CallService { calls, jobs, records, invoker }
    }
}
