//! Reads for this node's value cache, from any local replica. Applied data is committed but may be
//! stale, so the caller must confirm the version with the primary.

use std::ops::Range;

use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{CHUNK, ValueVersion, chunk_hash};

use super::ShardStore;
use super::files::read_at;
use super::shard::StoredShard;
use crate::values::{FileId, StoredValue};

impl ShardStore {
    /// The version and length of the local replica's value. Never blocks, and returns `None` if the
    /// shard is locked.
    pub fn stored_version(&self, key: &StateKey) -> Option<(ValueVersion, u64)> {
        if self.log_state(key.shard()).ok()?.try_lock()?.metadata.blank {
            return None;
        }
        let replica = self.shard(key.shard()).ok()?.try_lock()?;
        consistent_value(&replica, key).map(|value| (value.version, value.len))
    }

    /// Reads whole chunks of a version, and returns their hashes. Returns `None` if they have
    /// changed or are corrupt. The version is not pinned, so the caller then falls back to the
    /// primary.
    pub fn read_stored(
        &self,
        (key, version): (&StateKey, ValueVersion),
        chunks: Range<u64>,
        into: &mut [u8],
    ) -> Option<Vec<u128>> {
        let (file, expected) = {
            let replica = self.lock_usable(key.shard()).ok()?;
            let value = consistent_value(&replica, key).filter(|value| value.version == version)?;
            let expected: Vec<_> = chunks.clone().map(|chunk| value.chunks.get(chunk)).collect();
            (replica.files.reader(FileId::Value(value.file)).ok()?, expected)
        };
        read_at(file.as_deref(), chunks.start * CHUNK, into).ok()?;
        let pages = into.chunks_exact_mut(CHUNK as usize).zip(expected);
        let checked = pages.map(|(page, expected)| {
            if expected.is_none() {
                page.fill(0);
            }
            Some(chunk_hash(page))
                .filter(|hash| expected.is_none_or(|expected| expected.hash == *hash))
        });
        checked.collect()
    }
}

/// Returns the value, unless its file may contain chunks of another version.
fn consistent_value<'a>(replica: &'a StoredShard, key: &StateKey) -> Option<&'a StoredValue> {
    let values = &replica.values;
    let is_consistent = replica.fault.is_none()
        && replica.import.is_none()
        && values.applied >= values.replay_through;
    values.keys.get(key)?.value.as_ref().filter(|_| is_consistent && values.partial_seq().is_none())
}
