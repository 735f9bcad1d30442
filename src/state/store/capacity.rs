//! What the driver needs to know to limit the memory of metadata, and to pace rebuilds.

use bytes::Bytes;
use faasm_wire::state::OwnerRequest;
use faasm_wire::state::shards::ShardId;

use super::diff::unframe;
use super::diff_messages::{DiffPart, DiffRequest};
use super::{ShardStore, StoreError};
use crate::values::MetadataGrowth;

/// The memory of one replica's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataCount {
    pub bytes: u64,
    /// The last record that `bytes` reflects.
    pub applied: u64,
}

impl ShardStore {
    /// Includes an import in progress. Returns `None` rather than wait for a checkpoint or a read.
    pub fn count_metadata(&self, shard: ShardId) -> Option<MetadataCount> {
        let replica = self.shard(shard).ok()?.try_lock()?;
        let imported = replica.import.as_ref().map_or(0, |import| import.values.metadata_bytes());
        let bytes = replica.values.metadata_bytes() + imported;
        Some(MetadataCount { bytes, applied: replica.values.applied })
    }

    /// See [`ShardValues::metadata_growth`](crate::values::ShardValues::metadata_growth).
    pub fn metadata_growth(
        &self,
        shard: ShardId,
        request: &OwnerRequest,
        bytes: u64,
    ) -> Result<MetadataGrowth, StoreError> {
        Ok(self.lock_usable(shard)?.values.metadata_growth(request, bytes))
    }
}

/// Whether the part that was exported for a request completes its diff.
pub fn is_last_part(request: &Bytes, part: &Bytes) -> bool {
    let request = unframe(request).and_then(|(head, _)| faasm_wire::decode("diff request", &head));
    if !matches!(request, Ok(DiffRequest::Rows(_))) {
        return false;
    }
    match unframe(part).and_then(|(head, _)| faasm_wire::decode("diff part", &head)) {
        Ok(DiffPart::Rows { next, .. }) => next.is_none(),
        Ok(DiffPart::UnverifiedRows(rows)) => rows.next.is_none(),
        _ => false,
    }
}
