//! The commands of the table that holds the nodes' zones and the number of replicas.

use rkyv::{Archive, Deserialize, Serialize};

/// The numbers of replicas that a cluster can be set to. An even number would enlarge the quorum
/// without tolerating another failure.
pub const REPLICA_COUNTS: [u8; 2] = [3, 5];

#[derive(Archive, Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub enum PlacementCommand {
    /// Records the zone of the proposer, and whether its disk is nearly full.
    Report { zone: Option<String>, nearly_full: bool },
    /// Sets the number of replicas to one of [`REPLICA_COUNTS`].
    SetReplicas { count: u8 },
}
