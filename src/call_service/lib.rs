//! Combines [`faasm_calls`], [`faasm_jobs`] and [`faasm_records`] into one child of the node.
//! They share one ordered stream to each peer, so that a rank's output arrives before its outcome.
//!
//! | File | Purpose |
//! |---|---|
//! | `inbound` | Dispatches messages from other nodes |
//! | `old_nodes` | Explains the errors of nodes that run the previous release |
//! | `actor` | Runs the periodic work |
//! | `shutdown` | Drains the node's calls at shutdown |
//! | `store` | The store of durable calls on a real node; `sim` has a simulated one |
//!
//! | Child of the node | On failure | On shutdown |
//! |---|---|---|
//! | `calls` actor | Restarted; the tables are outside it and survive | Stopped after [`CallService::drain`] |

mod actor;
mod inbound;
mod old_nodes;
mod shutdown;
#[cfg(test)]
mod sim;
mod store;

use std::sync::Arc;

use faasm_calls::ports::CallPorts;
use faasm_calls::{CallLockListener, Calls};
use faasm_consensus::Consensus;
use faasm_instance::RankProvider;
use faasm_jobs::{CheckpointServices, Jobs};
use faasm_net::{Net, ServiceId};
use faasm_records::{CallStore, Invoker, Records};
use faasm_util::actor::Supervised;

pub use store::ShardCallStore;

/// The handles of the three components. Cheap to clone.
#[derive(Clone)]
pub struct CallService {
    pub calls: Arc<Calls>,
    pub jobs: Arc<Jobs>,
    pub records: Arc<Records>,
    pub invoker: Arc<Invoker>,
}

impl CallService {
    pub fn new(
        ports: CallPorts,
        worlds: Option<Arc<dyn RankProvider>>,
        store: Arc<dyn CallStore>,
        checkpoints: Option<CheckpointServices>,
    ) -> Self {
        let calls = Calls::new(Arc::new(ports));
        let jobs = Jobs::new(calls.clone(), worlds, checkpoints);
        let records = Records::new(calls.clone(), jobs.clone(), store);
        Self { calls, jobs, invoker: Invoker::new(records.clone()), records }
    }

    /// Registers for messages from peers, and starts the actor on the current runtime.
    pub async fn start(&self, net: &Net, consensus: &Consensus) -> anyhow::Result<Supervised> {
        consensus.add_lock_listener(Arc::new(CallLockListener(Arc::downgrade(&self.calls))));
        net.register(ServiceId::Calls, Arc::new(self.clone()));
        actor::spawn(self.clone()).await
    }
}
