//! The body of a reply. A large body is streamed as its packets arrive, so that the requester can
//! copy it to its destination while the rest is still in flight.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

/// Smaller chunks are copied, because each would keep its whole packet buffer allocated.
const MIN_SHARED_CHUNK_BYTES: usize = 512;

/// The unread part of a reply's body.
#[derive(Debug)]
pub struct ReplyBody {
    len: usize,
    source: BodySource,
}

#[derive(Debug)]
enum BodySource {
    Complete(Bytes),
    Streaming(Arc<Mutex<ReceivedChunks>>),
}

#[derive(Debug, Default)]
struct ReceivedChunks {
    chunks: VecDeque<Bytes>,
    bytes: usize,
    /// Whether the feed was dropped, so that no more chunks will arrive.
    closed: bool,
    /// The waiting reader, and the number of bytes that it needs.
    reader: Option<(Waker, usize)>,
}

/// The producer side of a streamed [`ReplyBody`]. Dropping it early truncates the body.
pub(crate) struct BodyFeed(Arc<Mutex<ReceivedChunks>>);

impl From<Bytes> for ReplyBody {
    fn from(bytes: Bytes) -> Self {
        Self { len: bytes.len(), source: BodySource::Complete(bytes) }
    }
}

impl ReplyBody {
    /// Creates a body of `len` bytes that will arrive through the feed.
    pub(crate) fn streaming(len: usize) -> (Self, BodyFeed) {
        let arrived = Arc::<Mutex<ReceivedChunks>>::default();
        (Self { len, source: BodySource::Streaming(arrived.clone()) }, BodyFeed(arrived))
    }

    /// Creates a body of `len` bytes that was truncated after `received`.
    pub fn truncated(received: Bytes, len: usize) -> Self {
        let (body, feed) = Self::streaming(len);
        feed.push(received);
        body
    }

    /// The bytes of a body that is not streamed.
    pub(crate) fn into_complete(self) -> Bytes {
        match self.source {
            BodySource::Complete(bytes) => bytes,
            BodySource::Streaming(_) => unreachable!("only replies are streamed"),
        }
    }

    /// The number of unread bytes, including those that have not arrived.
    pub fn remaining(&self) -> usize {
        self.len
    }

    /// Waits for the next `len` bytes, without a timeout while the connection is open. Returns
    /// `None` if the body is shorter or was truncated.
    pub async fn take(&mut self, len: usize) -> Option<Bytes> {
        let remaining = self.len.checked_sub(len)?;
        let taken = match &mut self.source {
            BodySource::Complete(bytes) => bytes.split_to(len),
            BodySource::Streaming(arrived) => {
                let chunks = poll_fn(|cx| arrived.lock().poll_take(len, cx.waker())).await?;
                let mut taken = BytesMut::with_capacity(len);
                chunks.into_iter().for_each(|chunk| taken.extend_from_slice(&chunk));
                taken.freeze()
            }
        };
        self.len = remaining;
        Some(taken)
    }

    /// Reads the rest of the body.
    pub async fn read_to_end(mut self) -> Option<Bytes> {
        self.take(self.len).await
    }
}

impl ReceivedChunks {
    fn poll_take(&mut self, len: usize, waker: &Waker) -> Poll<Option<Vec<Bytes>>> {
        if self.bytes < len {
            self.reader = Some((waker.clone(), len));
            return if self.closed { Poll::Ready(None) } else { Poll::Pending };
        }
        self.bytes -= len;
        let (mut taken, mut missing) = (Vec::new(), len);
        while let Some(first) = self.chunks.front_mut().filter(|_| missing > 0) {
            let chunk = first.split_to(missing.min(first.len()));
            missing -= chunk.len();
            taken.push(chunk);
            self.chunks.pop_front_if(|first| first.is_empty());
        }
        debug_assert_eq!(missing, 0, "the buffered chunks hold fewer bytes than were counted");
        Poll::Ready(Some(taken))
    }
}

impl BodyFeed {
    pub fn push(&self, chunk: Bytes) {
        let is_small = chunk.len() < MIN_SHARED_CHUNK_BYTES;
        let chunk = if is_small { Bytes::copy_from_slice(&chunk) } else { chunk };
        self.update(|arrived| {
            arrived.bytes += chunk.len();
            arrived.chunks.push_back(chunk);
        });
    }

    fn update(&self, change: impl FnOnce(&mut ReceivedChunks)) {
        let mut arrived = self.0.lock();
        change(&mut arrived);
        let (bytes, closed) = (arrived.bytes, arrived.closed);
        let ready = arrived.reader.take_if(|(_, needed)| closed || *needed <= bytes);
        drop(arrived);
        ready.into_iter().for_each(|(reader, _)| reader.wake());
    }
}

impl Drop for BodyFeed {
    fn drop(&mut self) {
        self.update(|arrived| arrived.closed = true);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_body_can_be_read_in_any_chunks_before_it_is_complete() {
        let (mut body, feed) = ReplyBody::streaming(8);
        feed.push(Bytes::from_static(b"ab"));
        assert_eq!(body.take(3).now_or_never(), None);
        feed.push(Bytes::from_static(b"cde"));
        assert_eq!(body.take(3).now_or_never().unwrap().unwrap(), "abc");
        feed.push(Bytes::from_static(b"fgh"));
        drop(feed);
        assert_eq!(body.read_to_end().now_or_never().unwrap().unwrap(), "defgh");
    }

    #[tokio::test]
    async fn a_waiting_reader_learns_of_truncation() {
        let (body, feed) = ReplyBody::streaming(8);
        let waits = tokio::spawn(body.read_to_end());
        tokio::task::yield_now().await;
        feed.push(Bytes::from_static(b"half"));
        drop(feed);
        assert_eq!(waits.await.unwrap(), None);
    }
}
