//! A first pull on a node that keeps a copy of the value's shard: the bytes come from its own disk, and the owner
//! says meanwhile whether they are the newest.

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

/// Fewer bytes come with the owner's answer as quickly.
pub const WORTH_READING: u64 = 64 << 10;
/// Bytes that are read, checked and written at once: they stay in a core's cache.
const BUFFER: u64 = 128 << 10;
/// Bytes that one thread takes at a time, and how many do so.
const SHARE: u64 = 4 << 20;
const AT_ONCE: usize = 4;

/// Fills a range of a new copy, whose version is the one on this node's disk. `false` if the owner's value does not
/// follow from that one: then the copy is of no use.
pub async fn fill(
    shared: &Arc<LocalTierShared>,
    copy: &Arc<LocalCopy>,
    to: &Destination,
    (range, stored): (Range<u64>, ValueVersion),
) -> Result<bool, Errno> {
    let here = range.start / CHUNK * CHUNK..range.end.min(copy.len());
    let (stat, has_all) = tokio::join!(pull::stat(shared, to), read(shared, copy, here, stored));
    let caught_up = match stat.map(|stat| stat.version) {
        // It may be ahead, too: an owner applies a long push for a while, and nobody may see that sooner.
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

/// Returns whether all of it could be read. Always on other threads: the disk may be slow.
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
    // None is given up half-way: it would write into the copy later.
    let shares = futures_util::stream::iter(shares).buffer_unordered(AT_ONCE);
    shares.fold(true, async |all, read| all && read == Ok(true)).await
}

/// Returns how many bytes it has read.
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
