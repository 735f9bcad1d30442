//! The log of one call: its stdout and stderr, in order, bounded.

use std::sync::Arc;

use bytes::Bytes;

use super::job::CallControl;

/// Bytes written so far, never more than the limit.
#[derive(Debug)]
pub struct GuestLog {
    /// Has the bytes, so that they can be read while the call runs.
    control: Arc<CallControl>,
    /// So many of them are kept.
    most: usize,
    room: usize,
}

impl GuestLog {
    /// One that takes `limit` bytes and keeps the first `most` of them: others have the rest.
    pub fn new(control: Arc<CallControl>, most: u64, limit: u64) -> Self {
        let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
        Self { control, most: size(most), room: size(limit) }
    }

    /// Bytes that still fit.
    pub fn room(&self) -> usize {
        self.room
    }

    /// Takes what fits of `text`; `false` when it did not all fit.
    pub fn append(&mut self, text: &[u8]) -> bool {
        let mut bytes = self.control.printed.lock();
        let fits = text.len().min(self.room);
        let kept = fits.min(self.most - bytes.len());
        bytes.extend_from_slice(&text[..kept]);
        self.room -= fits;
        fits == text.len()
    }

    /// All of it; the log is empty after.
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
