//! Immutable objects, which stay in the cluster and pass between calls by reference.
//!
//! The store resembles Ray's: an object is created where it is produced, readers fetch and cache it,
//! and it shares the fate of an owner. It differs in that an object has replicas instead of a
//! lineage, that nobody counts references, and that there is no directory. The first replica is on
//! the node that the reference names, and others are placed by rendezvous hashing.
//!
//! The nodes need no agreement, because an object never changes and its id is never reused. A node
//! with an outdated view can only create a replica too many, or keep one until its owner ends.
//!
//! | File | Responsibility |
//! |---|---|
//! | `client` | The operations of calls and clients |
//! | `table` | This node's objects, their owners and leases (pure) |
//! | `holds` | Sessions whose clients have disconnected (pure) |
//! | `placement` | Which nodes are to receive replicas (pure) |
//! | `storage`, `cache` | The bytes of replicas and of other nodes' objects, and the quotas |
//! | `reader` | Locating and reading an object |
//! | `replication` | Creating, restoring and counting replicas |
//! | `reclaim` | Freeing the objects of ended owners, and memory |
//! | `service` | Requests between nodes |
//! | `error`, [`metrics`] | Errors and metrics |

mod cache;
mod client;
mod error;
mod holds;
pub mod metrics;
mod placement;
mod reader;
mod reclaim;
mod replication;
mod service;
mod storage;
mod table;
#[cfg(test)]
mod table_tests;

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use faasm_config::ObjectOptions;
use faasm_consensus::Consensus;
use faasm_net::{Net, ServiceId};
use faasm_spill::SpillDirectory;
use faasm_types::id::{CallId, NodeId};
use faasm_util::budget::ByteBudget;
use faasm_wire::objects::{ObjectHolder, ObjectRef};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};

use self::cache::LocalObject;
pub use self::client::{ObjectClient, ObjectWriter, SessionHold, UserObjects};
pub use self::error::ObjectError;
use self::holds::DisconnectedSessions;
use self::placement::ObjectPlacement;
pub use self::reader::{ObjectReader, READ_AHEAD_BYTES};
pub use self::replication::ObjectCensus;
use self::storage::ObjectStorage;
use self::table::ObjectTable;

/// The size of a guest's address space.
pub const MAX_OBJECT_BYTES: u64 = 4 << 30;
/// The most objects in one release, which keeps its message below 200 kB.
pub const MAX_RELEASED_OBJECTS: usize = 4096;

/// Selects the roots whose trees have a call on this node.
pub type ActiveTreeFilter = Box<dyn Fn(Vec<CallId>) -> Vec<CallId> + Send + Sync>;

/// What objects need from their node.
pub struct ObjectSetup {
    pub me: ObjectHolder,
    pub options: ObjectOptions,
    pub net: Net,
    pub consensus: Consensus,
    pub memory: Arc<ByteBudget>,
    pub spill: Arc<SpillDirectory>,
}

/// The handle to this node's objects. Cheap to clone.
#[derive(Clone)]
pub struct Objects {
    node: Arc<ObjectNode>,
}

struct ObjectNode {
    me: ObjectHolder,
    net: Net,
    consensus: Consensus,
    storage: ObjectStorage,
    table: Mutex<ObjectTable<LocalObject>>,
    disconnected: Mutex<DisconnectedSessions<oneshot::Sender<()>>>,
    active_trees: OnceLock<ActiveTreeFilter>,
    /// Limits the chunks that each peer has been asked for.
    transfer_windows: Mutex<HashMap<NodeId, Arc<Semaphore>>>,
    /// Whether an object may lack a replica although the members have not changed.
    needs_repair: AtomicBool,
    is_stopping: AtomicBool,
    memory_wanted: Notify,
}

impl Objects {
    /// Registers the network service. Nothing is repaired or expires until [`Self::run`] is polled.
    pub fn start(setup: ObjectSetup) -> Self {
        let ObjectSetup { me, options, net, consensus, memory, spill } = setup;
        let node = Arc::new(ObjectNode {
            me,
            net,
            consensus,
            storage: ObjectStorage::new(memory, spill, options.user_bytes),
            table: Mutex::new(ObjectTable::new(options.lease)),
            disconnected: Mutex::new(DisconnectedSessions::new(options.lease)),
            active_trees: OnceLock::new(),
            transfer_windows: Mutex::default(),
            needs_repair: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            memory_wanted: Notify::new(),
        });
        node.net.register(ServiceId::Objects, Arc::new(Self { node: node.clone() }));
        Self { node }
    }

    /// Registers the component that runs calls. Only the first registration takes effect.
    pub fn set_active_trees(&self, filter: ActiveTreeFilter) {
        self.node.active_trees.get_or_init(|| filter);
    }

    /// Performs the background work until it is dropped.
    pub async fn run(self) {
        tokio::join!(
            self.keep_replicated(),
            self.watch_owners(),
            self.close_disconnected_sessions(),
            self.keep_memory_available()
        );
    }

    /// The nodes that probably have a replica, starting with the most likely. Sends no message.
    pub fn likely_holders(&self, object: &ObjectRef) -> Vec<NodeId> {
        self.placement().likely_holders(object)
    }

    /// The number of replicas of an object, if there are that many nodes.
    pub fn replicas(&self) -> usize {
        self.placement().replicas()
    }

    fn placement(&self) -> ObjectPlacement {
        self.placement_on(self.eligible_holders())
    }

    fn placement_on(&self, eligible: Vec<ObjectHolder>) -> ObjectPlacement {
        ObjectPlacement { eligible, topology: self.node.consensus.topology() }
    }

    /// The processes whose replicas count: those of storage nodes with a session that are not about to leave.
    fn eligible_holders(&self) -> Vec<ObjectHolder> {
        let stopping = self.node.is_stopping.load(Ordering::Relaxed).then_some(self.node.me.node);
        let members = self.node.consensus.live_members().into_iter();
        members
            .filter(|(node, _, stores_data)| *stores_data && Some(*node) != stopping)
            .map(|(node, incarnation, _)| ObjectHolder { node, incarnation })
            .collect()
    }

    /// The other nodes that have a session or a connection.
    fn peers(&self) -> Vec<NodeId> {
        let peers = self.node.net.peers().borrow().clone();
        let has_session = |node| self.node.consensus.session_of(node).is_some();
        let live = peers.iter().filter(|(node, status)| status.up.is_some() || has_session(**node));
        live.map(|(node, _)| *node).collect()
    }

    fn user_created_ms(&self, name: &str) -> u64 {
        self.node.consensus.users().get(name).map_or(0, |user| user.created_ms)
    }
}
