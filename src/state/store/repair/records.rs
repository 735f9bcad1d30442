//! Supplies records of the log to other replicas, and fills in those that this log has lost.

use faasm_wire::state::shards::ShardId;

use super::applied_blocks::fill_from_files;
use super::copies::{FoundPart, search_failed};
use crate::store::error::ReplicaFault;
use crate::store::{CheckedRecord, RecordPoint, ReplicaTrust, ShardRecord, ShardStore, StoreError};

impl ShardStore {
    fn is_in_log(&self, shard: ShardId, seq: u64) -> bool {
        self.log.span(shard).is_some_and(|(first, last)| (first..=last).contains(&seq))
    }

    /// Records with the same epoch and sequence number are identical in all logs, except for the
    /// blocks that were damaged in all of them.
    pub(super) fn find_record(
        &self,
        shard: ShardId,
        (epoch, seq): RecordPoint,
    ) -> Result<FoundPart, StoreError> {
        if !self.is_in_log(shard, seq) {
            return Ok(None);
        }
        let record = self.log.read(shard, seq, seq + 1, 0)?.pop();
        Ok(record.filter(|record| record.epoch == epoch).map(|record| (record.body.to_vec(), 0)))
    }

    /// What the log and the files have left of a lost record, if anything.
    pub fn damaged_record(
        &self,
        shard: ShardId,
        point: RecordPoint,
    ) -> Result<Option<CheckedRecord>, StoreError> {
        if !self.is_in_log(shard, point.1) {
            return Ok(None);
        }
        let found = self.log.damaged_record(shard, point.1)?;
        let Some(mut record) = found.filter(|record| record.point == point) else {
            return Ok(None);
        };
        let dir = self.shard(shard)?.lock().files.dir().clone();
        fill_from_files(&dir, &mut record).map_err(|error| search_failed(&dir, &error))?;
        Ok(Some(record))
    }

    /// Fails if this replica may yet supply the whole record, or rebuild the one that asks.
    pub(super) fn find_damaged_record(
        &self,
        shard: ShardId,
        point: RecordPoint,
        is_in_sync: bool,
    ) -> Result<FoundPart, StoreError> {
        let fault = self.shard(shard)?.lock().fault.clone();
        if let Some(damaged) = self.damaged_record(shard, point)? {
            return Ok(Some((damaged.encode(0).to_vec(), 0)));
        }
        let metadata = self.log_state(shard)?.lock().metadata.clone();
        let may_rebuild = match fault {
            None => !metadata.blank && self.doubts.get(shard).trust == ReplicaTrust::Trusted,
            Some(ReplicaFault::LostRecord(_)) => metadata.base.1 >= point.1,
            Some(ReplicaFault::RecordsRestored | ReplicaFault::Inaccessible(_)) => true,
            Some(ReplicaFault::Damaged(_) | ReplicaFault::Missing(_)) => false,
        };
        if (is_in_sync && may_rebuild) || self.find_record(shard, point)?.is_some() {
            return Err(StoreError::InvalidRequest("the record may yet be restored".into()));
        }
        Ok(None)
    }

    /// The first `max` records that the replica awaits from others, because its log has lost them.
    pub fn lost_records(&self, shard: ShardId, max: usize) -> Result<Vec<RecordPoint>, StoreError> {
        let Some(ReplicaFault::LostRecord(first)) = self.shard(shard)?.lock().fault else {
            return Ok(Vec::new());
        };
        let last = self.log_state(shard)?.lock().last;
        self.log.lost_records(shard, first..last + 1, max)
    }

    /// Fills in lost records. The replica must then be [reloaded](Self::reload).
    pub fn restore_records(
        &self,
        shard: ShardId,
        records: &[ShardRecord],
    ) -> Result<(), StoreError> {
        let mut replica = self.shard(shard)?.lock();
        // A rebuild may have begun in the meantime.
        if let Some(ReplicaFault::LostRecord(first)) = replica.fault {
            let _writer = self.writer.lock();
            let last = self.log_state(shard)?.lock().last;
            self.log.restore_records(shard, first..last + 1, records)?;
            replica.fault = Some(ReplicaFault::RecordsRestored);
        }
        Ok(())
    }
}
