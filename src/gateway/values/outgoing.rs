//! Streams response bodies in fragments, with backpressure from the client and a minimum transfer
//! rate.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};

use crate::gateway::body::{BodyShare, earned};
use crate::state::stream::{AHEAD, ValueDoor, ValuePiece};
use crate::wire::state::{ByteExtent, MAX_PIECE};

/// The maximum bytes buffered at once while a range of `len` bytes is sent.
pub fn held(len: u64) -> usize {
    let most = AHEAD * MAX_PIECE;
    usize::try_from(len).unwrap_or(most).min(most)
}

/// Builds the body for a range of a value, given its first fragment.
pub fn body(door: ValueDoor, range: ByteExtent, first: ValuePiece, share: BodyShare) -> Body {
    let done = first.bytes.len() as u64;
    // A single fragment needs no stream.
    if done >= range.len {
        return Body::from(charged(first.bytes, Arc::new(share)));
    }
    let rest = stream::unfold(door.rest(range, done, first.version), |mut rest| async move {
        let piece = rest.next().await?;
        Some((piece.map_err(io::Error::other), rest))
    });
    paced(stream::once(ready(Ok(first.bytes))).chain(rest).boxed(), share)
}

/// Bytes that keep their budget reservation alive. The connection holds the last fragment after the
/// body has ended, until a slow client has read it.
struct ChargedBytes {
    bytes: Bytes,
    _share: Arc<BodyShare>,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn charged(bytes: Bytes, share: Arc<BodyShare>) -> Bytes {
    Bytes::from_owner(ChargedBytes { bytes, _share: share })
}

struct PacedBody {
    pieces: BoxStream<'static, io::Result<Bytes>>,
    /// Held until the body has been sent.
    share: Arc<BodyShare>,
    sent: u64,
    /// Total time spent waiting for the client.
    waited: Duration,
    /// When the last fragment was handed to the connection.
    handed: Option<Instant>,
}

/// Builds a body from a stream of fragments. It is aborted if the stream fails or the client reads
/// too slowly.
pub fn paced(pieces: BoxStream<'static, io::Result<Bytes>>, share: BodyShare) -> Body {
    let (sent, waited, handed) = (0, Duration::ZERO, None);
    let sending = PacedBody { pieces, share: Arc::new(share), sent, waited, handed };
    Body::from_stream(stream::unfold(Some(sending), |sending| async move {
        let mut sending = sending?;
        match sending.next().await? {
            Ok(piece) => Some((Ok(charged(piece, sending.share.clone())), Some(sending))),
            // The connection closes before the declared length is reached.
            Err(error) => {
                tracing::warn!(%error, "response body aborted");
                // Let the connection flush first: it drops its buffer when it sees the error.
                tokio::task::yield_now().await;
                Some((Err(error), None))
            }
        }
    }))
}

impl PacedBody {
    async fn next(&mut self) -> Option<Result<Bytes, io::Error>> {
        if let Some(handed) = self.handed.take() {
            self.waited += handed.elapsed();
        }
        if self.waited > earned(self.sent) {
            return Some(Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the client is reading too slowly",
            )));
        }
        let piece = self.pieces.next().await?;
        if let Ok(piece) = &piece {
            self.sent += piece.len() as u64;
            self.handed = Some(Instant::now());
        }
        Some(piece)
    }
}
