//! Wait reasons and unmet demand, as users and autoscalers see them.

use std::fmt;

/// Why a call is queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitReason {
    Cores,
    Memory,
    /// It waits briefly for a node that has its data.
    Data,
    InstanceLimit,
    /// The nodes to which it is pinned are busy or unavailable.
    PinnedNode,
}

impl WaitReason {
    /// In the order of declaration.
    pub const ALL: [Self; 5] =
        [Self::Cores, Self::Memory, Self::Data, Self::InstanceLimit, Self::PinnedNode];

    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cores => "cores",
            Self::Memory => "memory",
            Self::Data => "data",
            Self::InstanceLimit => "instance_limit",
            Self::PinnedNode => "pinned_node",
        }
    }

    /// Whether an additional node could run the call.
    pub fn is_unmet_demand(self) -> bool {
        matches!(self, Self::Cores | Self::Memory | Self::InstanceLimit)
    }
}

/// A call's wait reason. It displays as a phrase with the amounts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitStatus {
    pub reason: WaitReason,
    pub(crate) awaited: String,
}

impl fmt::Display for WaitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "waiting for {}", self.awaited)
    }
}

/// The queued calls that have one wait reason, and what they need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnmetDemand {
    pub reason: WaitReason,
    pub calls: u64,
    /// In thousandths of a core.
    pub cpus: u64,
    /// Reservations and estimates, in bytes.
    pub memory: u64,
}

impl UnmetDemand {
    pub fn none(reason: WaitReason) -> Self {
        Self { reason, calls: 0, cpus: 0, memory: 0 }
    }
}

/// What the started and queued calls of a node need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeDemand {
    pub workers: u32,
    /// In thousandths of a core. It may exceed the workers.
    pub cpus_used: u64,
    pub memory_limit: u64,
    pub memory_used: u64,
    /// In the order of [`WaitReason::ALL`].
    pub waiting: [UnmetDemand; 5],
}
