//! A shard has one primary at a time: after a response in one epoch, no node responds in an older
//! one.

use std::collections::BTreeMap;

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;
use faasm_wire::state::shards::ShardId;

/// The epoch and node of each shard's latest response.
#[derive(Default)]
pub struct LatestPrimaries {
    newest: BTreeMap<ShardId, (u64, NodeId)>,
}

impl LatestPrimaries {
    pub fn check(&mut self, shard: ShardId, epoch: u64, node: NodeId) -> Result<(), Violation> {
        let newest = self.newest.entry(shard).or_insert((epoch, node));
        if epoch < newest.0 || (epoch == newest.0 && node != newest.1) {
            let (last, other) = *newest;
            return Err(violation!(
                "two primaries: {node} responded for {shard} in epoch {epoch}, after {other} in \
                 {last}"
            ));
        }
        *newest = (epoch, node);
        Ok(())
    }
}
