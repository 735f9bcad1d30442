//! The fast path for a first pull on a node that has a replica of the value's shard. The bytes are
//! read from the local disk, while the primary is asked in parallel whether they are current.

use std::ops::Range;
use std::sync::Arc;

use faasm_types::errno::Errno;
use faasm_wire::state::{CHUNK, ValueVersion};
use futures_util::StreamExt;

use super::LocalTierShared;
use super::cached_value::CachedValue;
use super::chunks::chunks;
use super::pull::{self, PullRequest};
use crate::global::{Destination, GlobalTier};

/// Fewer bytes arrive just as quickly with the primary's reply.
pub const MIN_BYTES: u64 = 64 << 10;
/// The bytes that are read, verified and written at a time, sized to stay in a core's cache.
const BUFFER_BYTES: u64 = 128 << 10;
/// The bytes that each parallel task reads.
const TASK_BYTES: u64 = 4 << 20;
const MAX_TASKS: usize = 4;

/// Fills a range of a newly cached value from version `stored` on the local disk, and pulls any
/// later changes. Returns `false` if the primary's version does not descend from `stored`, in which
/// case the cached value must be dropped.
pub async fn fill(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    to: &Destination,
    (range, stored): (Range<u64>, ValueVersion),
) -> Result<bool, Errno> {
    let stored_range = range.start / CHUNK * CHUNK..range.end.min(cached.len());
    let (stat, has_all) =
        tokio::join!(pull::stat(shared, to), read_parallel(shared, cached, stored_range, stored));
    let caught_up = match stat.map(|stat| stat.version) {
        // The local replica can be ahead while the primary is still applying a large push, which
        // must not become visible early.
        Ok(latest) if latest.generation != stored.generation || latest.seq < stored.seq => {
            return Ok(false);
        }
        Ok(latest) if latest == stored && has_all => Ok(()),
        Ok(_) => pull::pull(shared, cached, to.clone(), PullRequest::refresh(range)).await,
        Err(error) => Err(error),
    };
    match caught_up {
        Err(Errno::Stale | Errno::NoEnt) => Ok(false),
        caught_up => caught_up.map(|()| true),
    }
}

/// Returns whether the whole range was read. Always uses blocking threads, since the disk may be
/// slow.
async fn read_parallel(
    shared: &Arc<LocalTierShared>,
    cached: &Arc<CachedValue>,
    range: Range<u64>,
    version: ValueVersion,
) -> bool {
    let tasks = range.clone().step_by(TASK_BYTES as usize).map(|start| {
        let (tier, cached, task_range) =
            (shared.clone(), cached.clone(), start..range.end.min(start + TASK_BYTES));
        shared.hash_pool.run_blocking(move || {
            let bytes = read_range(&*tier.global, &cached, task_range, version);
            bytes.map(|bytes| tier.metrics.add_pulled(bytes)).is_some()
        })
    });
    // Wait for every task: an abandoned one would write to the cached value later.
    let tasks = futures_util::stream::iter(tasks).buffer_unordered(MAX_TASKS);
    tasks.fold(true, async |all, read| all && read == Ok(true)).await
}

/// Returns the number of bytes read.
fn read_range(
    global: &dyn GlobalTier,
    cached: &CachedValue,
    task_range: Range<u64>,
    version: ValueVersion,
) -> Option<usize> {
    let (mut buffer, mut read) = (vec![0; BUFFER_BYTES as usize], 0);
    for start in task_range.clone().step_by(BUFFER_BYTES as usize) {
        let end = task_range.end.min(start + BUFFER_BYTES).next_multiple_of(CHUNK);
        let pages = buffer.get_mut(..(end - start) as usize)?;
        let hashes = global.read_stored((&cached.key, version), chunks(start..end), pages)?;
        let bytes = pages.get(..(end.min(cached.len()) - start) as usize)?;
        cached.write(start, bytes).ok()?;
        let mut metadata = cached.chunks();
        chunks(start..end)
            .zip(hashes)
            .for_each(|(chunk, hash)| metadata.mark_synced(chunk, hash, version.seq));
        read += bytes.len();
    }
    Some(read)
}
