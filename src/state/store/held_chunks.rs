//! Chunks that must not reach their files until their logged hashes are durable. This is the
//! write-ahead rule of a buffer pool. The hashes join the next commit of the log, so they normally
//! need no fsync of their own.

use std::collections::BTreeMap;
use std::ops::Range;

use faasm_wire::state::CHUNK;

use crate::values::FileId;

#[derive(Debug)]
struct HeldChunk {
    bytes: Vec<u8>,
    /// The ticket of its latest hash.
    ticket: u64,
}

/// The held chunks of one shard. They are newer than both the files and the write-back buffer.
#[derive(Debug, Default)]
pub struct HeldChunks(BTreeMap<(FileId, u64), HeldChunk>);

impl HeldChunks {
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn hold(&mut self, file: FileId, chunk: u64, bytes: &[u8], ticket: u64) {
        self.0.insert((file, chunk), HeldChunk { bytes: bytes.to_vec(), ticket });
    }

    /// Applies a write to the chunks that are held, and returns the ranges of `bytes` that are not.
    pub fn absorb(&mut self, file: FileId, off: u64, bytes: &[u8]) -> Vec<Range<usize>> {
        let mut others = Vec::new();
        let mut done = 0;
        for ((_, chunk), held) in self.0.range_mut(keys(file, off, bytes.len())) {
            let (in_chunk, in_bytes) = overlap(*chunk, off, bytes.len());
            others.push(done..in_bytes.start);
            done = in_bytes.end;
            held.bytes[in_chunk].copy_from_slice(&bytes[in_bytes]);
        }
        others.push(done..bytes.len());
        others.retain(|range| !range.is_empty());
        others
    }

    /// Overlays the held chunks on bytes that were read from the file.
    pub fn overlay(&self, file: FileId, off: u64, into: &mut [u8]) {
        for ((_, chunk), held) in self.0.range(keys(file, off, into.len())) {
            let (in_chunk, in_bytes) = overlap(*chunk, off, into.len());
            into[in_bytes].copy_from_slice(&held.bytes[in_chunk]);
        }
    }

    /// Whether the range lies within one held chunk.
    pub fn covers(&self, file: FileId, off: u64, len: usize) -> bool {
        off % CHUNK + len as u64 <= CHUNK && self.0.contains_key(&(file, off / CHUNK))
    }

    /// Drops the chunks of a file from the offset `from` on.
    pub fn discard(&mut self, file: FileId, from: u64) {
        self.0.extract_if((file, from.div_ceil(CHUNK))..=(file, u64::MAX), |_, _| true).count();
    }

    /// Passes the chunks with tickets up to `durable` to `write`. One that fails stays held.
    pub fn release<E>(
        &mut self,
        durable: u64,
        mut write: impl FnMut(FileId, u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut result = Ok(());
        self.0.retain(|(file, chunk), held| {
            if held.ticket > durable || result.is_err() {
                return true;
            }
            result = write(*file, chunk * CHUNK, &held.bytes);
            result.is_err()
        });
        result
    }
}

/// The keys of the chunks that a range touches.
fn keys(file: FileId, off: u64, len: usize) -> Range<(FileId, u64)> {
    (file, off / CHUNK)..(file, (off + len as u64).div_ceil(CHUNK))
}

/// The bytes that a chunk and a range have in common, as positions in each.
fn overlap(chunk: u64, off: u64, len: usize) -> (Range<usize>, Range<usize>) {
    let start = off.max(chunk * CHUNK);
    let end = (off + len as u64).min((chunk + 1) * CHUNK);
    let from = |base: u64| (start - base) as usize..(end - base) as usize;
    (from(chunk * CHUNK), from(off))
}
