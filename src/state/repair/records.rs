//! Restores the records that a replica's log has lost.

use bytes::Bytes;
use faasm_wire::state::repair::{PartCopy, StoredParts};
use futures_util::StreamExt;

use super::metrics::REPAIRED_PARTS;
use super::restore::ReplicaRepair;
use crate::store::{CheckedRecord, RecordPoint, ShardRecord, StoreError};
use crate::values::ShardChangeRecord;

/// The most records that one attempt restores.
const MAX_RESTORED_RECORDS: usize = 4_096;
const MAX_RESTORED_BYTES: usize = 64 << 20;

impl ReplicaRepair {
    /// Restores the lost records, up to the first that cannot be restored yet.
    pub async fn restore_records(&self) -> Result<(), StoreError> {
        let lost = |max| self.with_store(move |store, shard| store.lost_records(shard, max));
        // Listing all of them reads the whole log, which is wasted if the first stays lost.
        let Some(first) = lost(1).await?.pop() else { return Ok(()) };
        let Some(first) = self.find_record(first).await? else { return Ok(()) };
        let mut bytes = first.body.len();
        let mut records = vec![first];
        for point in lost(MAX_RESTORED_RECORDS).await?.into_iter().skip(1) {
            let Some(record) = self.find_record(point).await? else { break };
            bytes += record.body.len();
            records.push(record);
            if bytes >= MAX_RESTORED_BYTES {
                break;
            }
        }
        let count = records.len();
        self.with_store(move |store, shard| store.restore_records(shard, &records)).await?;
        metrics::counter!(REPAIRED_PARTS).increment(count as u64);
        tracing::warn!(shard = %self.shard, count, "restored records that the log had lost");
        Ok(())
    }

    async fn find_record(&self, point: RecordPoint) -> Result<Option<ShardRecord>, StoreError> {
        let (epoch, seq) = point;
        let peers = self.peers();
        let parts = StoredParts::Record { epoch, seq };
        let mut incomplete = None;
        for nodes in [peers.replicas, peers.others] {
            let mut answers = self.fetch(nodes, &parts, 0);
            while let Some(answer) = answers.next().await {
                if let (PartCopy::Found { .. }, body) = only_part(answer) {
                    let record = ShardRecord { epoch, seq, body };
                    if ShardChangeRecord::lost_ranges(&record.body).is_empty() {
                        return Ok(Some(record));
                    }
                    incomplete = Some(record);
                }
            }
        }
        if incomplete.is_some() { Ok(incomplete) } else { self.assemble_record(point).await }
    }

    /// Combines the damaged copies of a record. If some blocks are damaged in all of them, and no
    /// replica can rebuild this one, the record is used without those blocks. Only its value or its
    /// call then fails, instead of the whole shard.
    async fn assemble_record(&self, point: RecordPoint) -> Result<Option<ShardRecord>, StoreError> {
        let (shard, (epoch, seq)) = (self.shard, point);
        if self.ports.consensus.shard(shard).is_none() {
            return Ok(None);
        }
        let mut best =
            self.with_store(move |store, shard| store.damaged_record(shard, point)).await?;
        let peers = self.peers();
        let mut is_final = !peers.is_any_down;
        for node in peers.replicas.into_iter().chain(peers.others) {
            let parts = StoredParts::DamagedRecord { epoch, seq };
            let (copy, body) =
                only_part(self.fetch([node].into(), &parts, 0).next().await.flatten());
            is_final &= copy != PartCopy::Unknown;
            let found =
                CheckedRecord::decode(&body).filter(|it| (it.shard, it.point) == (shard, point));
            match (&mut best, found) {
                (Some(best), Some(found)) => best.merge(&found),
                (None, found) => best = found,
                (Some(_), None) => {}
            }
        }
        let best = best.filter(|record| is_final || record.is_intact());
        if best.as_ref().is_some_and(|record| !record.is_intact()) {
            tracing::error!(%shard, seq, "no node has an intact copy of a part of a logged write");
        }
        Ok(best.map(CheckedRecord::into_record))
    }
}

/// The answer to a request for one part. A node that does not answer may have it.
fn only_part(answer: Option<Vec<(PartCopy, Bytes)>>) -> (PartCopy, Bytes) {
    answer.and_then(|mut parts| parts.pop()).unwrap_or((PartCopy::Unknown, Bytes::new()))
}
