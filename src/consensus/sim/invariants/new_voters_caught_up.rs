//! A node is promoted to voter only when it has nearly all committed entries, because a group whose
//! new voters have empty logs cannot commit until they catch up.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use crate::raft::group_config::GroupConfig;
use crate::sim::world::SimRaftNode;

/// Maximum number of entries by which a new voter may lag.
const MAX_LAG: u64 = 512;

/// Checks a configuration change when the first node applies it.
pub fn changed(
    index: u64,
    before: Option<&GroupConfig>,
    conf: &GroupConfig,
    nodes: &BTreeMap<NodeId, SimRaftNode>,
) -> Result<(), Violation> {
    for id in conf.voters().iter().filter(|id| before.is_some_and(|conf| !conf.is_voter(**id))) {
        let Some(node) = nodes.get(id) else { continue };
        let last = node.last_index;
        if last == 0 || last + MAX_LAG < index {
            return Err(violation!("{id} became a voter at {index}, and has {last} entries"));
        }
    }
    Ok(())
}
