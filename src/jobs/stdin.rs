//! The stdin that is streamed to a running job. The launcher buffers it until rank 0 has read it.

use bytes::{Buf, Bytes, BytesMut};
use faasm_wire::calls::INLINE_MAX;
use rkyv::{Archive, Deserialize, Serialize};

const MAX_UNREAD_BYTES: usize = 256 << 10;

/// The part of a job's stdin that rank 0 has not read. Offsets count from the first byte after the
/// job's input.
#[derive(Debug)]
pub struct JobStdin {
    unread: BytesMut,
    read: u64,
    is_closed: bool,
}

/// A [`JobStdin`] in a checkpoint.
#[derive(Archive, Serialize, Deserialize)]
pub struct SavedJobStdin {
    unread: Vec<u8>,
    read: u64,
    pub is_closed: bool,
}

impl SavedJobStdin {
    /// The offset for the next write.
    pub fn end(&self) -> u64 {
        self.read + self.unread.len() as u64
    }
}

impl From<SavedJobStdin> for JobStdin {
    fn from(SavedJobStdin { unread, read, is_closed }: SavedJobStdin) -> Self {
        Self { unread: unread.as_slice().into(), read, is_closed }
    }
}

impl JobStdin {
    /// Unless `open`, the stream is at end of file from the start.
    pub fn new(open: bool) -> Self {
        Self { unread: BytesMut::new(), read: 0, is_closed: !open }
    }

    /// Writes bytes at `offset`, as far as they are new and fit in the buffer. Returns the offset
    /// for the next write. Idempotent.
    pub fn write(&mut self, offset: u64, bytes: &[u8], is_last: bool) -> u64 {
        let end = self.read + self.unread.len() as u64;
        let known = end.checked_sub(offset).and_then(|known| usize::try_from(known).ok());
        let new = known.and_then(|known| bytes.get(known..)).filter(|_| !self.is_closed);
        let Some(new) = new else { return end };
        let fits = new.len().min(MAX_UNREAD_BYTES - self.unread.len());
        self.unread.extend_from_slice(&new[..fits]);
        self.is_closed = is_last && fits == new.len();
        end + fits as u64
    }

    /// Reads from `offset` and discards all earlier bytes. Also returns whether this is the end of
    /// the stream.
    pub fn read(&mut self, offset: u64) -> (Bytes, bool) {
        let known = usize::try_from(offset.saturating_sub(self.read)).unwrap_or(usize::MAX);
        let known = known.min(self.unread.len());
        self.unread.advance(known);
        self.read += known as u64;
        let chunk = &self.unread[..self.unread.len().min(INLINE_MAX)];
        (Bytes::copy_from_slice(chunk), self.is_closed && chunk.len() == self.unread.len())
    }

    pub fn save(&self) -> SavedJobStdin {
        let Self { ref unread, read, is_closed } = *self;
        SavedJobStdin { unread: unread.to_vec(), read, is_closed }
    }

    /// Whether a restarted rank 0 could still read the stream from its start.
    pub fn is_replayable(&self) -> bool {
        self.read == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_reads_and_writes_are_idempotent() {
        let mut stdin = JobStdin::new(true);
        assert_eq!(stdin.read(0), (Bytes::new(), false));
        assert_eq!(stdin.write(0, b"one", false), 3);
        assert_eq!(stdin.write(0, b"one two", false), 7);
        assert_eq!(stdin.write(9, b"after a gap", true), 7);
        assert_eq!(stdin.read(0), (Bytes::from_static(b"one two"), false));
        assert!(stdin.is_replayable());
        assert_eq!(stdin.read(4), (Bytes::from_static(b"two"), false));
        assert!(!stdin.is_replayable());
        assert_eq!(stdin.write(7, b"", true), 7);
        assert_eq!(stdin.read(7), (Bytes::new(), true));
        assert_eq!(stdin.write(7, b"late", false), 7);
        assert_eq!(JobStdin::new(false).read(0), (Bytes::new(), true));
    }

    #[test]
    fn what_is_unread_is_bounded_and_the_end_comes_after_it() {
        let mut stdin = JobStdin::new(true);
        let max = MAX_UNREAD_BYTES as u64;
        assert_eq!(stdin.write(0, &vec![7; MAX_UNREAD_BYTES + 1], true), max);
        let (chunk, is_eof) = stdin.read(0);
        assert!(chunk.len() == INLINE_MAX && !is_eof);
        assert_eq!(stdin.read(max), (Bytes::new(), false));
        assert_eq!(stdin.write(max, &[8], true), max + 1);
        assert_eq!(stdin.read(max), (Bytes::from_static(&[8]), true));
    }
}
