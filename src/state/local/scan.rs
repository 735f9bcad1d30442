//! Finds locally modified chunks. Each chunk is copied before it is hashed and sent, so that a
//! concurrent writer cannot interfere. Large scans run on blocking threads, off the guest workers.

use std::ops::Range;
use std::sync::Arc;

use faasm_types::errno::Errno;
use faasm_wire::state::{CHUNK, chunk_hash};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use super::cached_value::CachedValue;
use super::chunks::{LocalChunks, chunks};

/// The bytes that are processed at a time, sized to stay in a core's cache.
const BUFFER_BYTES: u64 = 256 << 10;
/// The most bytes that a guest worker hashes itself, which takes about 50 µs.
const MAX_INLINE_BYTES: u64 = 128 << 10;
const MIN_BYTES_PER_THREAD: u64 = 8 << 20;

/// Limits the number of blocking threads that scan and copy values.
pub struct HashPool {
    permits: Arc<Semaphore>,
    threads: usize,
    runtime: Handle,
}

impl HashPool {
    pub fn new(threads: usize, runtime: Handle) -> Self {
        Self { permits: Arc::new(Semaphore::new(threads)), threads, runtime }
    }

    /// Runs work on `bytes` of data: inline if that is small, and otherwise on a blocking thread.
    pub async fn run<T: Send + 'static>(
        &self,
        bytes: u64,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Errno> {
        if bytes <= MAX_INLINE_BYTES {
            return Ok(work());
        }
        self.run_blocking(work).await
    }

    pub async fn run_blocking<T: Send + 'static>(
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
    pub fn partition(&self, ranges: Vec<Range<u64>>) -> Vec<Vec<Range<u64>>> {
        let total = total_len(&ranges);
        let count = (total / MIN_BYTES_PER_THREAD).clamp(1, self.threads as u64);
        let batch_bytes = total.div_ceil(count).next_multiple_of(CHUNK).max(CHUNK);
        let mut batches = vec![Vec::new()];
        let mut remaining = batch_bytes;
        for mut range in ranges {
            while !range.is_empty() {
                if remaining == 0 {
                    batches.push(Vec::new());
                    remaining = batch_bytes;
                }
                let end = range.end.min(range.start + remaining);
                if let Some(batch) = batches.last_mut() {
                    batch.push(range.start..end);
                }
                remaining = remaining.saturating_sub((end - range.start).next_multiple_of(CHUNK));
                range.start = end;
            }
        }
        batches
    }
}

pub fn total_len(ranges: &[Range<u64>]) -> u64 {
    ranges.iter().map(|range| range.end - range.start).sum()
}

/// Calls `visit` with the index, hash and bytes of each chunk that was modified since its last
/// synchronisation. Stops early if it returns `false`.
pub fn for_each_modified(
    cached: &CachedValue,
    ranges: &[Range<u64>],
    mut visit: impl FnMut(u64, u128, &[u8]) -> bool,
) -> Result<(), Errno> {
    let buffer_len = total_len(ranges).min(BUFFER_BYTES);
    let mut buffer = vec![0; buffer_len as usize];
    let mut known = Vec::new();
    for range in ranges {
        let mut at = range.start;
        while at < range.end {
            let end = range.end.min(at + BUFFER_BYTES);
            let part = (end - at) as usize;
            let Some(bytes) = buffer.get_mut(..part) else { return Err(Errno::Io) };
            cached.read(at, bytes)?;
            load_hashes(&cached.chunks(), at..end, &mut known);
            let contents = bytes.chunks(CHUNK as usize).zip(chunks(at..end)).zip(&known);
            for ((content, chunk), known) in contents {
                let hash = chunk_hash(content);
                if hash != *known && !visit(chunk, hash, content) {
                    return Ok(());
                }
            }
            at = end;
        }
    }
    Ok(())
}

fn load_hashes(known: &LocalChunks, range: Range<u64>, into: &mut Vec<u128>) {
    into.clear();
    into.extend(chunks(range).map(|chunk| known.hash(chunk)));
}

/// Returns the byte ranges of the locally modified chunks within these ranges.
pub async fn find_modified(
    pool: &HashPool,
    cached: &Arc<CachedValue>,
    ranges: Vec<Range<u64>>,
) -> Result<Vec<Range<u64>>, Errno> {
    let batches = pool.partition(ranges).into_iter().map(|batch| {
        let cached = cached.clone();
        pool.run(total_len(&batch), move || {
            let mut found: Vec<Range<u64>> = Vec::new();
            let scanned = for_each_modified(&cached, &batch, |chunk, _, bytes| {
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
    for found in futures_util::future::try_join_all(batches).await? {
        all.extend(found?);
    }
    Ok(all)
}
