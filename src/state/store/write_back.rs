//! A write-back buffer that coalesces small writes to a shard's files. Appends and their bounds are
//! mostly sequential, so many need only one system call. The log keeps buffered data durable until
//! a checkpoint, which flushes the buffer first.

use std::collections::BTreeMap;

use faasm_wire::state::CHUNK;

use crate::values::{ApplyFault, FileId};

/// Larger writes bypass the buffer.
const MAX_BUFFERED_WRITE: usize = CHUNK as usize;
/// A file's buffer is written out when it exceeds this size.
const MAX_RUN_BYTES: usize = 8 << 10;
/// The bytes kept after that, because the next append reads the last chunk.
const RETAINED_TAIL_BYTES: usize = CHUNK as usize;
/// The most files with buffered data.
const MAX_FILES: usize = 32;

/// Writes bytes to a file at an offset.
type WriteThrough<'a> = &'a dyn Fn(FileId, u64, &[u8]) -> Result<(), ApplyFault>;

/// A contiguous buffered range of one file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct BufferedRun {
    off: u64,
    bytes: Vec<u8>,
    /// The number of leading bytes that are already in the file.
    clean: usize,
}

impl BufferedRun {
    fn end(&self) -> u64 {
        self.off + self.bytes.len() as u64
    }

    /// Merges a write that starts inside the run or at its end. Returns false for any other.
    fn try_merge(&mut self, off: u64, bytes: &[u8]) -> bool {
        if off < self.off || off > self.end() {
            return false;
        }
        let at = (off - self.off) as usize;
        self.clean = self.clean.min(at);
        let within = bytes.len().min(self.bytes.len() - at);
        let (inside, appended) = bytes.split_at(within);
        self.bytes[at..at + within].copy_from_slice(inside);
        self.bytes.extend_from_slice(appended);
        true
    }

    /// Writes the dirty bytes to the file.
    fn write_dirty(&mut self, file: FileId, put: WriteThrough<'_>) -> Result<(), ApplyFault> {
        let dirty = &self.bytes[self.clean..];
        if !dirty.is_empty() {
            put(file, self.off + self.clean as u64, dirty)?;
        }
        self.clean = self.bytes.len();
        Ok(())
    }

    /// Drops all but the tail of a run that has been written out.
    fn keep_tail(&mut self) {
        let dropped = self.bytes.len().saturating_sub(RETAINED_TAIL_BYTES);
        self.bytes.drain(..dropped);
        self.off += dropped as u64;
        self.clean = self.bytes.len();
    }
}

#[derive(Debug, Default)]
pub struct WriteBackBuffer {
    runs: BTreeMap<FileId, BufferedRun>,
}

impl WriteBackBuffer {
    /// Buffers a small write. Calls `put` for data that must be written now.
    pub fn write(
        &mut self,
        file: FileId,
        (off, bytes): (u64, &[u8]),
        put: WriteThrough<'_>,
    ) -> Result<(), ApplyFault> {
        let is_small = bytes.len() <= MAX_BUFFERED_WRITE;
        if let Some(run) = self.runs.get_mut(&file) {
            if is_small && run.try_merge(off, bytes) {
                if run.bytes.len() > MAX_RUN_BYTES {
                    run.write_dirty(file, put)?;
                    run.keep_tail();
                }
                return Ok(());
            }
            self.flush(file, put)?;
        }
        if !is_small {
            return put(file, off, bytes);
        }
        self.insert_run(file, BufferedRun { off, bytes: bytes.to_vec(), clean: 0 }, put)
    }

    /// Caches a chunk that was just read, because it is usually written next.
    pub fn cache_read(
        &mut self,
        file: FileId,
        (off, bytes): (u64, &[u8]),
        put: WriteThrough<'_>,
    ) -> Result<(), ApplyFault> {
        if bytes.len() != MAX_BUFFERED_WRITE || self.runs.contains_key(&file) {
            return Ok(());
        }
        self.insert_run(file, BufferedRun { off, bytes: bytes.to_vec(), clean: bytes.len() }, put)
    }

    fn insert_run(
        &mut self,
        file: FileId,
        run: BufferedRun,
        put: WriteThrough<'_>,
    ) -> Result<(), ApplyFault> {
        if self.runs.len() >= MAX_FILES
            && let Some(other) = self.runs.keys().next().copied()
        {
            self.flush(other, put)?;
        }
        self.runs.insert(file, run);
        Ok(())
    }

    /// Writes out and drops a file's buffer. On failure, the data stays buffered.
    pub fn flush(&mut self, file: FileId, put: WriteThrough<'_>) -> Result<(), ApplyFault> {
        let Some(run) = self.runs.get_mut(&file) else { return Ok(()) };
        run.write_dirty(file, put)?;
        self.runs.remove(&file);
        Ok(())
    }

    /// Drops a file's buffer without writing it.
    pub fn discard(&mut self, file: FileId) {
        self.runs.remove(&file);
    }

    pub fn contains(&self, file: FileId) -> bool {
        self.runs.contains_key(&file)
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
    pub fn overlay(&self, file: FileId, off: u64, into: &mut [u8]) {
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
    fn reads_reflect_writes_in_any_order() {
        let disk = RefCell::new(vec![0; 1 << 17]);
        let put = |_, off: u64, bytes: &[u8]| {
            let at = off as usize;
            disk.borrow_mut()[at..at + bytes.len()].copy_from_slice(bytes);
            Ok(())
        };
        let (mut buffer, mut model) = (WriteBackBuffer::default(), vec![0; 1 << 17]);
        let mut seed = 7_u64;
        let mut next = |max: u64| {
            seed = seed.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (seed >> 33) % max
        };
        let mut at = 0;
        for round in 0..20_000_u32 {
            let len = if next(50) == 0 { 5_000 } else { 1 + next(200) };
            let off = if next(10) == 0 { next(100_000) } else { at };
            let bytes = vec![round as u8 | 1; len as usize];
            buffer.write(FILE, (off, &bytes), &put).unwrap();
            model[off as usize..(off + len) as usize].copy_from_slice(&bytes);
            at = (off + len) % 100_000;
            let (from, many) = (next(100_000), 1 + next(9_000) as usize);
            let many = if next(3) == 0 { MAX_BUFFERED_WRITE } else { many };
            let mut read = disk.borrow()[from as usize..from as usize + many].to_vec();
            buffer.overlay(FILE, from, &mut read);
            assert!(read == model[from as usize..from as usize + many], "round {round}");
            buffer.cache_read(FILE, (from, &read), &put).unwrap();
            if next(20) == 0 {
                buffer.flush(FILE, &put).unwrap();
            }
        }
    }

    #[test]
    fn appends_never_read_the_file() {
        let mut buffer = WriteBackBuffer::default();
        let put = |_, _, _: &[u8]| Ok(());
        for at in (0..100_000_u64).step_by(100) {
            // Write as `apply` does: chunk by chunk, and the whole chunk if it is new.
            let (end, bound) = (at + 100, (at / CHUNK + 1) * CHUNK);
            if at % CHUNK > 0 {
                assert!(buffer.covers(FILE, bound - CHUNK, MAX_BUFFERED_WRITE), "at {at}");
                let len = (end.min(bound) - at) as usize;
                buffer.write(FILE, (at, &vec![1; len]), &put).unwrap();
            }
            if at % CHUNK == 0 || end > bound {
                let chunk = if at % CHUNK == 0 { at } else { bound };
                buffer.write(FILE, (chunk, &[1; MAX_BUFFERED_WRITE]), &put).unwrap();
            }
        }
    }

    #[test]
    fn failed_writes_stay_buffered_and_the_buffer_is_bounded() {
        let mut buffer = WriteBackBuffer::default();
        let disk_full = |_, _, _: &[u8]| Err(ApplyFault::Full);
        buffer.write(FILE, (0, b"abc"), &disk_full).unwrap();
        assert_eq!(buffer.flush(FILE, &disk_full), Err(ApplyFault::Full));
        assert_eq!(buffer.write(FILE, (100, b"d"), &disk_full), Err(ApplyFault::Full));
        let mut read = [0; 3];
        buffer.overlay(FILE, 0, &mut read);
        assert_eq!(&read, b"abc");
        for file in 0..100 {
            for at in 0..100 {
                buffer
                    .write(FileId::Value(file), (at * 1_000, &[1; 1_000]), &|_, _, _| Ok(()))
                    .unwrap();
            }
        }
        assert!(buffer.runs.len() <= MAX_FILES);
        assert!(buffer.runs.values().all(|run| run.bytes.len() <= MAX_RUN_BYTES));
    }
}
