//! The datagram in which a node reports its load. In a large cluster it also gossips the load of
//! other nodes. It fits into one packet. Protocol 13 replaces [`LoadReport`] with
//! [`SchedulerMessage`], which also describes cores and memory.

use faasm_types::id::Incarnation;
use rkyv::{Archive, Deserialize, Serialize};

use crate::calls::CapacityReport;

/// Maximum number of the sender's module fingerprints, which keeps a datagram below 1,150 bytes.
pub const MAX_MODULES: usize = 64;
/// The same limit for a datagram that also carries rumors.
pub const MAX_MODULES_WITH_RUMORS: usize = 8;
/// Maximum number of other nodes in one datagram.
pub const MAX_RUMORS: usize = 30;
/// The same limit for [`SchedulerMessage::Load`], whose rumors are larger.
pub const MAX_RESOURCE_RUMORS: usize = 27;
/// Maximum number of calls in [`SchedulerMessage::Activity`].
pub const MAX_ACTIVITIES: usize = 40;
/// The number of module fingerprints in a rumor.
pub const RUMOR_TAGS: usize = 4;

/// A node's own load, which it reports several times a second.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug, Default)]
pub struct NodeLoad {
    /// Increases with every report of one incarnation, so that a reordered report can be dropped.
    pub seq: u64,
    pub capacity: CapacityReport,
    /// The total number of run permits.
    pub run_permits: u32,
    /// Calls waiting for a run permit.
    pub queued: u32,
    /// Calls that have started and not completed.
    pub live: u32,
    /// The machine's CPU usage, from 0 to 100.
    pub cpu_percent: u8,
    /// The machine's memory usage, from 0 to 100.
    pub memory_percent: u8,
    /// Whether it accepts calls, which it does not while it is stopping or has no quorum.
    pub accepting: bool,
    /// Modules compiled here, most recently used first: the first 8 bytes of each hash.
    pub modules: Vec<u64>,
}

/// A compact, second-hand report of another node's load. Counts saturate; see [`CapacityReport`]
/// for their meaning.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct LoadRumor {
    /// Nodes whose id does not fit are not gossiped about.
    pub node: u32,
    /// The low bits of its incarnation.
    pub incarnation: u32,
    /// The age of the report in milliseconds, accumulated over the nodes that relayed it.
    pub age_ms: u16,
    pub free_run_permits: u16,
    pub free_instance_permits: u16,
    pub running: u16,
    pub accepting: bool,
    /// The first 2 bytes of the hashes of its most recently used modules, padded with 0.
    pub tags: [u16; RUMOR_TAGS],
}

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Debug, Default)]
pub struct LoadReport {
    /// The sender's own load.
    pub own: NodeLoad,
    /// At most [`MAX_RUMORS`].
    pub rumors: Vec<LoadRumor>,
}

/// A node's permits, cores and memory, as it reports them to one other node. Cores are in
/// thousandths, and memory is in bytes.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ResourceReport {
    /// From the same sequence as [`NodeLoad::seq`].
    pub seq: u64,
    /// The [`StartTerms::ticket`] of the recipient's latest start that these counts reflect.
    pub acknowledged: u64,
    pub capacity: CapacityReport,
    pub workers: u32,
    /// The cores that started calls use or reserve, which may exceed the workers.
    pub demand: u32,
    /// The part of the demand that is reserved.
    pub reserved: u32,
    /// The most memory that calls can ever hold.
    pub memory_limit: u64,
    /// The memory that started calls neither hold nor are expected to need.
    pub memory_free: u64,
    /// Calls that hold a significant amount of memory.
    pub holders: u32,
    /// Those of the holders that wait for a child.
    pub waiting_holders: u32,
    pub accepting: bool,
}

/// What a node does with a call for which it has no free core.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub enum StartMode {
    /// It rejects the call.
    FreeCore,
    /// It queues the call briefly, and returns it if no core becomes free.
    Prefetch,
    /// It starts the call, provided that its reservations fit.
    Oversubscribe,
    /// It queues the call, which cannot wait at its origin.
    Queue,
}

/// What the origin's scheduler tells the receiver's scheduler about a call.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct StartTerms {
    /// Identifies this placement. It increases with each one of the origin's incarnation.
    pub ticket: u64,
    pub mode: StartMode,
    /// How long a prefetched call may wait, in milliseconds.
    pub max_wait_ms: u8,
    /// `None` if the call does not wait for a free core.
    pub batch: Option<u64>,
    /// The memory that the call is expected to need, in bytes.
    pub memory_estimate: u64,
}

/// A second-hand report with the node's cores and memory.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct ResourceRumor {
    pub load: LoadRumor,
    pub workers: u16,
    /// The demand in whole cores, rounded down.
    pub busy_cores: u16,
    /// Rounded up.
    pub memory_limit_mib: u32,
}

/// What a call is doing, as its node tells its origin.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
pub struct CallActivity {
    /// Its [`StartTerms::ticket`].
    pub ticket: u64,
    /// The most memory that it has held, in bytes.
    pub peak_memory: u64,
    /// Whether it is blocked and holds no core, other than in a wait for a child.
    pub is_asleep: bool,
    /// Whether it, or a descendant, may be waiting for a call that has not started.
    pub may_spin: bool,
}

/// A datagram between schedulers, since protocol version 13.
#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum SchedulerMessage {
    /// The periodic report. `modules` is as in [`NodeLoad`].
    Load { own: ResourceReport, modules: Vec<u64>, rumors: Vec<ResourceRumor> },
    /// The sender has queued calls, and asks for one [`Self::Offer`].
    Probe,
    /// The sender has a free core.
    Offer(ResourceReport),
    /// Describes calls that the sender runs for the recipient.
    Activity(ResourceReport, Vec<CallActivity>),
}

impl LoadRumor {
    /// Whether the rumor is about this incarnation of its node.
    pub fn matches_incarnation(&self, incarnation: Incarnation) -> bool {
        self.incarnation == incarnation.0 as u32
    }

    pub fn capacity(&self) -> CapacityReport {
        CapacityReport {
            free_run_permits: self.free_run_permits.into(),
            free_instance_permits: self.free_instance_permits.into(),
            running: self.running.into(),
            // A lower bound, since a rumor does not count blocked calls.
            live: self.running.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_datagrams_fit_into_a_packet() {
        let rumor = LoadRumor {
            node: 1,
            incarnation: 1,
            age_ms: 0,
            free_run_permits: 0,
            free_instance_permits: 0,
            running: 0,
            accepting: true,
            tags: [0; RUMOR_TAGS],
        };
        let own = |modules| NodeLoad { modules: vec![0; modules], ..NodeLoad::default() };
        let alone = LoadReport { own: own(MAX_MODULES), rumors: Vec::new() };
        let full =
            LoadReport { own: own(MAX_MODULES_WITH_RUMORS), rumors: vec![rumor; MAX_RUMORS] };
        for report in [alone, full] {
            let len = crate::encode(&report).len();
            assert!(len <= 1_150, "{len} bytes");
        }
        let own = ResourceReport::default();
        let rumor = ResourceRumor { load: rumor, workers: 0, busy_cores: 0, memory_limit_mib: 0 };
        let call = CallActivity { ticket: 0, peak_memory: 0, is_asleep: false, may_spin: false };
        let load = |modules, rumors| SchedulerMessage::Load {
            own,
            modules: vec![0; modules],
            rumors: vec![rumor; rumors],
        };
        for message in [
            load(MAX_MODULES, 0),
            load(MAX_MODULES_WITH_RUMORS, MAX_RESOURCE_RUMORS),
            SchedulerMessage::Activity(own, vec![call; MAX_ACTIVITIES]),
        ] {
            let len = crate::encode(&message).len();
            assert!(len <= 1_150, "{len} bytes");
        }
    }
}
