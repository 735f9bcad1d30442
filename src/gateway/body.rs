//! Reads request bodies, whole or in chunks, subject to a size limit, a minimum transfer rate and a
//! memory budget shared by all requests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use dashmap::DashMap;
use http::StatusCode;
use http_body_util::BodyExt;

use super::error::ApiError;
use crate::budget::ByteBudget;
use crate::config::units::format_size;
use crate::errno::Errno;
use crate::id::Name;

/// Time allowed for any body before the minimum transfer rate applies.
pub const GRACE: Duration = Duration::from_secs(10);
/// Minimum transfer rate in bytes per second, so that a slow client cannot hold memory
/// indefinitely.
const MIN_PACE: u64 = 64 << 10;
/// Maximum bytes preallocated for a body, because its declared length may be false.
const MAX_EARLY: usize = 1 << 20;

/// The memory budget for the bodies of all requests. Cheap to clone.
#[derive(Debug, Clone)]
pub struct BodyBudget {
    all: Arc<ByteBudget>,
    users: Arc<DashMap<Name, Arc<ByteBudget>>>,
    /// The usage of the user to whom this handle is scoped, if any.
    own: Option<Arc<ByteBudget>>,
}

impl BodyBudget {
    pub fn new(bytes: usize) -> Self {
        Self { all: ByteBudget::new(bytes as u64), users: Arc::default(), own: None }
    }

    /// Scopes the budget to a user. A user may hold at most as much as remains free, so the first
    /// gets at most half, and the next half of the rest.
    pub fn of(&self, user: &Name) -> Self {
        let own = match self.users.get(user) {
            Some(own) => own.clone(),
            // The map is bounded: only authenticated users reach this point.
            None => {
                let own = || ByteBudget::new(u64::MAX);
                self.users.entry(user.clone()).or_insert_with(own).clone()
            }
        };
        Self { own: Some(own), ..self.clone() }
    }

    pub fn left(&self) -> usize {
        (self.all.limit() - self.all.used()) as usize
    }

    /// Reserves `bytes` until the reservation is dropped.
    pub fn share(&self, bytes: usize) -> Result<BodyShare, ApiError> {
        let mut share = BodyShare { budget: self.clone(), bytes: 0 };
        share.grow(bytes)?;
        Ok(share)
    }

    fn take(&self, bytes: usize) -> Result<(), ApiError> {
        let own = self.own.as_ref().map_or(0, |own| own.used() as usize + bytes);
        if bytes > 0 && own > self.left().saturating_sub(bytes) {
            let detail = "this user has reached the per-user memory limit for bodies in flight; \
                 read the pending responses, or retry when some requests have completed";
            return Err(ApiError::new(Errno::Quota, detail));
        }
        if !self.all.take(bytes as u64) {
            let detail = "this node has reached its memory limit for request bodies; retry later";
            return Err(ApiError::new(Errno::Full, detail));
        }
        if let Some(own) = &self.own {
            own.take(bytes as u64);
        }
        Ok(())
    }
}

/// A buffered body or chunk, charged to the budget until it is dropped.
#[derive(Debug)]
pub struct HeldBody {
    pub bytes: Bytes,
    share: BodyShare,
}

/// Bytes reserved from the budget, released on drop.
#[derive(Debug)]
pub struct BodyShare {
    budget: BodyBudget,
    bytes: usize,
}

impl BodyShare {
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
        self.budget.take(bytes)?;
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for BodyShare {
    fn drop(&mut self) {
        self.budget.all.give(self.bytes as u64);
        if let Some(own) = &self.budget.own {
            own.give(self.bytes as u64);
        }
    }
}

impl HeldBody {
    pub fn share(&self) -> usize {
        self.share.bytes
    }
}

/// Reads a body of at most `limit` bytes. A body with a larger declared length is rejected without
/// being read.
pub async fn read(mut body: Body, limit: usize, budget: &BodyBudget) -> Result<HeldBody, ApiError> {
    let mut share = BodyShare { budget: budget.clone(), bytes: 0 };
    let claimed = usize::try_from(HttpBody::size_hint(&body).lower()).unwrap_or(usize::MAX);
    if claimed > limit {
        return Err(too_big(limit));
    }
    let started = Instant::now();
    let mut first = Bytes::new();
    let mut rest = BytesMut::new();
    while let Some(data) = next_data(&mut body, deadline(started, share.bytes)).await? {
        share.grow(data.len())?;
        if share.bytes > limit {
            return Err(too_big(limit));
        }
        // Most bodies arrive in one frame, which needs no copy.
        if first.is_empty() && rest.is_empty() {
            first = data;
            continue;
        }
        if rest.is_empty() {
            rest.reserve(claimed.min(MAX_EARLY).max(first.len() + data.len()));
            rest.extend_from_slice(&std::mem::take(&mut first));
        }
        rest.extend_from_slice(&data);
    }
    let bytes = if rest.is_empty() { first } else { rest.freeze() };
    Ok(HeldBody { bytes, share })
}

/// Reads a body of any size in chunks. Only the chunks in memory are charged to the budget.
#[derive(Debug)]
pub struct BodyPieces {
    body: Body,
    budget: BodyBudget,
    received: u64,
    /// Time spent waiting for the client, which excludes the time spent processing chunks.
    waited: Duration,
    /// The part of the last frame that did not fit into the previous chunk.
    rest: Bytes,
}

impl BodyPieces {
    pub fn new(body: Body, budget: &BodyBudget) -> Self {
        let (budget, waited) = (budget.clone(), Duration::ZERO);
        Self { body, budget, received: 0, waited, rest: Bytes::new() }
    }

    /// Returns the next chunk, or `None` after the last. Only the last may be smaller than the
    /// maximum.
    pub async fn next(&mut self, most: usize) -> Result<Option<HeldBody>, ApiError> {
        let mut share = self.budget.share(0)?;
        let (mut first, mut more) = (Bytes::new(), BytesMut::new());
        while share.bytes < most {
            let mut data = std::mem::take(&mut self.rest);
            if data.is_empty() {
                let Some(came) = self.frame().await? else { break };
                data = came;
            }
            let room = most - share.bytes;
            if data.len() > room {
                self.rest = data.split_off(room);
            }
            share.grow(data.len())?;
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
        Ok((!bytes.is_empty()).then_some(HeldBody { bytes, share }))
    }

    async fn frame(&mut self) -> Result<Option<Bytes>, ApiError> {
        let begun = Instant::now();
        let deadline = begun + earned(self.received).saturating_sub(self.waited);
        let data = next_data(&mut self.body, deadline).await?;
        self.waited += begun.elapsed();
        self.received += data.as_ref().map_or(0, |data| data.len() as u64);
        Ok(data)
    }
}

/// Returns the next non-empty data frame, skipping trailers.
async fn next_data(body: &mut Body, deadline: Instant) -> Result<Option<Bytes>, ApiError> {
    loop {
        let frame = tokio::time::timeout_at(deadline.into(), body.frame()).await;
        match frame.map_err(|_| too_slow())? {
            None => return Ok(None),
            Some(Err(error)) => {
                return Err(ApiError::invalid(format!("failed to read the request body: {error}")));
            }
            Some(Ok(frame)) => match frame.into_data() {
                Ok(data) if !data.is_empty() => return Ok(Some(data)),
                _ => {}
            },
        }
    }
}

/// The deadline for the next frame after `received` bytes.
fn deadline(started: Instant, received: usize) -> Instant {
    started + earned(received as u64)
}

/// The time that a client may take to transfer `bytes`.
pub fn earned(bytes: u64) -> Duration {
    GRACE + Duration::from_millis(bytes.saturating_mul(1000) / MIN_PACE)
}

fn too_big(limit: usize) -> ApiError {
    let limit = format_size(limit as u64);
    let detail = format!("the request body is larger than the limit of {limit}");
    ApiError::new(Errno::TooBig, detail)
}

fn too_slow() -> ApiError {
    let pace = format_size(MIN_PACE);
    let detail =
        format!("the request body arrived more slowly than the minimum of {pace} per second");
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
        assert_eq!((&held.bytes[..], held.share(), budget.left()), (&b"one two three"[..], 13, 87));
        drop(held);
        assert_eq!(budget.left(), 100);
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
    async fn a_body_past_its_limit_is_refused_with_or_without_a_length() {
        let budget = BodyBudget::new(1000);
        let error = read(Body::from(vec![0; 11]), 10, &budget).await.unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (413, Errno::TooBig));
        let error = read(pieces(&[b"123456", b"78901"]), 10, &budget).await.unwrap_err();
        assert_eq!(error.status(), 413);
        assert_eq!(budget.left(), 1000);
    }

    #[tokio::test]
    async fn a_spent_budget_refuses_with_503_and_is_whole_again_afterwards() {
        let budget = BodyBudget::new(10);
        let held = read(Body::from("123456"), 10, &budget).await.unwrap();
        let error = read(Body::from("123456"), 10, &budget).await.unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (503, Errno::Full));
        drop(held);
        assert_eq!(budget.left(), 10);
    }

    #[test]
    fn no_user_holds_all_of_it() {
        let budget = BodyBudget::new(100);
        let [alice, bob] = ["alice", "bob"].map(|name| budget.of(&Name::new(name).unwrap()));
        let held = alice.share(50).unwrap();
        let error = alice.share(1).unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (429, Errno::Quota));
        let others = bob.share(25).unwrap();
        assert_eq!(bob.share(1).unwrap_err().error().code, Errno::Quota);
        drop((held, others));
        assert_eq!(alice.share(50).unwrap().bytes, 50);
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_that_stops_coming_is_given_up() {
        let silent =
            Body::new(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>()));
        let error = read(silent, 10, &BodyBudget::new(10)).await.unwrap_err();
        assert_eq!((error.status().as_u16(), error.error().code), (408, Errno::TimedOut));
    }

    #[tokio::test]
    async fn pieces_of_a_body_count_to_the_budget_only_while_held() {
        let budget = BodyBudget::new(10);
        let mut body = BodyPieces::new(pieces(&[b"0123", b"", b"456789ab", b"cdef"]), &budget);
        let one = body.next(6).await.unwrap().unwrap();
        assert_eq!((&one.bytes[..], budget.left()), (&b"012345"[..], 4));
        let refused = body.next(6).await.unwrap_err();
        assert_eq!(refused.error().code, Errno::Full);
        drop(one);
        assert_eq!(budget.left(), 10);

        let mut body = BodyPieces::new(pieces(&[b"0123", b"456789ab", b"cdef"]), &budget);
        let mut got = Vec::new();
        while let Some(held) = body.next(6).await.unwrap() {
            assert!(held.share() == held.bytes.len() && held.share() <= 6);
            got.push(held.bytes.to_vec());
        }
        assert_eq!(got, [&b"012345"[..], b"6789ab", b"cdef"]);
        assert!(body.next(6).await.unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_in_pieces_that_stops_coming_is_given_up() {
        let silent =
            Body::new(StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>()));
        let error = BodyPieces::new(silent, &BodyBudget::new(10)).next(5).await.unwrap_err();
        assert_eq!(error.status(), 408);
    }

    #[test]
    fn bytes_earn_time() {
        let start = Instant::now();
        assert_eq!(deadline(start, 0), start + GRACE);
        assert_eq!(
            deadline(start, 10 * MIN_PACE as usize),
            start + GRACE + Duration::from_secs(10)
        );
    }
}
