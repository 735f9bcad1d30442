//! What the simulation needs to know about a store's internals.

use std::io;

use faasm_wire::state::shards::{ShardId, StateKey};

use super::disk::DiskPath;
use super::files::file_name;
use super::log::inspection::{LogCondition, inspect};
use super::log::salvage::SalvagedLog;
use super::{LOG_DIR, ShardStore};
use crate::values::FileId;

/// The records that the stopped store in `dir` would have to fetch from other replicas. Those
/// of which a part is left count only if `with_partial` is set.
pub fn unreadable_records(dir: &DiskPath, with_partial: bool) -> io::Result<Vec<(ShardId, u64)>> {
    Ok(match inspect(dir)? {
        LogCondition::Damaged(damaged) => {
            let log = SalvagedLog::read(&dir.join(LOG_DIR), damaged)?;
            log.lost_records().filter(|record| with_partial || !log.has_remains(record)).collect()
        }
        LogCondition::Intact | LogCondition::Unknown { .. } | LogCondition::Unreadable => {
            Vec::new()
        }
    })
}

impl ShardStore {
    /// The files of a value's contents and of its element bounds.
    pub fn file_names_of(&self, key: &StateKey) -> Vec<String> {
        let Ok(replica) = self.lock_usable(key.shard()) else { return Vec::new() };
        let value = replica.values.value(key);
        let files =
            value.map(|value| [FileId::Value(value.file), FileId::Bounds(value.elements.file)]);
        files.into_iter().flatten().map(file_name).collect()
    }

    /// The last applied record and the digest, if the values reflect exactly that record.
    pub fn current_digest(&self, shard: ShardId) -> Option<(u64, u128)> {
        let values = &self.lock_usable(shard).ok()?.values;
        let is_exact = values.applied > values.replay_through && values.partial_seq().is_none();
        Some((values.applied, values.digest().filter(|_| is_exact)?))
    }
}

impl ShardStore {
    /// Makes every commit wait, like a slow disk, until the result is dropped.
    pub fn stall_commits(&self) -> impl Drop {
        self.writer.lock()
    }
}
