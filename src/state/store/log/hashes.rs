//! The [`LoggedHash`]es that wait for the next commit, and their encoding. Each shard has a second
//! region in the engine for them, which is never replicated.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use faasm_wire::state::shards::ShardId;
use parking_lot::Mutex;
use raft::eraftpb::Entry;

use crate::values::LoggedHash;

const ENCODED_BYTES: usize = 32;

/// Each hash gets a ticket, which tells whether it is durable yet.
#[derive(Debug, Default)]
pub struct PendingHashes {
    /// The hashes that are not durable, in the order of their tickets.
    queue: Mutex<Vec<(ShardId, LoggedHash)>>,
    /// The last ticket that is durable. It changes only while `queue` is locked.
    durable: AtomicU64,
}

impl PendingHashes {
    /// Queues a hash, and returns its ticket.
    pub fn add(&self, shard: ShardId, hash: LoggedHash) -> u64 {
        let mut queue = self.queue.lock();
        queue.push((shard, hash));
        self.durable() + queue.len() as u64
    }

    pub fn durable(&self) -> u64 {
        self.durable.load(Ordering::Acquire)
    }

    pub fn count(&self) -> usize {
        self.queue.lock().len()
    }

    /// Returns the number of queued hashes, and one entry without an index for each shard. The
    /// entry's term is its last record.
    pub(super) fn to_entries(&self) -> (usize, Vec<(ShardId, Entry)>) {
        let queue = self.queue.lock();
        let mut shards: BTreeMap<ShardId, (u64, Vec<u8>)> = BTreeMap::new();
        for (shard, LoggedHash { seq, chunk, hash }) in queue.iter() {
            let (last, bytes) = shards.entry(*shard).or_default();
            *last = (*last).max(*seq);
            bytes.extend(seq.to_le_bytes());
            bytes.extend(chunk.to_le_bytes());
            bytes.extend(hash.to_le_bytes());
        }
        let entry = |(shard, (term, bytes)): (ShardId, (u64, Vec<u8>))| {
            (shard, Entry { term, data: bytes.into(), ..Entry::default() })
        };
        (queue.len(), shards.into_iter().map(entry).collect())
    }

    /// Records that the first `count` hashes have been committed.
    pub(super) fn mark_durable(&self, count: usize) {
        let mut queue = self.queue.lock();
        queue.drain(..count);
        self.durable.fetch_add(count as u64, Ordering::Release);
    }
}

pub(super) fn decode(entry: &Entry) -> impl Iterator<Item = LoggedHash> {
    entry.data.as_chunks::<ENCODED_BYTES>().0.iter().filter_map(|bytes| {
        let (seq, rest) = bytes.split_first_chunk()?;
        let (chunk, hash) = rest.split_first_chunk()?;
        Some(LoggedHash {
            seq: u64::from_le_bytes(*seq),
            chunk: u64::from_le_bytes(*chunk),
            hash: u128::from_le_bytes(hash.try_into().ok()?),
        })
    })
}
