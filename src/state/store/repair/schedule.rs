//! The file that says when each replica was last verified, so that a node that restarts often still
//! verifies all of them. It is only a hint, and has no checksum.

use std::io;

use faasm_wire::state::shards::{SHARDS, ShardId};

use crate::store::ShardStore;
use crate::store::disk::OpenMode;

const FILE: &str = "scrubbed";

impl ShardStore {
    /// When each shard was last verified, in milliseconds since 1970, or 0 if that is unknown.
    pub fn scrub_times(&self) -> Vec<u64> {
        let mut bytes = self.options.dir.join(FILE).read().unwrap_or_default();
        bytes.resize(8 * usize::from(SHARDS), 0);
        bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
    }

    pub fn record_scrub(&self, shard: ShardId, now_ms: u64) -> io::Result<()> {
        let file = self.options.dir.join(FILE).open(OpenMode::Create)?;
        file.write_all_at(&now_ms.to_le_bytes(), 8 * u64::from(shard.0))
    }
}
