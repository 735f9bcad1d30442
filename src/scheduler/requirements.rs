//! What the scheduler knows about a call before it starts, and what it learns while the call runs.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use faasm_types::id::{BlobHash, Name, NodeId};
use faasm_wire::calls::load::StartTerms;
use faasm_wire::function::PlacementPolicy;

use super::function_usage::FunctionUsage;

/// A call waits for a preferred node for about as long as moving its data would take.
const DELAY_US_PER_MIB: u64 = 4_000;
/// Bounds the time for which a hint can leave other cores idle.
const MAX_DELAY: Duration = Duration::from_millis(200);

/// The placement constraints of a call.
#[derive(Debug, Clone)]
pub struct PlacementConstraints {
    pub policy: PlacementPolicy,
    /// The nodes on which the call may run; empty means any node.
    pub pin: Vec<NodeId>,
    /// The call's module.
    pub wasm: BlobHash,
}

impl PlacementConstraints {
    pub fn allows(&self, node: NodeId) -> bool {
        self.pin.is_empty() || self.pin.contains(&node)
    }
}

/// The first 8 bytes of a module's hash, which suffice to guess which nodes have compiled it.
pub fn module_tag(hash: &BlobHash) -> u64 {
    let mut tag = [0; 8];
    tag.copy_from_slice(&hash.0[..8]);
    u64::from_be_bytes(tag)
}

/// Identifies calls that are expected to behave alike, such as the children of one parent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct BatchId(pub u64);

impl BatchId {
    pub fn of(identity: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        identity.hash(&mut hasher);
        Self(hasher.finish())
    }
}

/// Identifies one placement of a call. A scheduler never reuses a ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub(crate) u64);

/// The nodes that hold a call's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreferredNodes {
    pub nodes: Vec<NodeId>,
    /// The size of the data, if it is known.
    pub bytes: Option<u64>,
}

impl PreferredNodes {
    /// How long the call waits for these nodes while others have a free core.
    pub(crate) fn delay(&self) -> Duration {
        self.bytes.map_or(MAX_DELAY / 2, |bytes| {
            Duration::from_micros((bytes >> 20) * DELAY_US_PER_MIB).min(MAX_DELAY)
        })
    }
}

/// Everything that decides where and when a call starts.
#[derive(Debug, Clone)]
pub struct CallRequirements {
    pub user: Name,
    pub constraints: PlacementConstraints,
    pub function: Arc<FunctionUsage>,
    /// The function's instance limit on each node.
    pub max_instances: u32,
    /// A call without a batch waits for no core, unless it reserves some.
    pub batch: Option<BatchId>,
    /// The parent, if it runs on this node.
    pub parent: Option<Ticket>,
    /// The number of ancestors.
    pub depth: u32,
    /// The reserved cores, in thousandths.
    pub cpus: Option<u32>,
    /// In bytes; 0 for no reservation.
    pub reserve_memory: u64,
    /// The initial estimate of the batch, in bytes.
    pub memory_estimate: u64,
    pub near: Option<Arc<PreferredNodes>>,
    /// Whether another node would have to fetch the input, which makes it costly to return.
    pub has_large_input: bool,
}

impl CallRequirements {
    /// A root call without a batch, reservations or an instance limit.
    pub fn new(
        user: Name,
        constraints: PlacementConstraints,
        function: Arc<FunctionUsage>,
    ) -> Self {
        Self {
            user,
            constraints,
            function,
            max_instances: u32::MAX,
            batch: None,
            parent: None,
            depth: 0,
            cpus: None,
            reserve_memory: 0,
            memory_estimate: 0,
            near: None,
            has_large_input: false,
        }
    }

    pub(crate) fn has_reservation(&self) -> bool {
        self.cpus.is_some_and(|cpus| cpus > 0) || self.reserve_memory > 0
    }

    pub(crate) fn is_at_instance_limit(&self) -> bool {
        self.function.live() >= self.max_instances as usize
    }
}

/// The origin of a call that another node has sent, and its terms.
#[derive(Debug, Clone, Copy)]
pub struct RemoteStart {
    pub from: NodeId,
    pub terms: StartTerms,
}

/// What a started call waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockedOn {
    /// The call releases its cores, even reserved ones.
    Child,
    /// The call is about to compute, and keeps its cores.
    Data,
    Memory,
    /// A timer, a lock or I/O.
    Other,
}

/// A change in a call that runs on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallSignal {
    Blocked(BlockedOn),
    Resumed,
    /// It was preempted.
    SliceEnded,
    /// It no longer counts as starting, and returns its run permit.
    LongRunning,
    /// It has this many runnable threads.
    Threads(u32),
    /// It is polling, so it may be waiting for a call that has not started.
    MaySpin,
    /// It keeps a value mapped, through which it can wait only for a call on the same node.
    MaySpinLocally,
    /// It holds this many bytes.
    Memory(u64),
}

/// This node's memory for calls, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryStatus {
    /// The most that calls can ever hold.
    pub limit: u64,
    pub available: u64,
    pub used: u64,
    /// The number of started calls that wait for memory.
    pub waiters: usize,
}

impl MemoryStatus {
    pub const UNLIMITED: Self = Self { limit: u64::MAX, available: u64::MAX, used: 0, waiters: 0 };
}
