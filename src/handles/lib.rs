//! Handles to the components of a running node, which `node` starts and the gateway uses.

use std::sync::Arc;

use faasm_blobs::Blobs;
use faasm_call_service::CallService;
use faasm_calls::Calls;
use faasm_consensus::Consensus;
use faasm_gc::Collector;
use faasm_instance::Functions;
use faasm_jobs::Jobs;
use faasm_memory::NodeMemory;
use faasm_monitor::Monitor;
use faasm_net::Net;
use faasm_records::{Invoker, Records};
use faasm_redundancy::Redundancy;
use faasm_scheduler::Scheduler;
use faasm_state::{State, StateTrees};
use faasm_types::id::{Incarnation, NodeId};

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
