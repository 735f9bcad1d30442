//! What the simulation needs to know about the hashes in a log.

use std::collections::BTreeMap;
use std::io;

use faasm_wire::state::shards::{ShardId, StateKey};

use super::batches::LogFileName;
use super::inspection::DamagedLog;
use super::salvage::SalvagedLog;
use super::{hashes, summary};
use crate::store::LOG_DIR;
use crate::store::disk::DiskPath;
use crate::values::{LoggedHash, ShardChangeRecord};

/// What a stopped store can read to verify the chunks that were overwritten since its checkpoints.
#[derive(Default)]
pub struct ReadableHashes {
    /// Each has the key that its record wrote, unless that record is unreadable.
    pub logged: BTreeMap<(ShardId, LoggedHash), Option<StateKey>>,
    checkpointed: BTreeMap<ShardId, u64>,
}

impl ReadableHashes {
    /// Reads the log of the store in `dir`. Without a summary, the result is empty.
    pub fn read(dir: &DiskPath) -> io::Result<Self> {
        let mut readable = Self::default();
        let Some(expected) = summary::read(dir)?.summary else { return Ok(readable) };
        let dir = dir.join(LOG_DIR);
        let files = dir.list()?.iter().filter_map(|name| LogFileName::parse(name)).collect();
        let log = SalvagedLog::read(&dir, DamagedLog { expected, files, reason: String::new() })?;
        for (shard, summary) in log.summary.iter() {
            let checkpointed = summary.metadata.as_ref().map_or(0, |it| it.checkpointed());
            readable.checkpointed.insert(shard, checkpointed);
            let entries = log.hashes.get(&shard).into_iter().flatten();
            for hash in entries.flat_map(hashes::decode).filter(|hash| hash.seq > checkpointed) {
                let record = log.records.get(&(shard, hash.seq));
                let key = match record.map(|record| ShardChangeRecord::decode(&record.body)) {
                    Some(Ok((ShardChangeRecord::Write { key, .. }, _))) => Some(key),
                    _ => None,
                };
                readable.logged.insert((shard, hash), key);
            }
        }
        Ok(readable)
    }

    /// Whether the log has this hash, or a checkpoint includes its record.
    pub fn covers(&self, (shard, hash): (ShardId, LoggedHash)) -> bool {
        self.logged.contains_key(&(shard, hash))
            || self.checkpointed.get(&shard).is_some_and(|last| hash.seq <= *last)
    }
}
