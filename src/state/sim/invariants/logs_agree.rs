//! State machine safety: all replicas apply the same record at each sequence number.

use std::collections::BTreeMap;

use bytes::Bytes;
use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;
use faasm_wire::state::replicas::ReplicaEpoch;
use faasm_wire::state::shards::ShardId;

use crate::replica::ReplicaRecord;

/// The first record that any replica applied at each position.
#[derive(Default)]
pub struct AppliedLogs {
    records: BTreeMap<(ShardId, u64), (ReplicaEpoch, Bytes)>,
}

impl AppliedLogs {
    pub fn applied(
        &mut self,
        id: NodeId,
        shard: ShardId,
        record: &ReplicaRecord,
    ) -> Result<(), Violation> {
        let this = (record.epoch, record.body.clone());
        let first = self.records.entry((shard, record.seq)).or_insert_with(|| this.clone());
        if *first == this {
            return Ok(());
        }
        let (seq, other, epoch) = (record.seq, first.0, record.epoch);
        Err(violation!(
            "{id} applied record {seq} of {shard} from {epoch:?}, but others from {other:?}"
        ))
    }
}
