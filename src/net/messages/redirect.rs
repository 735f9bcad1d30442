//! Spreads a service's large frames over the data connections of a link, without changing their
//! order.
//!
//! The writer sends such a frame on the next connection in turn, and puts a redirect in its place
//! on the service's ordered stream. That connection's executor decrypts and assembles the frame,
//! and queues it. The reader of the ordered stream delivers it when it reaches the redirect.
//!
//! The connections cannot deadlock on their flow-control windows: the writer starts a frame only
//! when all earlier ones have their credit, so the frame that the reader needs next always arrives.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quinn::Connection;
use rkyv::util::AlignedVec;
use tokio::sync::Notify;

use crate::messages::frame::FrameKind;
use crate::messages::reply_body::ReplyBody;

/// How far a connection's reader may get ahead of the ordered stream.
const MAX_QUEUED_FRAMES: usize = 2;

/// A decoded frame, whose body may still be arriving if it is a reply.
pub(crate) struct ReceivedFrame<H> {
    pub kind: FrameKind,
    pub id: u64,
    pub head: H,
    pub body: ReplyBody,
}

/// The frames of one service that have arrived on one connection. It has one producer and one
/// consumer.
#[derive(Default)]
pub(crate) struct RedirectedFrames {
    /// `None` marks the end.
    frames: Mutex<VecDeque<Option<ReceivedFrame<AlignedVec>>>>,
    pushed: Notify,
    popped: Notify,
}

impl RedirectedFrames {
    /// Queues a frame, and waits until the queue has capacity again. After `conn` has closed, the
    /// consumer may be gone, and the stream's window bounds the remaining frames instead.
    pub async fn push(&self, frame: ReceivedFrame<&[u8]>, conn: &Connection) {
        let ReceivedFrame { kind, id, head: borrowed, body } = frame;
        let mut head = AlignedVec::new();
        head.extend_from_slice(borrowed);
        self.frames.lock().push_back(Some(ReceivedFrame { kind, id, head, body }));
        self.pushed.notify_one();
        while self.frames.lock().len() > MAX_QUEUED_FRAMES {
            tokio::select! {
                () = self.popped.notified() => {}
                _ = conn.closed() => return,
            }
        }
    }

    /// Records that the connection has closed, and that all its frames are queued.
    pub fn end(&self) {
        self.frames.lock().push_back(None);
        self.pushed.notify_one();
    }

    /// Waits for the next frame. Returns `None` if it was lost with the connection.
    pub async fn pop(&self) -> Option<ReceivedFrame<AlignedVec>> {
        loop {
            let next = self.frames.lock().pop_front();
            if let Some(frame) = next {
                self.popped.notify_one();
                return frame;
            }
            self.pushed.notified().await;
        }
    }
}
