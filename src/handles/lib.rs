//! Handles to the components of a running node, which `node` starts and the gateway,
//! deployments and backups use.

mod error;

use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_actors::runtime::Actors;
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
use faasm_objects::Objects;
use faasm_records::{Invoker, Records};
use faasm_redundancy::Redundancy;
use faasm_scheduler::Scheduler;
use faasm_state::{State, StateTrees};
use faasm_types::id::{Incarnation, NodeId};

pub use self::error::ComponentError;

/// Timeout for every live node to apply a change. Exceeds the session timeout, after which an
/// unresponsive node is no longer waited for.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(15);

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
    pub objects: Objects,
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
    pub actors: Actors,
}

impl NodeHandles {
    /// Waits until every live node has applied the log up to `index`. `change` describes that entry
    /// in the error.
    pub async fn wait_for_propagation(
        &self,
        index: u64,
        change: &str,
    ) -> Result<(), ComponentError> {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        let applied = self.consensus.wait_applied_everywhere(index, deadline).await;
        applied.map_err(|error| ComponentError::NotPropagated(change.to_owned(), error))
    }

    pub fn call_service(&self) -> CallService {
        let Self { calls, jobs, records, invoker, .. } = self.clone();
        CallService { calls, jobs, records, invoker }
    }
}
