//! What a scheduler needs from its node.

use std::sync::Arc;

use faasm_config::SchedulerOptions;
use faasm_net::{Net, ServiceId};
use faasm_types::id::NodeId;
use faasm_wire::protocol::{ClusterVersion, PROTOCOL_0_4};

use super::requirements::MemoryStatus;

/// Sends a datagram without blocking.
pub type SendDatagram = Arc<dyn Fn(NodeId, ServiceId, &[u8]) + Send + Sync>;

/// The arguments of [`Scheduler::start`](super::Scheduler::start). [`SchedulerParts`] describes
/// the fields.
pub struct SchedulerSetup {
    pub me: NodeId,
    pub options: SchedulerOptions,
    pub workers: usize,
    pub capacity: usize,
    pub net: Net,
    pub version: ClusterVersion,
    pub modules: Arc<dyn Fn() -> Vec<u64> + Send + Sync>,
    pub accepting: Arc<dyn Fn() -> bool + Send + Sync>,
    pub memory: Arc<dyn Fn() -> MemoryStatus + Send + Sync>,
}

/// The arguments of [`Scheduler::new`](super::Scheduler::new).
pub struct SchedulerParts {
    pub me: NodeId,
    /// The number of guest workers, which are the node's cores.
    pub workers: usize,
    pub run_permits: usize,
    /// The number of instance permits.
    pub capacity: usize,
    /// The maximum number of queued calls per user.
    pub queue_per_user: usize,
    pub version: ClusterVersion,
    /// Returns the tags of the modules in this node's memory.
    pub modules: Arc<dyn Fn() -> Vec<u64> + Send + Sync>,
    /// Returns whether this node may currently start calls.
    pub accepting: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Called for every placement, under the scheduler's lock, so it must take no lock itself.
    pub memory: Arc<dyn Fn() -> MemoryStatus + Send + Sync>,
    pub send: SendDatagram,
}

impl SchedulerParts {
    /// A node with the default options, no network, and unlimited memory and instances.
    pub fn standalone(me: NodeId, workers: usize) -> Self {
        let (options, version) = (SchedulerOptions::default(), ClusterVersion::default());
        version.raise(PROTOCOL_0_4);
        Self {
            me,
            workers,
            run_permits: workers * options.slots_per_worker,
            capacity: usize::MAX,
            queue_per_user: options.queue_per_user,
            version,
            modules: Arc::new(Vec::new),
            accepting: Arc::new(|| true),
            memory: Arc::new(|| MemoryStatus::UNLIMITED),
            send: Arc::new(|_, _, _| {}),
        }
    }
}

impl From<SchedulerSetup> for SchedulerParts {
    fn from(setup: SchedulerSetup) -> Self {
        let (workers, net) = (setup.workers.max(1), setup.net);
        Self {
            me: setup.me,
            workers,
            run_permits: workers * setup.options.slots_per_worker.max(1),
            capacity: setup.capacity,
            queue_per_user: setup.options.queue_per_user,
            version: setup.version,
            modules: setup.modules,
            accepting: setup.accepting,
            memory: setup.memory,
            send: Arc::new(move |node, service, bytes| net.send_datagram(node, service, bytes)),
        }
    }
}
