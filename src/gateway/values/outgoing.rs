//! Streams response bodies in fragments, with backpressure from the client and a minimum transfer
//! rate.

use std::future::ready;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use bytes::Bytes;
use faasm_state::stream::{GlobalValue, MAX_FRAGMENTS_IN_FLIGHT, ValueFragment};
use faasm_wire::state::{ByteExtent, MAX_FRAGMENT};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};

use crate::input::body::{BodyReservation, transfer_allowance};

/// The maximum bytes buffered at once while a range of `len` bytes is sent.
pub fn max_buffered(len: u64) -> usize {
    let max = MAX_FRAGMENTS_IN_FLIGHT * MAX_FRAGMENT;
    usize::try_from(len).unwrap_or(max).min(max)
}

/// Builds the body for a range of a value, given its first fragment.
pub fn value_body(
    value: GlobalValue,
    range: ByteExtent,
    first: ValueFragment,
    reservation: BodyReservation,
) -> Body {
    let done = first.bytes.len() as u64;
    // A single fragment needs no stream.
    if done >= range.len {
        return Body::from(charged(first.bytes, Arc::new(reservation)));
    }
    let rest = stream::unfold(value.read_rest(range, done, first.version), |mut rest| async move {
        let fragment = rest.next().await?;
        Some((fragment.map_err(io::Error::other), rest))
    });
    paced_body(stream::once(ready(Ok(first.bytes))).chain(rest).boxed(), reservation)
}

/// Bytes that keep their budget reservation alive. The connection holds the last fragment after the
/// body has ended, until a slow client has read it.
struct ChargedBytes {
    bytes: Bytes,
    _reservation: Arc<BodyReservation>,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

fn charged(bytes: Bytes, reservation: Arc<BodyReservation>) -> Bytes {
    Bytes::from_owner(ChargedBytes { bytes, _reservation: reservation })
}

/// Builds a body for a client that may read at any rate. Only the connection's write timeout applies.
pub fn unpaced_body(
    fragments: BoxStream<'static, io::Result<Bytes>>,
    reservation: BodyReservation,
) -> Body {
    let reservation = Arc::new(reservation);
    Body::from_stream(fragments.map(move |next| next.map(|it| charged(it, reservation.clone()))))
}

struct PacedBody {
    fragments: BoxStream<'static, io::Result<Bytes>>,
    /// Held until the body has been sent.
    reservation: Arc<BodyReservation>,
    sent: u64,
    /// Total time spent waiting for the client.
    waited: Duration,
    /// When the last fragment was handed to the connection.
    last_yield: Option<Instant>,
}

/// Builds a body from a stream of fragments. It is aborted if the stream fails or the client reads
/// too slowly.
pub fn paced_body(
    fragments: BoxStream<'static, io::Result<Bytes>>,
    reservation: BodyReservation,
) -> Body {
    let (sent, waited, last_yield) = (0, Duration::ZERO, None);
    let sending =
        PacedBody { fragments, reservation: Arc::new(reservation), sent, waited, last_yield };
    Body::from_stream(stream::unfold(Some(sending), |sending| async move {
        let mut sending = sending?;
        match sending.next().await? {
            Ok(fragment) => {
                Some((Ok(charged(fragment, sending.reservation.clone())), Some(sending)))
            }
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
        if let Some(last_yield) = self.last_yield.take() {
            self.waited += last_yield.elapsed();
        }
        if self.waited > transfer_allowance(self.sent) {
            let reason = "the client is reading too slowly";
            return Some(Err(io::Error::new(io::ErrorKind::TimedOut, reason)));
        }
        let fragment = self.fragments.next().await?;
        if let Ok(fragment) = &fragment {
            self.sent += fragment.len() as u64;
            self.last_yield = Some(Instant::now());
        }
        Some(fragment)
    }
}
