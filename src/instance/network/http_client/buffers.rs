//! The state that a guest shares with the future of its request.
//!
//! It holds no wakers. The guest polls the task after it has unblocked the future, and the task
//! wakes waiting guests after every poll.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use hyper::body::{Body, Frame};
use parking_lot::Mutex;

use super::error::HttpError;

/// The bytes that may be buffered in each direction before the producer has to wait.
pub const BUFFER_SIZE: usize = 128 << 10;
/// The largest piece of a body that is moved in one step.
pub const MAX_CHUNK: usize = 64 << 10;
/// Smaller pieces are merged, so that a full buffer consists of few allocations.
const MIN_CHUNK: usize = 1 << 10;

pub type SharedBuffers = Arc<Mutex<RequestBuffers>>;

#[derive(Default)]
pub struct ChunkQueue {
    chunks: VecDeque<Bytes>,
    /// Small pieces that follow `chunks`.
    tail: BytesMut,
    len: usize,
}

impl ChunkQueue {
    pub fn push(&mut self, chunk: Bytes) {
        self.len += chunk.len();
        if chunk.len() < MIN_CHUNK {
            self.tail.extend_from_slice(&chunk);
            return;
        }
        if !self.tail.is_empty() {
            self.chunks.push_back(self.tail.split().freeze());
        }
        self.chunks.push_back(chunk);
    }

    /// Removes up to `max_len` bytes.
    pub fn pop(&mut self, max_len: usize) -> Bytes {
        let piece = match self.chunks.front_mut() {
            Some(first) => first.split_to(max_len.min(first.len())),
            None => self.tail.split_to(max_len.min(self.tail.len())).freeze(),
        };
        if self.chunks.front().is_some_and(Bytes::is_empty) {
            self.chunks.pop_front();
        }
        self.len -= piece.len();
        piece
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn is_full(&self) -> bool {
        self.len >= BUFFER_SIZE
    }
}

#[derive(Default)]
pub struct UploadBuffer {
    pub queue: ChunkQueue,
    /// The bytes that the guest has yet to write, if it has declared a length.
    pub remaining: Option<u64>,
    /// The whole body has been queued.
    pub is_finished: bool,
    /// The bytes that the connection has taken.
    pub sent: u64,
}

/// The head of the final response.
pub struct ResponseHead {
    pub status: u16,
    /// Names and values, each followed by a NUL.
    pub headers: Bytes,
    pub url: Bytes,
}

#[derive(Default)]
pub struct RequestBuffers {
    pub upload: UploadBuffer,
    /// The server has responded, and takes no more of what the guest streams.
    pub is_upload_rejected: bool,
    pub head: Option<ResponseHead>,
    pub download: ChunkQueue,
    /// The whole response body has been queued.
    pub is_downloaded: bool,
    /// Set once, when the request completes or fails.
    pub outcome: Option<Result<(), HttpError>>,
}

/// The request body as hyper reads it.
pub struct UploadBody {
    pub buffers: SharedBuffers,
    /// The request has no body, so hyper must not announce a chunked one.
    pub is_absent: bool,
}

impl Body for UploadBody {
    type Data = Bytes;
    type Error = Infallible;

    fn is_end_stream(&self) -> bool {
        self.is_absent
    }

    fn poll_frame(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let upload = &mut self.buffers.lock().upload;
        if upload.queue.is_empty() {
            return if upload.is_finished { Poll::Ready(None) } else { Poll::Pending };
        }
        let chunk = upload.queue.pop(MAX_CHUNK);
        upload.sent += chunk.len() as u64;
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }
}
