//! Puts [`crate::calls`], [`crate::jobs`] and [`crate::records`] together into one child of the node.
//! They share one ordered stream to each peer, so that what a rank printed arrives before its end.
//!
//! | file | its job |
//! |---|---|
//! | `inbound` | passes each message of another node to the part that it is for |
//! | `actor` | lets time pass for all of them |
//! | `stopping` | the order in which a node gives up its calls |
//! | `ports` | what they use of a real node; `sim` has a simulated one |
//!
//! | child of the node | on failure | on shutdown |
//! |---|---|---|
//! | `calls` actor | restarted; the tables are outside of it and survive | stopped after [`CallService::drain`] |

mod actor;
mod inbound;
mod ports;
#[cfg(test)]
mod sim;
mod stopping;

use std::sync::Arc;

use crate::actor::Supervised;
use crate::calls::ports::CallPorts;
use crate::calls::{CallLockListener, Calls};
use crate::consensus::Consensus;
use crate::instance::RankSpace;
use crate::jobs::Jobs;
use crate::net::{Net, ServiceId};
use crate::records::{CallLedger, Invoker, Records};

/// The parts. Cheap to clone.
#[derive(Clone)]
pub struct CallService {
    /// What runs.
    pub calls: Arc<Calls>,
    /// MPI jobs.
    pub jobs: Arc<Jobs>,
    /// What became of calls.
    pub records: Arc<Records>,
    /// Makes root calls.
    pub invoker: Arc<Invoker>,
}

impl CallService {
    /// A node without calls.
    pub fn new(
        ports: CallPorts,
        worlds: Option<Arc<dyn RankSpace>>,
        ledger: Arc<dyn CallLedger>,
    ) -> Self {
        let calls = Calls::new(Arc::new(ports));
        let jobs = Jobs::new(calls.clone(), worlds);
        let records = Records::new(calls.clone(), jobs.clone(), ledger);
        Self { calls, jobs, invoker: Invoker::new(records.clone()), records }
    }

    /// Begins to take messages of peers, and starts the actor on the current runtime.
    pub async fn start(&self, net: &Net, consensus: &Consensus) -> anyhow::Result<Supervised> {
        consensus.listen_to_locks(Arc::new(CallLockListener(Arc::downgrade(&self.calls))));
        net.register(ServiceId::Calls, Arc::new(self.clone()));
        actor::spawn(self.clone()).await
    }
}
