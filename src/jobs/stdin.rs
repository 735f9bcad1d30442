//! The stdin that is streamed to a running job. The launcher buffers it until rank 0 has read it.

use bytes::{Buf, Bytes, BytesMut};

use crate::wire::calls::INLINE_MAX;

const MOST: usize = 256 << 10;

/// The part of a job's stdin that rank 0 has not read. Offsets count from the first byte after the
/// job's input.
#[derive(Debug)]
pub struct JobStdin {
    unread: BytesMut,
    read: u64,
    over: bool,
}

impl JobStdin {
    /// Unless `open`, the stream is at end of file from the start.
    pub fn new(open: bool) -> Self {
        Self { unread: BytesMut::new(), read: 0, over: !open }
    }

    /// Writes bytes at `offset`, as far as they are new and fit in the buffer. Returns the offset
    /// for the next write. Idempotent.
    pub fn wrote(&mut self, at: u64, bytes: &[u8], last: bool) -> u64 {
        let end = self.read + self.unread.len() as u64;
        let known = end.checked_sub(at).and_then(|known| usize::try_from(known).ok());
        let Some(new) = known.and_then(|known| bytes.get(known..)).filter(|_| !self.over) else {
            return end;
        };
        let fits = new.len().min(MOST - self.unread.len());
        self.unread.extend_from_slice(&new[..fits]);
        self.over = last && fits == new.len();
        end + fits as u64
    }

    /// Reads from `offset` and discards all earlier bytes. Also returns whether this is the end of
    /// the stream.
    pub fn read(&mut self, at: u64) -> (Bytes, bool) {
        let known = usize::try_from(at.saturating_sub(self.read)).unwrap_or(usize::MAX);
        let known = known.min(self.unread.len());
        self.unread.advance(known);
        self.read += known as u64;
        let part = &self.unread[..self.unread.len().min(INLINE_MAX)];
        (Bytes::copy_from_slice(part), self.over && part.len() == self.unread.len())
    }

    /// Whether a restarted rank 0 could still read the stream from its start.
    pub fn is_whole(&self) -> bool {
        self.read == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_read_once_and_in_order_whatever_is_asked_twice() {
        let mut typed = JobStdin::new(true);
        assert_eq!(typed.read(0), (Bytes::new(), false));
        assert_eq!(typed.wrote(0, b"one", false), 3);
        assert_eq!(typed.wrote(0, b"one two", false), 7);
        assert_eq!(typed.wrote(9, b"after a gap", true), 7);
        assert_eq!(typed.read(0), (Bytes::from_static(b"one two"), false));
        assert!(typed.is_whole());
        assert_eq!(typed.read(4), (Bytes::from_static(b"two"), false));
        assert!(!typed.is_whole());
        assert_eq!(typed.wrote(7, b"", true), 7);
        assert_eq!(typed.read(7), (Bytes::new(), true));
        assert_eq!(typed.wrote(7, b"late", false), 7);
        assert_eq!(JobStdin::new(false).read(0), (Bytes::new(), true));
    }

    #[test]
    fn what_is_unread_is_bounded_and_the_end_comes_after_it() {
        let mut typed = JobStdin::new(true);
        let most = MOST as u64;
        assert_eq!(typed.wrote(0, &vec![7; MOST + 1], true), most);
        let (part, over) = typed.read(0);
        assert!(part.len() == INLINE_MAX && !over);
        assert_eq!(typed.read(most), (Bytes::new(), false));
        assert_eq!(typed.wrote(most, &[8], true), most + 1);
        assert_eq!(typed.read(most), (Bytes::from_static(&[8]), true));
    }
}
