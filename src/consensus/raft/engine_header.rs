//! Keeps raft-engine from trusting the alignment in the header of a log file.
//!
//! That field has no checksum. After the last batch of a file, the engine allocates a buffer that
//! extends to the next aligned offset, so one flipped bit can abort the process at every start. The
//! engine writes no aligned files, and any value other than zero is therefore damage.

use std::io::{self, Read, Seek, SeekFrom};

/// The magic text and format version 2. Version 1 has no alignment.
const BEFORE_ALIGNMENT: &[u8] =
    b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5\0\0\0\0\0\0\0\x02";
const ALIGNMENT_BYTES: usize = 8;

/// Reads a log file, with zeros in place of its alignment.
pub struct UnalignedLogReader<R> {
    /// It must fill each buffer unless the file ends first.
    inner: R,
    position: u64,
}

impl<R> UnalignedLogReader<R> {
    /// `inner` must be at the start of the file.
    pub fn new(inner: R) -> Self {
        Self { inner, position: 0 }
    }
}

impl<R: Read> Read for UnalignedLogReader<R> {
    /// The engine asks for the whole header at once.
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(into)?;
        if self.position == 0 && into[..read].starts_with(BEFORE_ALIGNMENT) {
            let end = read.min(BEFORE_ALIGNMENT.len() + ALIGNMENT_BYTES);
            into[BEFORE_ALIGNMENT.len()..end].fill(0);
        }
        self.position += read as u64;
        Ok(read)
    }
}

impl<R: Seek> Seek for UnalignedLogReader<R> {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.position = self.inner.seek(to)?;
        Ok(self.position)
    }
}
