//! The hashes with which a rebuilt replica verifies the chunks that its source could not.
//!
//! A source that has restarted exports its last checkpoint, although its files are ahead of that.
//! The replay verifies such a chunk by a [`LoggedHash`], but damage to the source's log may have
//! destroyed it. The replica that the import replaces may still know the same hash, in the log or
//! in its checkpoint.
//!
//! These hashes never select bytes. They only confirm what a replay of the source's bytes arrives
//! at. Those of a replica that has diverged are not used, because its records are other ones.

use std::io::{self, ErrorKind};

use faasm_wire::state::shards::{ShardId, StateKey};

use super::disk::{DiskPath, is_medium_error, is_not_found};
use super::log::LogStep;
use super::{ShardStore, StoreError, checkpoint_file};
use crate::values::{LoggedHash, ShardValues, UNKNOWN_HASH};

/// The chunks of one value that a quarantined checkpoint has from records after an import's base.
pub struct CheckpointedHashes {
    key: StateKey,
    file: u64,
    hashes: Vec<LoggedHash>,
}

impl ShardStore {
    /// Reads the hashes after record `base` from the quarantined checkpoints of a shard. This can be
    /// slow, and needs no lock.
    pub(super) fn quarantined_hashes(
        &self,
        shard: ShardId,
        base: u64,
    ) -> Result<Vec<CheckpointedHashes>, StoreError> {
        let failed = |error| self.quarantine.failed(&error);
        let mut found = Vec::new();
        for entry in self.quarantine.entries_of(shard)?.iter().filter(|entry| !entry.is_kept) {
            let dir = entry.replica_dir(shard);
            for number in unless_lost(&dir, checkpoint_file::numbers(&dir)).map_err(failed)? {
                for path in checkpoint_file::paths(&dir, number) {
                    let bytes = unless_lost(&path, path.read()).map_err(failed)?;
                    let checkpoint = checkpoint_file::salvage(&dir, number, &bytes);
                    found.extend(hashes_after(&checkpoint.values, base));
                    if checkpoint.is_complete && checkpoint.gaps == 0 {
                        break;
                    }
                }
            }
        }
        Ok(found)
    }

    /// Gives imported values the hashes that this node has of the records that await their replay.
    /// The next commit makes those from checkpoints durable.
    pub(super) fn add_own_hashes(
        &self,
        shard: ShardId,
        checkpointed: &[CheckpointedHashes],
        values: &mut ShardValues,
    ) -> Result<(), StoreError> {
        values.logged_hashes.extend(self.log.logged_hashes(shard, values.applied)?);
        for old in checkpointed {
            if values.value(&old.key).is_some_and(|value| value.file == old.file) {
                for hash in old.hashes.iter().filter(|hash| values.logged_hashes.insert(**hash)) {
                    self.log.pending_hashes().add(shard, *hash);
                }
            }
        }
        values.keep_hashes_until_replayed();
        Ok(())
    }

    /// Removes the logged hashes of replicas that have diverged. The quarantine has copies.
    pub(super) fn remove_hashes(&self, shards: &[ShardId]) -> Result<(), StoreError> {
        if shards.is_empty() {
            return Ok(());
        }
        self.commit_hashes()?;
        let _writer = self.writer.lock();
        let with_hashes = shards.iter().filter(|shard| self.log.last_hash_entry(**shard) > 0);
        let steps: Vec<_> = with_hashes.map(|shard| LogStep::CleanHashes(*shard)).collect();
        if steps.is_empty() { Ok(()) } else { self.log.commit(&steps) }
    }
}

fn hashes_after(values: &ShardValues, base: u64) -> impl Iterator<Item = CheckpointedHashes> {
    values.keys.iter().filter_map(move |(key, entry)| {
        let value = entry.value.as_ref()?;
        let hashes: Vec<_> = (value.chunks.iter_from(0))
            .filter(|(_, stored)| stored.seq > base && stored.hash != UNKNOWN_HASH)
            .map(|(chunk, stored)| LoggedHash { seq: stored.seq, chunk, hash: stored.hash })
            .collect();
        (!hashes.is_empty()).then(|| CheckpointedHashes {
            key: key.clone(),
            file: value.file,
            hashes,
        })
    })
}

/// Treats a file as empty if a retry would not help, so that it cannot prevent the rebuild.
fn unless_lost<T: Default>(path: &DiskPath, read: io::Result<T>) -> io::Result<T> {
    match read {
        Err(error) if is_not_found(&error) => Ok(T::default()),
        Err(error) if is_medium_error(&error) || error.kind() == ErrorKind::PermissionDenied => {
            tracing::warn!(%path, %error, "failed to read a quarantined checkpoint");
            Ok(T::default())
        }
        read => read,
    }
}
