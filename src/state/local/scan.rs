//! Finds locally modified chunks. Each chunk is copied before it is hashed and sent, so that a
//! concurrent writer cannot interfere. Large scans run on blocking threads, off the guest workers.

use std::ops::Range;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::chunks::{LocalChunks, chunks};
use super::copy::LocalCopy;
use crate::errno::Errno;
use crate::wire::state::{CHUNK, chunk_hash};

/// The bytes that are processed at a time, sized to stay in a core's cache.
const BUFFER: u64 = 256 << 10;
/// The most bytes that a guest worker hashes itself, which takes about 50 µs.
const INLINE: u64 = 128 << 10;
const SHARE: u64 = 8 << 20;

/// Limits the number of blocking threads that scan and copy values.
pub struct HashPool {
    permits: Arc<Semaphore>,
    count: usize,
    runtime: Handle,
}

impl HashPool {
    pub fn new(count: usize, runtime: Handle) -> Self {
        Self { permits: Arc::new(Semaphore::new(count)), count, runtime }
    }

    /// Runs work on `bytes` of data: inline if that is small, and otherwise on a blocking thread.
    pub async fn work<T: Send + 'static>(
        &self,
        bytes: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Errno> {
        if bytes <= INLINE {
            return Ok(work());
        }
        self.apart(work).await
    }

    pub async fn apart<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Errno> {
        let permit = self.permits.clone().acquire_owned().await.map_err(|_| Errno::Unavailable)?;
        let done = self.runtime.spawn_blocking(move || {
            let _permit = permit;
            work()
        });
        done.await.map_err(|_| Errno::Io)
    }

    /// Splits ranges into one batch for each thread that is worth using.
    pub fn shares(&self, places: Vec<Range<u64>>) -> Vec<Vec<Range<u64>>> {
        let total = size(&places);
        let count = (total / SHARE).clamp(1, self.count as u64);
        let most = total.div_ceil(count).next_multiple_of(CHUNK).max(CHUNK);
        let mut shares = vec![Vec::new()];
        let mut room = most;
        for mut place in places {
            while !place.is_empty() {
                if room == 0 {
                    shares.push(Vec::new());
                    room = most;
                }
                let end = place.end.min(place.start + room);
                if let Some(share) = shares.last_mut() {
                    share.push(place.start..end);
                }
                room = room.saturating_sub((end - place.start).next_multiple_of(CHUNK));
                place.start = end;
            }
        }
        shares
    }
}

pub fn size(places: &[Range<u64>]) -> u64 {
    places.iter().map(|place| place.end - place.start).sum()
}

/// Calls `visit` with the index, hash and bytes of each chunk that was modified since its last
/// synchronisation. Stops early if it returns `false`.
pub fn changed(
    copy: &LocalCopy,
    places: &[Range<u64>],
    mut each: impl FnMut(u64, u128, &[u8]) -> bool,
) -> Result<(), Errno> {
    let most = size(places).min(BUFFER);
    let mut buffer = vec![0; most as usize];
    let mut known = Vec::new();
    for place in places {
        let mut at = place.start;
        while at < place.end {
            let end = place.end.min(at + BUFFER);
            let part = (end - at) as usize;
            let Some(bytes) = buffer.get_mut(..part) else { return Err(Errno::Io) };
            copy.read(at, bytes)?;
            hashes(&copy.chunks(), at..end, &mut known);
            let pieces = bytes.chunks(CHUNK as usize).zip(chunks(at..end)).zip(&known);
            for ((piece, chunk), known) in pieces {
                let hash = chunk_hash(piece);
                if hash != *known && !each(chunk, hash, piece) {
                    return Ok(());
                }
            }
            at = end;
        }
    }
    Ok(())
}

fn hashes(known: &LocalChunks, range: Range<u64>, into: &mut Vec<u128>) {
    into.clear();
    into.extend(chunks(range).map(|chunk| known.hash(chunk)));
}

/// Returns the byte ranges of the locally modified chunks within these ranges.
pub async fn dirty(
    crew: &HashPool,
    copy: &Arc<LocalCopy>,
    places: Vec<Range<u64>>,
) -> Result<Vec<Range<u64>>, Errno> {
    let shares = crew.shares(places).into_iter().map(|share| {
        let copy = copy.clone();
        crew.work(size(&share), move || {
            let mut found: Vec<Range<u64>> = Vec::new();
            let scanned = changed(&copy, &share, |chunk, _, bytes| {
                let start = chunk * CHUNK;
                let end = start + bytes.len() as u64;
                match found.last_mut() {
                    Some(last) if last.end == start => last.end = end,
                    _ => found.push(start..end),
                }
                true
            });
            scanned.map(|()| found)
        })
    });
    let mut all = Vec::new();
    for found in futures_util::future::try_join_all(shares).await? {
        all.extend(found?);
    }
    Ok(all)
}
