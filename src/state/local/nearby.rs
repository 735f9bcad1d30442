//! The fast path for a first pull on a node that has a replica of the value's shard. The bytes are
//! read from the local disk, while the primary is asked in parallel whether they are current.

use std::ops::Range;
use std::sync::Arc;

use futures_util::StreamExt;

use super::LocalTierShared;
use super::chunks::chunks;
use super::copy::LocalCopy;
use super::pull::{self, PullRequest};
use crate::errno::Errno;
use crate::state::global::{Destination, GlobalTier};
use crate::wire::state::{CHUNK, ValueVersion};

/// Fewer bytes arrive just as quickly with the primary's reply.
pub const WORTH_READING: u64 = 64 << 10;
/// The bytes that are read, verified and written at a time, sized to stay in a core's cache.
const BUFFER: u64 = 128 << 10;
/// The bytes that each parallel task reads.
const SHARE: u64 = 4 << 20;
const AT_ONCE: usize = 4;

/// Fills a range of a newly cached value from version `stored` on the local disk, and pulls any
/// later changes. Returns `false` if the primary's version does not descend from `stored`, in which
/// case the cached value must be dropped.
pub async fn fill(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: &Destination,
    (range, stored): (Range<u64>, ValueVersion),
) -> Result<bool, Errno> {
    let here = range.start / CHUNK * CHUNK..range.end.min(copy.len());
    let (stat, has_all) = tokio::join!(pull::stat(shared, to), read(shared, copy, here, stored));
    let caught_up = match stat.map(|stat| stat.version) {
        // The local replica can be ahead while the primary is still applying a large push, which
        // must not become visible early.
        Ok(owners) if owners.generation != stored.generation || owners.seq < stored.seq => {
            return Ok(false);
        }
        Ok(owners) if owners == stored && has_all => Ok(()),
        Ok(_) => {
            let wish = PullRequest { range, absent: true, changed: true, keep: false };
            pull::pull(shared, copy, to.clone(), wish).await
        }
        Err(error) => Err(error),
    };
    match caught_up {
        Err(Errno::Stale | Errno::NoEnt) => Ok(false),
        caught_up => caught_up.map(|()| true),
    }
}

/// Returns whether the whole range was read. Always uses blocking threads, since the disk may be
/// slow.
async fn read(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    range: Range<u64>,
    version: ValueVersion,
) -> bool {
    let shares = range.clone().step_by(SHARE as usize).map(|start| {
        let (tier, copy, share) =
            (shared.clone(), copy.clone(), start..range.end.min(start + SHARE));
        shared.crew.apart(move || {
            let bytes = read_share(&*tier.global, &copy, share, version);
            bytes.map(|bytes| tier.meters.pulled(bytes)).is_some()
        })
    });
    // Wait for every task: an abandoned one would write to the cached value later.
    let shares = futures_util::stream::iter(shares).buffer_unordered(AT_ONCE);
    shares.fold(true, async |all, read| all && read == Ok(true)).await
}

/// Returns the number of bytes read.
fn read_share(
    global: &dyn GlobalTier,
    copy: &LocalCopy,
    share: Range<u64>,
    version: ValueVersion,
) -> Option<usize> {
    let (mut buffer, mut read) = (vec![0; BUFFER as usize], 0);
    for start in share.clone().step_by(BUFFER as usize) {
        let end = share.end.min(start + BUFFER).next_multiple_of(CHUNK);
        let pages = buffer.get_mut(..(end - start) as usize)?;
        let hashes = global.read_stored((&copy.key, version), chunks(start..end), pages)?;
        let bytes = pages.get(..(end.min(copy.len()) - start) as usize)?;
        copy.write(start, bytes).ok()?;
        let mut known = copy.chunks();
        chunks(start..end)
            .zip(hashes)
            .for_each(|(chunk, hash)| known.synced(chunk, hash, version.seq));
        read += bytes.len();
    }
    Some(read)
}
