//! Estimates the memory that a shard's metadata takes, and what an operation adds to it.
//!
//! The estimates leave out what is bounded by time or by a window: unapplied records, write
//! outcomes, pinned versions, and the names of the keys that changed since the last checkpoint.

use faasm_wire::calls::records::{CallRow, RowOp};
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{ByteExtent, OwnerRequest, PushOp, ValueOp, WriteId, WriteOp};

use super::chunk_blocks::allocated_bytes;
use super::chunks::StoredChunks;
use super::rows::row_bytes;
use super::staged::StagedBytes;
use super::table::{ShardValues, key_bytes};

/// The memory that applying an operation adds to each replica, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MetadataGrowth {
    pub bytes: u64,
    /// Whether the operation is allowed at the limit, because it replaces or frees other data.
    pub is_exempt: bool,
    /// The last unapplied record for the key, after which the growth may be lower.
    pub pending: Option<u64>,
}

impl ShardValues {
    /// The memory of all keys, chunk lists and rows. Takes one step for each unfinished push.
    pub fn metadata_bytes(&self) -> u64 {
        let staged: u64 = self.staged.values().map(StagedBytes::metadata_bytes).sum();
        let partial = self.partial.as_ref().and_then(|partial| partial.value.as_ref());
        let partial = partial.map_or(0, |value| value.chunks.heap_bytes());
        self.key_bytes + self.rows.metadata_bytes() + staged + partial
    }

    /// The growth for a request with a payload of `bytes`, which [`Self::decide`] has accepted.
    pub fn metadata_growth(&self, request: &OwnerRequest, bytes: u64) -> MetadataGrowth {
        match &request.op {
            ValueOp::Write { id, write } => self.write_growth(&request.key, id, write, bytes),
            ValueOp::Row(request) => match &request.op {
                RowOp::Accept(row) => new_row_growth(row),
                _ => MetadataGrowth::default(),
            },
            _ => MetadataGrowth::default(),
        }
    }

    fn write_growth(
        &self,
        key: &StateKey,
        id: &WriteId,
        write: &WriteOp,
        len: u64,
    ) -> MetadataGrowth {
        let projected = self.projected_key(key);
        let empty = StoredChunks::new(0);
        let value = self.value(key).filter(|_| projected.value.is_some());
        let chunks = value.map_or(&empty, |value| &value.chunks);
        let new_key = match projected.value {
            Some(_) => 0,
            None if projected.token > 0 => empty.heap_bytes(),
            None => key_bytes(key) + empty.heap_bytes(),
        };
        let (bytes, is_exempt) = match write {
            WriteOp::Create { .. } => (new_key, false),
            WriteOp::Append | WriteOp::AppendUnmetered | WriteOp::AppendBatch { .. } => {
                let off = projected.value.map_or(0, |value| value.len);
                let is_unmetered = *write == WriteOp::AppendUnmetered && key.is_file_key();
                (new_key + chunks.growth(&[ByteExtent { off, len }]), is_unmetered)
            }
            WriteOp::Stage { extents, .. } => {
                let overwrites = value.is_some() && chunks.growth(extents) == 0;
                let bytes = empty.growth(extents) + allocated_bytes(size_of_val(&**extents));
                (bytes, overwrites || key.is_compaction_output())
            }
            WriteOp::Push(push) => {
                (new_key + self.push_growth(id, push, chunks), key.is_compaction_output())
            }
            WriteOp::ClearAppended | WriteOp::Delete { .. } | WriteOp::Unstage { .. } => (0, true),
        };
        let pending = Some(projected.pending).filter(|seq| *seq > 0);
        MetadataGrowth { bytes, is_exempt, pending }
    }

    /// What a push adds to a value's chunk list, beyond the staged list that it frees.
    fn push_growth(&self, id: &WriteId, push: &PushOp, chunks: &StoredChunks) -> u64 {
        let staged = push.staged.and_then(|number| self.staged.get(&(id.session, number)));
        let fragments = staged.into_iter().flat_map(StagedBytes::fragments);
        let extents = fragments.flat_map(|fragment| &fragment.extents).chain(&push.extents);
        let added = if push.replace {
            let empty = StoredChunks::new(0);
            (empty.heap_bytes() + empty.growth(extents)).saturating_sub(chunks.heap_bytes())
        } else {
            chunks.growth(extents)
        };
        added.saturating_sub(staged.map_or(0, StagedBytes::metadata_bytes))
    }
}

fn new_row_growth(row: &CallRow) -> MetadataGrowth {
    MetadataGrowth { bytes: row_bytes(row, 1), ..MetadataGrowth::default() }
}
