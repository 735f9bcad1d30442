//! The send queue of one stream, bounded in bytes. Any thread appends encoded frames, and a single
//! writer task takes them in batches.
//!
//! While the writer is idle, it parks the stream in the queue. A sender may then borrow the stream
//! and write directly, which avoids waking a task and often a thread.

use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};

use crate::messages::frame::HEADER_LEN;

/// Bodies up to this size are copied after their head, so that many small frames form one chunk.
/// Larger bodies are passed to the transport without copying.
const MAX_COPIED_BODY_BYTES: usize = 4 << 10;
/// A frame with a body of this size is worth handing to another executor.
const MIN_LARGE_BODY_BYTES: usize = 128 << 10;

/// The reason why a frame was not queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OutboxError {
    /// The frame would exceed the queue's limit.
    Full,
    /// The stream is closed, or is about to be.
    Closed,
}

/// The result of [`StreamOutbox::poll_take`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum OutboxState {
    /// The batch contains this many bytes.
    Bytes(usize),
    /// The queue is closed and empty.
    End,
}

pub(crate) struct OutgoingFrame<'a> {
    pub header: &'a [u8; HEADER_LEN],
    pub head: &'a [u8],
    pub body: Bytes,
}

/// The stream and all queued chunks, borrowed for a direct write. It must be returned with
/// [`StreamOutbox::return_stream`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LentStream<S> {
    pub stream: S,
    pub batch: Vec<Bytes>,
}

/// The send queue for a stream of type `S`.
pub(crate) struct StreamOutbox<S> {
    limit: usize,
    inner: Mutex<OutboxInner<S>>,
}

struct OutboxInner<S> {
    /// Completed chunks, which precede `tail`. Each large frame is between two empty chunks.
    chunks: Vec<Bytes>,
    /// The chunk that is being appended to.
    tail: BytesMut,
    /// Unwritten bytes, including those held by the writer or a borrower.
    bytes: usize,
    /// The bytes in `chunks` and `tail`.
    queued: usize,
    closed: bool,
    /// Set while the writer is idle.
    waker: Option<Waker>,
    /// The parked stream, if the writer has opened it and is idle.
    stream: Option<S>,
    /// Whether a sender has borrowed the stream.
    lent: bool,
}

impl<S> StreamOutbox<S> {
    /// Creates a queue that holds at most `limit` bytes, including those that the writer has taken
    /// but not yet written.
    pub(crate) fn new(limit: usize) -> Self {
        let inner = OutboxInner {
            chunks: Vec::new(),
            tail: BytesMut::new(),
            bytes: 0,
            queued: 0,
            closed: false,
            waker: None,
            stream: None,
            lent: false,
        };
        Self { limit, inner: Mutex::new(inner) }
    }

    /// Appends a frame without blocking; it may exceed the limit by `reserve` bytes. If the writer
    /// is idle, lends the stream to a caller that offers to `write`, and otherwise wakes the
    /// writer.
    pub(crate) fn push(
        &self,
        frame: OutgoingFrame<'_>,
        reserve: usize,
        write: bool,
    ) -> Result<Option<LentStream<S>>, OutboxError> {
        let mut inner = self.inner.lock();
        if inner.closed {
            return Err(OutboxError::Closed);
        }
        // A borrower could return part of a large frame, without its first delimiter.
        let write = write && frame.body.len() < MIN_LARGE_BODY_BYTES && inner.queued == 0;
        let size = HEADER_LEN + frame.head.len() + frame.body.len();
        if inner.bytes + size > self.limit + reserve {
            return Err(OutboxError::Full);
        }
        inner.append(frame, size);
        if inner.lent || inner.waker.is_none() {
            return Ok(None);
        }
        if let Some(stream) = inner.stream.take_if(|_| write) {
            inner.lent = true;
            let mut batch = Vec::new();
            inner.take(&mut batch);
            return Ok(Some(LentStream { stream, batch }));
        }
        wake_writer(inner);
        Ok(None)
    }

    /// Returns a borrowed stream, after `written` bytes were written. The unwritten chunks go back
    /// to the front of the queue.
    pub(crate) fn return_stream(&self, mut lent: LentStream<S>, written: usize) {
        let mut inner = self.inner.lock();
        debug_assert!(inner.lent, "returned a stream that was not lent");
        inner.lent = false;
        inner.bytes = inner.bytes.saturating_sub(written);
        inner.queued += lent.batch.iter().map(Bytes::len).sum::<usize>();
        lent.batch.append(&mut inner.chunks);
        inner.chunks = lent.batch;
        inner.stream = Some(lent.stream);
        if inner.queued > 0 || inner.closed {
            wake_writer(inner);
        }
    }

    /// Moves all queued chunks into `batch`, which must be empty. If there are none, parks `stream`
    /// in the queue. Only the writer task may call this.
    pub(crate) fn poll_take(
        &self,
        cx: &Context<'_>,
        stream: &mut Option<S>,
        batch: &mut Vec<Bytes>,
    ) -> Poll<OutboxState> {
        debug_assert!(batch.is_empty(), "the previous batch was not written");
        let mut inner = self.inner.lock();
        if inner.lent {
            inner.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if inner.queued == 0 && !inner.closed {
            inner.waker = Some(cx.waker().clone());
            if stream.is_some() {
                inner.stream = stream.take();
            }
            return Poll::Pending;
        }
        if inner.stream.is_some() {
            *stream = inner.stream.take();
        }
        Poll::Ready(match inner.take(batch) {
            0 => OutboxState::End,
            bytes => OutboxState::Bytes(bytes),
        })
    }

    /// Releases the capacity of bytes that the writer has written.
    pub(crate) fn mark_written(&self, bytes: usize) {
        let mut inner = self.inner.lock();
        inner.bytes = inner.bytes.saturating_sub(bytes);
    }

    /// Rejects further frames. The writer finishes after it has taken the remaining ones.
    pub(crate) fn close(&self) {
        let mut inner = self.inner.lock();
        inner.closed = true;
        wake_writer(inner);
    }

    /// The unwritten bytes, including those held by the writer.
    pub(crate) fn bytes(&self) -> usize {
        self.inner.lock().bytes
    }
}

impl<S> OutboxInner<S> {
    fn append(&mut self, frame: OutgoingFrame<'_>, size: usize) {
        self.bytes += size;
        self.queued += size;
        if frame.body.len() >= MIN_LARGE_BODY_BYTES {
            self.chunks.extend((!self.tail.is_empty()).then(|| self.tail.split().freeze()));
            let start = [frame.header, frame.head].concat().into();
            return self.chunks.extend([Bytes::new(), start, frame.body, Bytes::new()]);
        }
        self.tail.extend_from_slice(frame.header);
        self.tail.extend_from_slice(frame.head);
        if frame.body.len() <= MAX_COPIED_BODY_BYTES {
            self.tail.extend_from_slice(&frame.body);
        } else {
            self.chunks.extend([self.tail.split().freeze(), frame.body]);
        }
    }

    /// Moves all queued chunks into `batch`, and returns their size in bytes.
    fn take(&mut self, batch: &mut Vec<Bytes>) -> usize {
        std::mem::swap(&mut self.chunks, batch);
        if !self.tail.is_empty() {
            batch.push(self.tail.split().freeze());
        }
        std::mem::take(&mut self.queued)
    }
}

/// Divides a batch into single large frames, marked with `true`, and the chunks between them.
pub(crate) fn split_large_frames(
    batch: &mut [Bytes],
) -> impl Iterator<Item = (bool, &mut [Bytes])> {
    [false, true].into_iter().cycle().zip(batch.split_mut(Bytes::is_empty))
}

/// Releases the lock first: the task may run immediately on another thread and need it.
fn wake_writer<S>(mut inner: MutexGuard<'_, OutboxInner<S>>) {
    let waker = inner.waker.take();
    drop(inner);
    if let Some(waker) = waker {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct WakeCount(AtomicUsize);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// An empty header.
    const H: [u8; HEADER_LEN] = [b'h'; HEADER_LEN];

    /// A queue whose "stream" is a name, its writer, and how often that was woken.
    struct OutboxFixture {
        outbox: StreamOutbox<&'static str>,
        stream: Option<&'static str>,
        waker: Waker,
        wakes: Arc<WakeCount>,
    }

    impl OutboxFixture {
        fn new(limit: usize) -> Self {
            let wakes = Arc::new(WakeCount::default());
            let waker = Waker::from(Arc::clone(&wakes));
            Self { outbox: StreamOutbox::new(limit), stream: Some("stream"), waker, wakes }
        }

        fn push(&self, head: &[u8], body: Bytes) -> Result<(), OutboxError> {
            let frame = OutgoingFrame { header: &H, head, body };
            self.outbox.push(frame, 0, false).map(|lent| assert_eq!(lent, None))
        }

        /// Appends a frame whose head is `head`, as one who can write.
        fn push_and_borrow(&self, head: &[u8]) -> Option<LentStream<&'static str>> {
            let frame = OutgoingFrame { header: &H, head, body: Bytes::new() };
            self.outbox.push(frame, 0, true).unwrap()
        }

        fn take(&mut self) -> Poll<(OutboxState, Vec<u8>)> {
            let mut batch = Vec::new();
            let cx = Context::from_waker(&self.waker);
            let taken = self.outbox.poll_take(&cx, &mut self.stream, &mut batch);
            taken.map(|taken| (taken, batch.concat()))
        }

        fn wakes(&self) -> usize {
            self.wakes.0.load(Ordering::Relaxed)
        }
    }

    #[test]
    fn a_batch_holds_all_frames_in_order() {
        let mut f = OutboxFixture::new(1 << 20);
        let long = vec![b'l'; MAX_COPIED_BODY_BYTES + 1];
        f.push(b"one", Bytes::from_static(b"1")).unwrap();
        f.push(b"two", Bytes::from(long.clone())).unwrap();
        f.push(b"three", Bytes::new()).unwrap();
        let expected = [&H[..], b"one1", &H, b"two", &long, &H, b"three"].concat();
        assert_eq!(f.take(), Poll::Ready((OutboxState::Bytes(expected.len()), expected)));
    }

    #[test]
    fn only_a_sleeping_writer_is_woken_and_only_once() {
        let mut f = OutboxFixture::new(1 << 20);
        f.push(b"", Bytes::new()).unwrap();
        assert!(f.take().is_ready());
        assert!(f.take().is_pending());
        assert_eq!(f.wakes(), 0);
        for _ in 0..3 {
            f.push(b"", Bytes::new()).unwrap();
        }
        assert_eq!(f.wakes(), 1);
    }

    #[test]
    fn bytes_count_until_written_and_only_the_reserve_exceeds_the_limit() {
        let mut f = OutboxFixture::new(HEADER_LEN * 2);
        f.push(b"", Bytes::new()).unwrap();
        f.push(b"", Bytes::new()).unwrap();
        assert!(f.take().is_ready());
        assert_eq!(f.push(b"", Bytes::new()), Err(OutboxError::Full));
        let frame = OutgoingFrame { header: &H, head: b"", body: Bytes::new() };
        assert_eq!(f.outbox.push(frame, HEADER_LEN, false), Ok(None));
        f.outbox.mark_written(HEADER_LEN * 2);
        assert_eq!(f.outbox.bytes(), HEADER_LEN);
        assert_eq!(f.push(b"", Bytes::new()), Ok(()));
    }

    #[test]
    fn a_closed_queue_gives_what_it_has_and_then_ends() {
        let mut f = OutboxFixture::new(1 << 20);
        f.push(b"", Bytes::new()).unwrap();
        f.outbox.close();
        assert_eq!(f.push(b"", Bytes::new()), Err(OutboxError::Closed));
        assert_eq!(f.take(), Poll::Ready((OutboxState::Bytes(HEADER_LEN), H.to_vec())));
        assert_eq!(f.take(), Poll::Ready((OutboxState::End, Vec::new())));
    }

    #[test]
    fn the_stream_is_lent_only_while_the_writer_sleeps_and_only_once() {
        let mut f = OutboxFixture::new(1 << 20);
        assert_eq!(f.push_and_borrow(b"early"), None, "the writer is awake");
        assert!(f.take().is_ready());
        assert!(f.take().is_pending());
        let lent = f.push_and_borrow(b"a").unwrap();
        assert_eq!((lent.stream, lent.batch.concat()), ("stream", [&H[..], b"a"].concat()));
        assert_eq!(f.push_and_borrow(b"b"), None, "it is lent");
        assert!(f.take().is_pending(), "the writer got a batch before the one that is lent");
        assert_eq!(f.wakes(), 0);
    }

    #[test]
    fn what_the_borrower_could_not_write_goes_first_and_wakes_the_writer() {
        let mut f = OutboxFixture::new(1 << 20);
        assert!(f.take().is_pending());
        let lent = f.push_and_borrow(b"first").unwrap();
        assert_eq!(f.push_and_borrow(b"second"), None);
        f.outbox.return_stream(lent, 0);
        assert_eq!(f.wakes(), 1);
        let expected = [&H[..], b"first", &H, b"second"].concat();
        assert_eq!(f.take(), Poll::Ready((OutboxState::Bytes(expected.len()), expected)));
        assert_eq!(f.stream, Some("stream"));
    }

    #[test]
    fn a_borrower_that_wrote_all_leaves_the_writer_asleep() {
        let mut f = OutboxFixture::new(HEADER_LEN);
        assert!(f.take().is_pending());
        for _ in 0..3 {
            let lent = f.push_and_borrow(b"").unwrap();
            f.outbox.return_stream(LentStream { batch: Vec::new(), ..lent }, HEADER_LEN);
            assert_eq!(f.outbox.bytes(), 0);
        }
        assert_eq!(f.wakes(), 0);
    }

    #[test]
    fn a_queue_closed_while_the_stream_is_lent_ends_when_it_is_back() {
        let mut f = OutboxFixture::new(1 << 20);
        assert!(f.take().is_pending());
        let lent = f.push_and_borrow(b"").unwrap();
        f.outbox.close();
        assert!(f.take().is_pending());
        f.outbox.return_stream(LentStream { batch: Vec::new(), ..lent }, HEADER_LEN);
        assert_eq!(f.take(), Poll::Ready((OutboxState::End, Vec::new())));
        assert_eq!(f.stream, Some("stream"));
    }
}
