//! Reads request bodies, whole or in chunks, subject to a size limit, a minimum transfer rate and a
//! memory budget shared by all requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use dashmap::DashMap;
use faasm_config::units::format_size;
use faasm_types::errno::Errno;
use faasm_types::id::Name;
use faasm_util::budget::ByteBudget;
use http::StatusCode;
use http_body_util::BodyExt;

use crate::error::ApiError;

/// Time allowed for any body before the minimum transfer rate applies.
pub const TRANSFER_GRACE_PERIOD: Duration = Duration::from_secs(10);
/// Minimum transfer rate in bytes per second, so that a slow client cannot hold memory
/// indefinitely.
const MIN_TRANSFER_RATE: u64 = 64 << 10;
/// Maximum bytes preallocated for a body, because its declared length may be false.
const MAX_PREALLOCATION: usize = 1 << 20;
/// A full buffer grows by this factor, up to the declared length. Each step copies it into new
/// pages, whereas unused capacity is never touched.
const GROWTH_FACTOR: usize = 8;

/// The memory budget for the bodies of all requests. Cheap to clone.
#[derive(Debug, Clone)]
pub struct BodyBudget {
    total: Arc<ByteBudget>,
    users: Arc<DashMap<Name, Arc<ByteBudget>>>,
    /// The usage of the user to whom this handle is scoped, if any.
    user_usage: Option<Arc<ByteBudget>>,
    /// That user may hold this multiple of what remains free.
    user_factor: usize,
}

impl BodyBudget {
    /// A budget that is independent of any node, for tests and fuzzing.
    pub fn new(bytes: usize) -> Self {
        Self::of(ByteBudget::new(bytes as u64))
    }

    pub fn of(total: Arc<ByteBudget>) -> Self {
        Self { total, users: Arc::default(), user_usage: None, user_factor: 1 }
    }

    /// Scopes the budget to a user. A user may hold at most as much as remains free, so the first
    /// gets at most half, and the next half of the rest.
    pub fn for_user(&self, user: &Name) -> Self {
        let usage = match self.users.get(user) {
            Some(usage) => usage.clone(),
            // The map is bounded: only authenticated users reach this point.
            None => {
                self.users.entry(user.clone()).or_insert_with(|| ByteBudget::new(u64::MAX)).clone()
            }
        };
        Self { user_usage: Some(usage), ..self.clone() }
    }

    /// Lets the user hold seven eighths, for a body that can be neither streamed nor split.
    pub fn for_large_body(self) -> Self {
        Self { user_factor: 7, ..self }
    }

    pub fn available(&self) -> usize {
        self.total.available() as usize
    }

    /// Reserves `bytes` until the reservation is dropped.
    pub fn reserve(&self, bytes: usize) -> Result<BodyReservation, ApiError> {
        let mut reservation = BodyReservation { budget: self.clone(), bytes: 0 };
        reservation.grow(bytes)?;
        Ok(reservation)
    }

    fn charge(&self, bytes: usize) -> Result<(), ApiError> {
        let user_usage = self.user_usage.as_ref().map_or(0, |usage| usage.used() as usize + bytes);
        if bytes > 0
            && user_usage > self.available().saturating_sub(bytes).saturating_mul(self.user_factor)
        {
            self.total.note_rejection();
            let detail = "this user has reached the per-user memory limit for bodies in flight; \
                 read the pending responses, or retry when some requests have completed";
            return Err(ApiError::new(Errno::Quota, detail));
        }
        if !self.total.try_acquire(bytes as u64) {
            let detail = "this node has reached its memory limit for request bodies; retry later";
            return Err(ApiError::new(Errno::Full, detail));
        }
        if let Some(user_usage) = &self.user_usage {
            user_usage.try_acquire(bytes as u64);
        }
        Ok(())
    }
}

/// A buffered body or chunk, charged to the budget until it is dropped.
#[derive(Debug)]
pub struct BufferedBody {
    pub bytes: Bytes,
    _reservation: BodyReservation,
}

/// Bytes reserved from the budget, released on drop.
#[derive(Debug)]
pub struct BodyReservation {
    budget: BodyBudget,
    bytes: usize,
}

impl BodyReservation {
    /// Grows or shrinks the reservation to `bytes`.
    pub fn resize(&mut self, bytes: usize) -> Result<(), ApiError> {
        if let Some(more) = bytes.checked_sub(self.bytes) {
            return self.grow(more);
        }
        drop(Self { budget: self.budget.clone(), bytes: self.bytes - bytes });
        self.bytes = bytes;
        Ok(())
    }

    fn grow(&mut self, bytes: usize) -> Result<(), ApiError> {
        self.budget.charge(bytes)?;
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for BodyReservation {
    fn drop(&mut self) {
        self.budget.total.release(self.bytes as u64);
        if let Some(user_usage) = &self.budget.user_usage {
            user_usage.release(self.bytes as u64);
        }
    }
}

/// Reads a body of at most `limit` bytes. A body with a larger declared length is rejected without
/// being read.
pub async fn read(
    mut body: Body,
    limit: usize,
    budget: &BodyBudget,
) -> Result<BufferedBody, ApiError> {
    let mut reservation = BodyReservation { budget: budget.clone(), bytes: 0 };
    let declared_len = usize::try_from(HttpBody::size_hint(&body).lower()).unwrap_or(usize::MAX);
    if declared_len > limit {
        return Err(body_too_large(limit));
    }
    let started = Instant::now();
    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    while let Some(data) = next_data(&mut body, deadline(started, reservation.bytes)).await? {
        reservation.grow(data.len())?;
        if reservation.bytes > limit {
            return Err(body_too_large(limit));
        }
        // Most bodies arrive in one frame, which needs no copy.
        if first.is_empty() && rest.is_empty() {
            first = data;
            continue;
        }
        if rest.is_empty() {
            rest.reserve(declared_len.min(MAX_PREALLOCATION).max(first.len() + data.len()));
            rest.extend_from_slice(&std::mem::take(&mut first));
        } else if reservation.bytes > rest.capacity() {
            let capacity = declared_len.min(rest.len().saturating_mul(GROWTH_FACTOR));
            rest.reserve(capacity.saturating_sub(rest.len()));
        }
        rest.extend_from_slice(&data);
    }
    let bytes = if rest.is_empty() { first } else { rest.freeze() };
    Ok(BufferedBody { bytes, _reservation: reservation })
}

/// Reads a body of any size in chunks. Only the chunks in memory are charged to the budget.
#[derive(Debug)]
pub struct BodyChunks {
    body: Body,
    budget: BodyBudget,
    received: u64,
    /// Time spent waiting for the client, which excludes the time spent processing chunks.
    waited: Duration,
    /// The part of the last frame that did not fit into the previous chunk.
    rest: Bytes,
}

impl BodyChunks {
    pub fn new(body: Body, budget: &BodyBudget) -> Self {
        let (budget, waited) = (budget.clone(), Duration::ZERO);
        Self { body, budget, received: 0, waited, rest: Bytes::new() }
    }

    /// Returns the next chunk, or `None` after the last. Only the last may be smaller than the
    /// maximum.
    pub async fn next(&mut self, max_len: usize) -> Result<Option<BufferedBody>, ApiError> {
        let mut reservation = self.budget.reserve(0)?;
        let (mut first, mut more) = (Bytes::new(), BytesMut::new());
        while reservation.bytes < max_len {
            let mut data = std::mem::take(&mut self.rest);
            if data.is_empty() {
                let Some(frame) = self.frame().await? else { break };
                data = frame;
            }
            let remaining = max_len - reservation.bytes;
            if data.len() > remaining {
                self.rest = data.split_off(remaining);
            }
            reservation.grow(data.len())?;
            if first.is_empty() {
                first = data;
                continue;
            }
            if more.is_empty() {
                more.extend_from_slice(&first);
            }
            more.extend_from_slice(&data);
        }
        let bytes = if more.is_empty() { first } else { more.freeze() };
        Ok((!bytes.is_empty()).then_some(BufferedBody { bytes, _reservation: reservation }))
    }

    async fn frame(&mut self) -> Result<Option<Bytes>, ApiError> {
        let started = Instant::now();
        let deadline = started + transfer_allowance(self.received).saturating_sub(self.waited);
        let data = next_data(&mut self.body, deadline).await?;
        self.waited += started.elapsed();
        self.received += data.as_ref().map_or(0, |data| data.len() as u64);
        Ok(data)
    }
}

/// Returns the next non-empty data frame, skipping trailers.
async fn next_data(body: &mut Body, deadline: Instant) -> Result<Option<Bytes>, ApiError> {
    loop {
        let frame = tokio::time::timeout_at(deadline.into(), body.frame()).await;
        let Some(frame) = frame.map_err(|_| body_too_slow())? else { return Ok(None) };
        let unreadable =
            |error| ApiError::invalid(format!("failed to read the request body: {error}"));
        match frame.map_err(unreadable)?.into_data() {
            Ok(data) if !data.is_empty() => return Ok(Some(data)),
            _ => {}
        }
    }
}

/// The deadline for the next frame after `received` bytes.
fn deadline(started: Instant, received: usize) -> Instant {
    started + transfer_allowance(received as u64)
}

/// The time that a client may take to transfer `bytes`.
pub fn transfer_allowance(bytes: u64) -> Duration {
    TRANSFER_GRACE_PERIOD + Duration::from_millis(bytes.saturating_mul(1000) / MIN_TRANSFER_RATE)
}

fn body_too_large(limit: usize) -> ApiError {
    let limit = format_size(limit as u64);
    let detail = format!("the request body is larger than the limit of {limit}");
    ApiError::new(Errno::TooBig, detail)
}

fn body_too_slow() -> ApiError {
    let rate = format_size(MIN_TRANSFER_RATE);
    let detail =
        format!("the request body arrived more slowly than the minimum of {rate} per second");
    ApiError::new(Errno::TimedOut, detail).with_status(StatusCode::REQUEST_TIMEOUT)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures_util::stream;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;

    fn pieces(pieces: &[&'static [u8]]) -> Body {
        let frames: Vec<Result<Frame<Bytes>, Infallible>> =
            pieces.iter().map(|piece| Ok(Frame::data(Bytes::from_static(piece)))).collect();
        Body::new(StreamBody::new(stream::iter(frames)))
    }

    #[tokio::test]
    async fn a_body_is_read_whole_and_counts_to_the_budget_while_held() {
        let budget = BodyBudget::new(100);
        let held = read(pieces(&[b"one ", b"", b"two ", b"three"]), 50, &budget).await.unwrap();
        assert_eq!(
            (&held.bytes[..], held._reservation.bytes, budget.available()),
            (&b"one two three"[..], 13, 87)
        );
        drop(held);
        assert_eq!(budget.available(), 100);
        let held = read(Body::empty(), 50, &budget).await.unwrap();
        assert!(held.bytes.is_empty());
    }

    #[tokio::test]
    async fn a_body_in_one_piece_is_not_copied() {
        let bytes = Bytes::from(vec![1; 1000]);
        let held = read(Body::from(bytes.clone()), 1000, &BodyBudget::new(1000)).await.unwrap();
        assert_eq!(held.bytes.as_ptr(), bytes.as_ptr());
    }

    #[tokio::test]
    async fn a_body_past_its_limit_is_rejected_with_or_without_a_length() {
        let budget = BodyBudget::new(1000);
        let error = read(Body::from(vec![0; 11]), 10, &budget).await.unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (413, Errno::TooBig));
        let error = read(pieces(&[b"123456", b"78901"]), 10, &budget).await.unwrap_err();
        assert_eq!(error.status(), 413);
        assert_eq!(budget.available(), 1000);
    }

    #[tokio::test]
    async fn an_exhausted_budget_returns_503_and_recovers() {
        let budget = BodyBudget::new(10);
        let held = read(Body::from("123456"), 10, &budget).await.unwrap();
        let error = read(Body::from("123456"), 10, &budget).await.unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (503, Errno::Full));
        drop(held);
        assert_eq!(budget.available(), 10);
    }

    #[test]
    fn no_user_holds_all_of_it() {
        let budget = BodyBudget::new(100);
        let [alice, bob] = ["alice", "bob"].map(|name| budget.for_user(&Name::new(name).unwrap()));
        let held = alice.reserve(50).unwrap();
        let error = alice.reserve(1).unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (429, Errno::Quota));
        let others = bob.reserve(25).unwrap();
        assert_eq!(bob.reserve(1).unwrap_err().error().code, Errno::Quota);
        drop((held, others));
        assert_eq!(alice.reserve(50).unwrap().bytes, 50);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_body_times_out() {
        let silent =
            Body::new(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>()));
        let error = read(silent, 10, &BodyBudget::new(10)).await.unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (408, Errno::TimedOut));
    }

    #[tokio::test]
    async fn pieces_of_a_body_count_to_the_budget_only_while_held() {
        let budget = BodyBudget::new(10);
        let mut body = BodyChunks::new(pieces(&[b"0123", b"", b"456789ab", b"cdef"]), &budget);
        let one = body.next(6).await.unwrap().unwrap();
        assert_eq!((&one.bytes[..], budget.available()), (&b"012345"[..], 4));
        let rejected = body.next(6).await.unwrap_err();
        assert_eq!(rejected.error().code, Errno::Full);
        drop(one);
        assert_eq!(budget.available(), 10);

        let mut body = BodyChunks::new(pieces(&[b"0123", b"456789ab", b"cdef"]), &budget);
        let mut got = Vec::new();
        while let Some(held) = body.next(6).await.unwrap() {
            assert!(held._reservation.bytes == held.bytes.len() && held._reservation.bytes <= 6);
            got.push(held.bytes.to_vec());
        }
        assert_eq!(got, [&b"012345"[..], b"6789ab", b"cdef"]);
        assert!(body.next(6).await.unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_chunked_body_times_out() {
        let silent =
            Body::new(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>()));
        let error = BodyChunks::new(silent, &BodyBudget::new(10)).next(5).await.unwrap_err();
        assert_eq!(error.status(), 408);
    }

    #[test]
    fn received_bytes_extend_the_deadline() {
        let start = Instant::now();
        assert_eq!(deadline(start, 0), start + TRANSFER_GRACE_PERIOD);
        assert_eq!(
            deadline(start, 10 * MIN_TRANSFER_RATE as usize),
            start + TRANSFER_GRACE_PERIOD + Duration::from_secs(10)
        );
    }
}
