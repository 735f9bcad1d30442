//! The bytes beside an answer. Long ones are passed on from the packets as they arrive, so that who
//! asked can put them in their place while the rest is under way.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;

/// Shorter pieces are copied: each would keep alive the whole buffer that its packet came in.
const SHORT_PIECE: usize = 512;

/// The bytes of one answer that were not taken yet.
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
    /// No more will come.
    ended: bool,
    /// Who waits, and for how many bytes.
    reader: Option<(Waker, usize)>,
}

/// Adds to a [`ReplyBody`]; what is missing when this is dropped is lost.
pub(super) struct BodyFeed(Arc<Mutex<ArrivedPieces>>);

impl From<Bytes> for ReplyBody {
    fn from(bytes: Bytes) -> Self {
        Self { len: bytes.len(), source: BodySource::Whole(bytes) }
    }
}

impl ReplyBody {
    /// One of so many bytes, none of which is here yet.
    pub(super) fn arriving(len: usize) -> (Self, BodyFeed) {
        let arrived = Arc::<Mutex<ArrivedPieces>>::default();
        (Self { len, source: BodySource::Arriving(arrived.clone()) }, BodyFeed(arrived))
    }

    /// One of so many bytes, of which only these came.
    #[cfg(test)]
    pub fn broken_off(came: Bytes, len: usize) -> Self {
        let (body, feed) = Self::arriving(len);
        feed.add(came);
        body
    }

    /// How many bytes are left, arrived or not.
    pub fn left(&self) -> usize {
        self.len
    }

    /// The next `len` bytes, once they are here; `None` if they will never be. It waits as long as
    /// the connection lives.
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

    /// All that is left.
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
        Poll::Ready(Some(taken))
    }
}

impl BodyFeed {
    /// The next bytes have arrived.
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
