//! A write-back buffer that coalesces small writes to a shard's files. Appends and their bounds are
//! mostly sequential, so many need only one system call. The log keeps buffered data durable until
//! a checkpoint, which flushes the buffer first.

use std::collections::HashMap;

use crate::state::values::{ApplyFault, FileId};
use crate::wire::state::CHUNK;

/// Larger writes bypass the buffer.
const SHORT: usize = CHUNK as usize;
/// A file's buffer is written out when it exceeds this size.
const MAX_BYTES: usize = 8 << 10;
/// The bytes kept after that, because the next append reads the last chunk.
const STAYS: usize = CHUNK as usize;
/// The most files with buffered data.
const MAX_FILES: usize = 32;

/// Writes bytes to a file at an offset.
type FilePut<'a> = &'a dyn Fn(FileId, u64, &[u8]) -> Result<(), ApplyFault>;

/// A contiguous buffered range of one file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct HeldRun {
    off: u64,
    bytes: Vec<u8>,
    /// The number of leading bytes that are already in the file.
    clean: usize,
}

impl HeldRun {
    fn end(&self) -> u64 {
        self.off + self.bytes.len() as u64
    }

    /// Merges a write that starts inside the run or at its end. Returns false for any other.
    fn join(&mut self, off: u64, bytes: &[u8]) -> bool {
        if off < self.off || off > self.end() {
            return false;
        }
        let at = (off - self.off) as usize;
        self.clean = self.clean.min(at);
        let within = bytes.len().min(self.bytes.len() - at);
        let (inside, behind) = bytes.split_at(within);
        self.bytes[at..at + within].copy_from_slice(inside);
        self.bytes.extend_from_slice(behind);
        true
    }

    /// Writes the dirty bytes to the file.
    fn put(&mut self, file: FileId, put: FilePut<'_>) -> Result<(), ApplyFault> {
        let new = &self.bytes[self.clean..];
        if !new.is_empty() {
            put(file, self.off + self.clean as u64, new)?;
        }
        self.clean = self.bytes.len();
        Ok(())
    }

    /// Drops all but the tail of a run that has been written out.
    fn keep_end(&mut self) {
        let gone = self.bytes.len().saturating_sub(STAYS);
        self.bytes.drain(..gone);
        self.off += gone as u64;
        self.clean = self.bytes.len();
    }
}

#[derive(Debug, Default)]
pub struct WriteBackBuffer {
    runs: HashMap<FileId, HeldRun>,
}

impl WriteBackBuffer {
    /// Buffers a small write. Calls `put` for data that must be written now.
    pub fn write(
        &mut self,
        file: FileId,
        (off, bytes): (u64, &[u8]),
        put: FilePut<'_>,
    ) -> Result<(), ApplyFault> {
        let short = bytes.len() <= SHORT;
        if let Some(run) = self.runs.get_mut(&file) {
            if short && run.join(off, bytes) {
                if run.bytes.len() > MAX_BYTES {
                    run.put(file, put)?;
                    run.keep_end();
                }
                return Ok(());
            }
            self.flush(file, put)?;
        }
        if !short {
            return put(file, off, bytes);
        }
        self.begin(file, HeldRun { off, bytes: bytes.to_vec(), clean: 0 }, put)
    }

    /// Caches a chunk that was just read, because it is usually written next.
    pub fn remember(
        &mut self,
        file: FileId,
        (off, bytes): (u64, &[u8]),
        put: FilePut<'_>,
    ) -> Result<(), ApplyFault> {
        if bytes.len() != SHORT || self.runs.contains_key(&file) {
            return Ok(());
        }
        self.begin(file, HeldRun { off, bytes: bytes.to_vec(), clean: bytes.len() }, put)
    }

    fn begin(&mut self, file: FileId, run: HeldRun, put: FilePut<'_>) -> Result<(), ApplyFault> {
        if self.runs.len() >= MAX_FILES
            && let Some(other) = self.runs.keys().next().copied()
        {
            self.flush(other, put)?;
        }
        self.runs.insert(file, run);
        Ok(())
    }

    /// Writes out and drops a file's buffer. On failure, the data stays buffered.
    pub fn flush(&mut self, file: FileId, put: FilePut<'_>) -> Result<(), ApplyFault> {
        let Some(run) = self.runs.get_mut(&file) else { return Ok(()) };
        run.put(file, put)?;
        self.runs.remove(&file);
        Ok(())
    }

    /// Drops a file's buffer without writing it.
    pub fn forget(&mut self, file: FileId) {
        self.runs.remove(&file);
    }

    /// The files that have buffered data.
    pub fn files(&self) -> Vec<FileId> {
        self.runs.keys().copied().collect()
    }

    pub fn clear(&mut self) {
        self.runs.clear();
    }

    /// Whether the whole range is buffered.
    pub fn covers(&self, file: FileId, off: u64, len: usize) -> bool {
        let run = self.runs.get(&file);
        run.is_some_and(|run| run.off <= off && off + len as u64 <= run.end())
    }

    /// Overlays the buffered data on bytes that were read from the file.
    pub fn lay_over(&self, file: FileId, off: u64, into: &mut [u8]) {
        let Some(run) = self.runs.get(&file) else { return };
        let (start, end) = (run.off.max(off), run.end().min(off + into.len() as u64));
        if start >= end {
            return;
        }
        let from = (start - run.off) as usize..(end - run.off) as usize;
        let to = (start - off) as usize..(end - off) as usize;
        into[to].copy_from_slice(&run.bytes[from]);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    const FILE: FileId = FileId::Value(7);

    #[test]
    fn what_is_read_is_what_was_written_in_whatever_order() {
        let disk = RefCell::new(vec![0; 1 << 17]);
        let put = |_, off: u64, bytes: &[u8]| {
            let at = off as usize;
            disk.borrow_mut()[at..at + bytes.len()].copy_from_slice(bytes);
            Ok(())
        };
        let (mut behind, mut model) = (WriteBackBuffer::default(), vec![0; 1 << 17]);
        let mut seed = 7_u64;
        let mut next = |most: u64| {
            seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (seed >> 33) % most
        };
        let mut at = 0;
        for round in 0..20_000_u32 {
            let len = if next(50) == 0 { 5_000 } else { 1 + next(200) };
            let off = if next(10) == 0 { next(100_000) } else { at };
            let bytes = vec![round as u8 | 1; len as usize];
            behind.write(FILE, (off, &bytes), &put).unwrap();
            model[off as usize..(off + len) as usize].copy_from_slice(&bytes);
            at = (off + len) % 100_000;
            let (from, many) = (next(100_000), 1 + next(9_000) as usize);
            let many = if next(3) == 0 { SHORT } else { many };
            let mut read = disk.borrow()[from as usize..from as usize + many].to_vec();
            behind.lay_over(FILE, from, &mut read);
            assert!(read == model[from as usize..from as usize + many], "round {round}");
            behind.remember(FILE, (from, &read), &put).unwrap();
            if next(20) == 0 {
                behind.flush(FILE, &put).unwrap();
            }
        }
    }

    #[test]
    fn who_appends_reads_no_file() {
        let mut behind = WriteBackBuffer::default();
        let put = |_, _, _: &[u8]| Ok(());
        for at in (0..100_000_u64).step_by(100) {
            // Write as `apply` does: chunk by chunk, and the whole chunk if it is new.
            let (end, bound) = (at + 100, (at / CHUNK + 1) * CHUNK);
            if at % CHUNK > 0 {
                assert!(behind.covers(FILE, bound - CHUNK, SHORT), "at {at}");
                let len = (end.min(bound) - at) as usize;
                behind.write(FILE, (at, &vec![1; len]), &put).unwrap();
            }
            if at % CHUNK == 0 || end > bound {
                let chunk = if at % CHUNK == 0 { at } else { bound };
                behind.write(FILE, (chunk, &[1; SHORT]), &put).unwrap();
            }
        }
    }

    #[test]
    fn what_could_not_be_written_is_still_there_and_little_is_held_back() {
        let mut behind = WriteBackBuffer::default();
        let refused = |_, _, _: &[u8]| Err(ApplyFault::Full);
        behind.write(FILE, (0, b"abc"), &refused).unwrap();
        assert_eq!(behind.flush(FILE, &refused), Err(ApplyFault::Full));
        assert_eq!(behind.write(FILE, (100, b"d"), &refused), Err(ApplyFault::Full));
        let mut read = [0; 3];
        behind.lay_over(FILE, 0, &mut read);
        assert_eq!(&read, b"abc");
        for file in 0..100 {
            for at in 0..100 {
                behind
                    .write(FileId::Value(file), (at * 1_000, &[1; 1_000]), &|_, _, _| Ok(()))
                    .unwrap();
            }
        }
        assert!(behind.runs.len() <= MAX_FILES);
        assert!(behind.runs.values().all(|run| run.bytes.len() <= MAX_BYTES));
    }
}
