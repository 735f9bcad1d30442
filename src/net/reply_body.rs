//! The body of a reply. A large body is streamed as its packets arrive, so that the requester can
//! copy it to its destination while the rest is still in flight.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

/// Smaller chunks are copied, because each would keep its whole packet buffer allocated.
const SHORT_PIECE: usize = 512;

/// The unread part of a reply's body.
#[derive(Debug)]
pub struct ReplyBody {
    len: usize,
    source: BodySource,
}

#[derive(Debug)]
enum BodySource {
    Whole(Bytes),
    Arriving(Arc<Mutex<ArrivedPieces>>),
}

#[derive(Debug, Default)]
struct ArrivedPieces {
    pieces: VecDeque<Bytes>,
    bytes: usize,
    /// Whether the feed was dropped, so that no more chunks will arrive.
    ended: bool,
    /// The waiting reader, and the number of bytes that it needs.
    reader: Option<(Waker, usize)>,
}

/// The producer side of a streamed [`ReplyBody`]. Dropping it early truncates the body.
pub(super) struct BodyFeed(Arc<Mutex<ArrivedPieces>>);

impl From<Bytes> for ReplyBody {
    fn from(bytes: Bytes) -> Self {
        Self { len: bytes.len(), source: BodySource::Whole(bytes) }
    }
}

impl ReplyBody {
    /// Creates a body of `len` bytes that will arrive through the feed.
    pub(super) fn arriving(len: usize) -> (Self, BodyFeed) {
        let arrived = Arc::<Mutex<ArrivedPieces>>::default();
        (Self { len, source: BodySource::Arriving(arrived.clone()) }, BodyFeed(arrived))
    }

    /// Creates a body of `len` bytes that was truncated after `received`.
    #[cfg(test)]
    pub fn broken_off(came: Bytes, len: usize) -> Self {
        let (body, feed) = Self::arriving(len);
        feed.add(came);
        body
    }

    /// The number of unread bytes, including those that have not arrived.
    pub fn left(&self) -> usize {
        self.len
    }

    /// Waits for the next `len` bytes, without a timeout while the connection is open. Returns
    /// `None` if the body is shorter or was truncated.
    pub async fn take(&mut self, len: usize) -> Option<Bytes> {
        let left = self.len.checked_sub(len)?;
        let taken = match &mut self.source {
            BodySource::Whole(bytes) => bytes.split_to(len),
            BodySource::Arriving(arrived) => {
                let pieces = poll_fn(|cx| arrived.lock().poll_take(len, cx.waker())).await?;
                let mut taken = BytesMut::with_capacity(len);
                pieces.into_iter().for_each(|piece| taken.extend_from_slice(&piece));
                taken.freeze()
            }
        };
        self.len = left;
        Some(taken)
    }

    /// Reads the rest of the body.
    pub async fn whole(mut self) -> Option<Bytes> {
        self.take(self.len).await
    }
}

impl ArrivedPieces {
    fn poll_take(&mut self, len: usize, waker: &Waker) -> Poll<Option<Vec<Bytes>>> {
        if self.bytes < len {
            self.reader = Some((waker.clone(), len));
            return if self.ended { Poll::Ready(None) } else { Poll::Pending };
        }
        self.bytes -= len;
        let (mut taken, mut missing) = (Vec::new(), len);
        while let Some(first) = self.pieces.front_mut().filter(|_| missing > 0) {
            let piece = first.split_to(missing.min(first.len()));
            missing -= piece.len();
            taken.push(piece);
            self.pieces.pop_front_if(|first| first.is_empty());
        }
        debug_assert_eq!(missing, 0, "the buffered chunks hold fewer bytes than were counted");
        Poll::Ready(Some(taken))
    }
}

impl BodyFeed {
    pub fn add(&self, piece: Bytes) {
        let piece = if piece.len() < SHORT_PIECE { Bytes::copy_from_slice(&piece) } else { piece };
        self.change(|arrived| {
            arrived.bytes += piece.len();
            arrived.pieces.push_back(piece);
        });
    }

    fn change(&self, change: impl FnOnce(&mut ArrivedPieces)) {
        let mut arrived = self.0.lock();
        change(&mut arrived);
        let (bytes, ended) = (arrived.bytes, arrived.ended);
        let served = arrived.reader.take_if(|(_, wanted)| ended || *wanted <= bytes);
        drop(arrived);
        served.into_iter().for_each(|(reader, _)| reader.wake());
    }
}

impl Drop for BodyFeed {
    fn drop(&mut self) {
        self.change(|arrived| arrived.ended = true);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn bytes_are_taken_in_other_portions_than_they_came_and_before_the_rest_is_there() {
        let (mut body, feed) = ReplyBody::arriving(8);
        feed.add(Bytes::from_static(b"ab"));
        assert_eq!(body.take(3).now_or_never(), None);
        feed.add(Bytes::from_static(b"cde"));
        assert_eq!(body.take(3).now_or_never().unwrap().unwrap(), "abc");
        feed.add(Bytes::from_static(b"fgh"));
        drop(feed);
        assert_eq!(body.whole().now_or_never().unwrap().unwrap(), "defgh");
    }

    #[tokio::test]
    async fn who_waits_hears_that_the_rest_is_lost() {
        let (body, feed) = ReplyBody::arriving(8);
        let waits = tokio::spawn(body.whole());
        tokio::task::yield_now().await;
        feed.add(Bytes::from_static(b"half"));
        drop(feed);
        assert_eq!(waits.await.unwrap(), None);
    }
}
