//! Streams values of any size in fragments. A read sees a single version, and a write becomes
//! visible atomically. At most [`MAX_FRAGMENTS_IN_FLIGHT`] fragments of a value are in memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use tokio::task::JoinSet;

use super::global::{Destination, GlobalTier, StateError, commit_time};
use crate::id::NodeId;
use crate::wire::shards::StateKey;
use crate::wire::state::{
    ByteExtent, CHUNK, MAX_PIECE, OpRefusal, OwnerAnswer, PROMISE, PullOp, PulledBytes, PushOp,
    ValueOp, ValueStat, ValueVersion, WriteCondition, WriteOp, WriteOutcome,
};

pub const AHEAD: usize = 4;
/// Longer than a failover takes. A commit gets additional time according to its size.
pub const PIECE_TIME: Duration = Duration::from_secs(20);

/// A handle to a value in the global tier, which bypasses the cache.
#[derive(Clone)]
pub struct ValueDoor {
    global: Arc<dyn GlobalTier>,
    key: Arc<StateKey>,
}

impl ValueDoor {
    pub fn new(global: Arc<dyn GlobalTier>, key: StateKey) -> Self {
        Self { global, key: Arc::new(key) }
    }

    pub fn key(&self) -> &Arc<StateKey> {
        &self.key
    }

    fn to(&self) -> Destination {
        let deadline = Instant::now() + PIECE_TIME;
        Destination { key: self.key.clone(), proof: None, deadline }
    }

    /// Returns the value's metadata, or `None` if it does not exist.
    pub async fn stat(&self) -> Result<Option<ValueStat>, StateError> {
        match self.global.read(self.to(), ValueOp::Stat).await {
            Ok((OwnerAnswer::Stat(stat), _)) => Ok(Some(stat)),
            Ok(_) => Err(strange("it does not match the request")),
            Err(StateError::Refused(OpRefusal::Missing)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::stat`], but also requests a read lease for `node`, and returns its expiry if
    /// granted.
    pub async fn watch(
        &self,
        node: NodeId,
    ) -> Result<Option<(ValueStat, Option<Instant>)>, StateError> {
        let until = Instant::now() + PROMISE;
        match self.global.read(self.to(), ValueOp::Watch { node }).await {
            Ok((OwnerAnswer::Watched(stat), _)) => Ok(Some((stat, Some(until)))),
            Ok((OwnerAnswer::Stat(stat), _)) => Ok(Some((stat, None))),
            Ok(_) => Err(strange("it does not match the request")),
            Err(StateError::Refused(OpRefusal::Missing)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn delete(&self, only: WriteCondition) -> Result<WriteOutcome, StateError> {
        let deleted = self.global.write(self.to(), WriteOp::Delete { only }, Bytes::new()).await;
        deleted.map(|(_, written)| written)
    }

    /// Reads the first fragment of a range, at the value's current version.
    pub async fn first(&self, range: ByteExtent) -> Result<ValuePiece, StateError> {
        self.piece(range, None).await
    }

    /// Reads the rest of a range after its first `done` bytes, at version `at`.
    pub fn rest(&self, range: ByteExtent, done: u64, at: ValueVersion) -> ValuePieces {
        let end = range.off.saturating_add(range.len);
        let next = range.off.saturating_add(done);
        ValuePieces { door: self.clone(), at, next, end, coming: FuturesOrdered::new() }
    }

    /// Reads at most one fragment from the start of a range.
    async fn piece(
        &self,
        range: ByteExtent,
        at: Option<ValueVersion>,
    ) -> Result<ValuePiece, StateError> {
        let range = ByteExtent { off: range.off, len: range.len.min(room(range.off)) };
        let pull = PullOp { range, since: None, also: Vec::new(), at };
        let (answer, bytes) = self.global.read(self.to(), ValueOp::Pull(pull)).await?;
        let OwnerAnswer::Pulled(pulled) = answer else {
            return Err(strange("it does not match the request"));
        };
        if at.is_some_and(|at| at != pulled.version) {
            return Err(strange("it has the wrong version"));
        }
        let bytes = cut(&pulled, &bytes, range)?;
        Ok(ValuePiece { version: pulled.version, len: pulled.len, bytes })
    }

    /// Reads all of a range that fits into one fragment, at version `at`.
    async fn whole(self, range: ByteExtent, at: ValueVersion) -> Result<Bytes, StateError> {
        let mut got = BytesMut::new();
        while (got.len() as u64) < range.len {
            let done = got.len() as u64;
            let left = ByteExtent { off: range.off + done, len: range.len - done };
            let piece = self.piece(left, Some(at)).await?.bytes;
            if piece.is_empty() {
                return Err(strange("it has no bytes of a range within the value"));
            }
            // Fast path: one reply nearly always covers the range, and needs no copy.
            if done == 0 && piece.len() as u64 == range.len {
                return Ok(piece);
            }
            got.extend_from_slice(&piece);
        }
        Ok(got.freeze())
    }
}

/// Contiguous bytes of a value, with the value's version and length.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValuePiece {
    pub version: ValueVersion,
    /// The length of the whole value.
    pub len: u64,
    /// Empty only if the range has no bytes within the value.
    pub bytes: Bytes,
}

/// The remaining fragments of a range, in order.
pub struct ValuePieces {
    door: ValueDoor,
    at: ValueVersion,
    next: u64,
    end: u64,
    coming: FuturesOrdered<BoxFuture<'static, Result<Bytes, StateError>>>,
}

impl ValuePieces {
    /// Returns the next fragment, or `None` at the end. [`OpRefusal::Again`] means that the version
    /// is no longer available, and that the earlier fragments must be discarded.
    pub async fn next(&mut self) -> Option<Result<Bytes, StateError>> {
        while self.coming.len() < AHEAD && self.next < self.end {
            let len = room(self.next).min(self.end - self.next);
            let range = ByteExtent { off: self.next, len };
            self.coming.push_back(Box::pin(self.door.clone().whole(range, self.at)));
            self.next += len;
        }
        let piece = self.coming.next().await?;
        if piece.is_err() {
            self.next = self.end;
            self.coming = FuturesOrdered::new();
        }
        Some(piece)
    }
}

/// The largest fragment that can start at this offset, given that the primary sends whole chunks.
pub fn room(off: u64) -> u64 {
    MAX_PIECE as u64 - off % CHUNK
}

/// Extracts the contiguous bytes at the start of a range from a reply.
fn cut(pulled: &PulledBytes, bytes: &Bytes, range: ByteExtent) -> Result<Bytes, StateError> {
    let end = range.off.saturating_add(range.len).min(pulled.len).min(pulled.done);
    if end <= range.off {
        return Ok(Bytes::new());
    }
    let mut at = 0_u64;
    for extent in &pulled.extents {
        let stop = extent.end().ok_or_else(|| strange("an extent overflows"))?;
        if (extent.off..stop).contains(&range.off) {
            let size = |len: u64| usize::try_from(len).unwrap_or(usize::MAX);
            let from = size(at.saturating_add(range.off - extent.off));
            let to = from.saturating_add(size(end.min(stop) - range.off));
            if to > bytes.len() {
                break;
            }
            return Ok(bytes.slice(from..to));
        }
        at = at.saturating_add(extent.len);
    }
    Err(strange("it lacks bytes that it claims to contain"))
}

fn strange(how: &str) -> StateError {
    StateError::Unavailable(format!("the primary sent an invalid reply: {how}"))
}

/// How the written fragments are committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueCommit {
    /// Whether they replace the value. Otherwise they are written into the existing value.
    pub replace: bool,
    pub only: WriteCondition,
}

/// Stages fragments at the primary until [`ValueWriter::commit`] makes them visible. Dropping the
/// writer before that leaves the value unchanged and discards the staged bytes.
///
/// Each fragment comes with a guard `G`, which is dropped when the fragment's memory is released.
pub struct ValueWriter<G: Send + 'static> {
    door: ValueDoor,
    start: u64,
    next: u64,
    /// The latest fragment, which is sent with the commit unless another one follows.
    held: Option<(Bytes, G)>,
    /// The number of the push, once a fragment has been staged.
    staged: Option<u64>,
    going: JoinSet<Result<(), StateError>>,
}

impl<G: Send + 'static> ValueWriter<G> {
    /// Starts writing at offset `start`.
    pub fn new(door: ValueDoor, start: u64) -> Self {
        let going = JoinSet::new();
        Self { door, start, next: start, held: None, staged: None, going }
    }

    /// Writes the next 1 to [`MAX_PIECE`] bytes. Waits while [`MAX_FRAGMENTS_IN_FLIGHT`] fragments
    /// are in flight.
    pub async fn piece(&mut self, bytes: Bytes, guard: G) -> Result<(), StateError> {
        let Some((before, guard)) = self.held.replace((bytes, guard)) else { return Ok(()) };
        let extents = vec![ByteExtent { off: self.next, len: before.len() as u64 }];
        self.next = self.next.saturating_add(before.len() as u64);
        let door = self.door.clone();
        let Some(push) = self.staged else {
            // The number of the first write identifies the push.
            let stage = WriteOp::Stage { push: 0, extents };
            let (number, _) = door.global.write(door.to(), stage, before).await?;
            self.staged = Some(number);
            return Ok(());
        };
        while self.going.len() >= AHEAD {
            self.staged().await?;
        }
        let stage = async move {
            let stage = WriteOp::Stage { push, extents };
            let staged = door.global.write(door.to(), stage, before).await;
            drop(guard);
            staged.map(|_| ())
        };
        self.going.spawn_on(stage, &self.door.global.runtime());
        Ok(())
    }

    async fn staged(&mut self) -> Result<(), StateError> {
        match self.going.join_next().await {
            None => Ok(()),
            Some(Ok(staged)) => staged,
            Some(Err(_)) => {
                Err(StateError::Unavailable("the task that was sending a fragment failed".into()))
            }
        }
    }

    /// Makes the primary keep the staged bytes for another minute, while the next fragment is
    /// delayed.
    pub async fn keep(&self) -> Result<(), StateError> {
        let Some(push) = self.staged else { return Ok(()) };
        let stage = WriteOp::Stage { push, extents: Vec::new() };
        self.door.global.write(self.door.to(), stage, Bytes::new()).await.map(drop)
    }

    pub fn taken(&self) -> u64 {
        self.next - self.start + self.held.as_ref().map_or(0, |(held, _)| held.len() as u64)
    }

    /// Makes all fragments visible atomically.
    pub async fn commit(mut self, commit: ValueCommit) -> Result<WriteOutcome, StateError> {
        while !self.going.is_empty() {
            self.staged().await?;
        }
        let (last, _guard) = self.held.take().unzip();
        let last = last.unwrap_or_default();
        let len = last.len() as u64;
        let extents = match len {
            0 => Vec::new(),
            len => vec![ByteExtent { off: self.next, len }],
        };
        let push = PushOp {
            staged: self.staged,
            extents,
            len: commit.replace.then_some(self.next.saturating_add(len)),
            create: commit.replace,
            replace: commit.replace,
            only: commit.only,
        };
        let bytes = self.next.saturating_add(len) - self.start;
        let to = self.door.to().within(PIECE_TIME + commit_time(bytes));
        let (_, written) = self.door.global.write(to, WriteOp::Push(push), last).await?;
        self.staged = None;
        Ok(written)
    }
}

impl<G: Send + 'static> Drop for ValueWriter<G> {
    fn drop(&mut self) {
        if let Some(push) = self.staged {
            give_up(self.door.global.clone(), self.door.to(), push);
        }
    }
}

/// Tells the primary to discard a push's staged bytes. This is best effort: otherwise they count
/// against the user's quota for a minute, until they expire.
pub fn give_up(global: Arc<dyn GlobalTier>, to: Destination, push: u64) {
    global.runtime().spawn(async move {
        let _ = global.write(to, WriteOp::Unstage { push }, Bytes::new()).await;
    });
}

#[cfg(test)]
#[path = "stream_tests.rs"]
mod tests;
