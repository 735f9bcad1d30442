//! The datagram in which a node reports its load. In a large cluster it also gossips the load of
//! other nodes. It fits into one packet.

use faasm_types::id::Incarnation;
use rkyv::{Archive, Deserialize, Serialize};

use super::calls::CapacityReport;

/// Maximum number of the sender's module fingerprints, which keeps a datagram below 1,150 bytes.
pub const MAX_MODULES: usize = 64;
/// The same limit for a datagram that also carries rumors.
pub const MAX_MODULES_WITH_RUMORS: usize = 8;
/// Maximum number of other nodes in one datagram.
pub const MAX_RUMORS: usize = 30;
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
    }
}
