//! The log of one call: its interleaved stdout and stderr, up to a size limit.

use std::sync::Arc;

use bytes::Bytes;

use super::job::CallControl;

#[derive(Debug)]
pub struct GuestLog {
    /// Holds the bytes, so that they can be read while the call runs.
    control: Arc<CallControl>,
    most: usize,
    room: usize,
}

impl GuestLog {
    /// Creates a log that accepts `limit` bytes but retains only the first `max_retained`. The rest
    /// is only streamed to readers.
    pub fn new(control: Arc<CallControl>, most: u64, limit: u64) -> Self {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        Self { control, most: size(most), room: size(limit) }
    }

    /// The number of bytes that can still be written.
    pub fn room(&self) -> usize {
        self.room
    }

    /// Appends as much of `text` as fits. Returns `false` if it was truncated.
    pub fn append(&mut self, text: &[u8]) -> bool {
        let mut bytes = self.control.printed.lock();
        let fits = text.len().min(self.room);
        let kept = fits.min(self.most - bytes.len());
        bytes.extend_from_slice(&text[..kept]);
        self.room -= fits;
        fits == text.len()
    }

    /// Takes the retained bytes, leaving the log empty.
    pub fn take(&mut self) -> Bytes {
        Bytes::from(std::mem::take(&mut *self.control.printed.lock()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_bytes_are_kept() {
        let mut log = GuestLog::new(CallControl::new(), 5, 5);
        assert!(log.append(b"abc"));
        assert!(!log.append(b"def"));
        assert!(!log.append(b"g"));
        assert_eq!(log.control.printed(1, 3), "bcd");
        assert_eq!(log.take(), "abcde");
        let mut log = GuestLog::new(CallControl::new(), 2, 5);
        assert!(log.append(b"a") && log.append(b"bcd") && !log.append(b"ef"));
        assert_eq!((log.room(), log.take()), (0, Bytes::from("ab")));
    }
}
