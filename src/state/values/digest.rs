//! The digest of a replica, which is equal on all replicas that have applied the same records.
//! Chunks match their hashes, so the digest needs only the metadata.

use xxhash_rust::xxh3::Xxh3;

use super::damage::UNKNOWN_HASH;
use super::table::ShardValues;

/// How many digests a replica remembers, for comparisons that overlap.
const KEPT_DIGESTS: usize = 4;

impl ShardValues {
    /// Returns `None` while the hash of a chunk is unknown.
    pub fn digest(&self) -> Option<u128> {
        let mut digest = Xxh3::new();
        for (key, entry) in &self.keys {
            add_bytes(&mut digest, key.user.as_bytes());
            add_bytes(&mut digest, key.key.as_bytes());
            add_numbers(&mut digest, &[entry.token, u64::from(entry.value.is_some())]);
            let Some(value) = &entry.value else { continue };
            add_numbers(&mut digest, &[value.version.generation, value.version.seq, value.len]);
            add_numbers(&mut digest, &[value.elements.count, value.elements.bytes]);
            add_numbers(&mut digest, &[value.chunks.count()]);
            for (index, chunk) in value.chunks.iter_from(0) {
                if chunk.hash == UNKNOWN_HASH {
                    return None;
                }
                add_numbers(&mut digest, &[index, (chunk.hash >> 64) as u64, chunk.hash as u64]);
            }
        }
        for stored in self.rows.iter_after(None) {
            add_bytes(&mut digest, &faasm_wire::encode(&stored.row));
            for fragments in [&stored.spec, &stored.outcome] {
                add_numbers(&mut digest, &[fragments.len() as u64]);
                fragments.iter().for_each(|it| add_numbers(&mut digest, &[it.len, it.hash]));
            }
        }
        Some(digest.digest128())
    }

    /// Applies a record that asks for the digest.
    pub(super) fn record_digest(&mut self, seq: u64) {
        // An imported replica may have values that are newer than a replayed record.
        if let Some(digest) = self.digest().filter(|_| seq > self.replay_through) {
            self.digests.push_front((seq, digest));
            self.digests.truncate(KEPT_DIGESTS);
        }
    }

    /// The digest that record `seq` has asked for, if it is still known.
    pub fn digest_at(&self, seq: u64) -> Option<u128> {
        self.digests.iter().find(|(at, _)| *at == seq).map(|(_, digest)| *digest)
    }
}

fn add_numbers(digest: &mut Xxh3, numbers: &[u64]) {
    numbers.iter().for_each(|number| digest.update(&number.to_le_bytes()));
}

fn add_bytes(digest: &mut Xxh3, bytes: &[u8]) {
    add_numbers(digest, &[bytes.len() as u64]);
    digest.update(bytes);
}
