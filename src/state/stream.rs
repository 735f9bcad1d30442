//! Streams values of any size in fragments. A read sees a single version, and a write becomes
//! visible atomically. At most [`MAX_FRAGMENTS_IN_FLIGHT`] fragments of a value are in memory.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use faasm_types::id::NodeId;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    ByteExtent, CHUNK, MAX_FRAGMENT, OpRejection, OwnerResponse, PullOp, PulledBytes, PushOp,
    READ_LEASE_DURATION, ValueOp, ValueStat, ValueVersion, WriteCondition, WriteOp, WriteOutcome,
};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use tokio::task::JoinSet;

use super::global::{Destination, GlobalTier, StateError, commit_time};

pub const MAX_FRAGMENTS_IN_FLIGHT: usize = 4;
/// Longer than a failover takes. A commit gets additional time according to its size.
pub const FRAGMENT_TIMEOUT: Duration = Duration::from_secs(20);

/// A handle to a value in the global tier, which bypasses the cache.
#[derive(Clone)]
pub struct GlobalValue {
    pub(super) global: Arc<dyn GlobalTier>,
    key: Arc<StateKey>,
}

impl GlobalValue {
    pub fn new(global: Arc<dyn GlobalTier>, key: StateKey) -> Self {
        Self { global, key: Arc::new(key) }
    }

    pub fn key(&self) -> &Arc<StateKey> {
        &self.key
    }

    pub(super) fn destination(&self) -> Destination {
        let deadline = Instant::now() + FRAGMENT_TIMEOUT;
        Destination { key: self.key.clone(), proof: None, deadline }
    }

    /// Returns the value's metadata, or `None` if it does not exist.
    pub async fn stat(&self) -> Result<Option<ValueStat>, StateError> {
        match self.global.read(self.destination(), ValueOp::Stat).await {
            Ok((OwnerResponse::Stat(stat), _)) => Ok(Some(stat)),
            Ok(_) => Err(invalid_reply("it does not match the request")),
            Err(StateError::Rejected(OpRejection::Missing)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Like [`Self::stat`], but also requests a read lease for `node`, and returns its expiry if
    /// granted.
    pub async fn watch(
        &self,
        node: NodeId,
    ) -> Result<Option<(ValueStat, Option<Instant>)>, StateError> {
        let until = Instant::now() + READ_LEASE_DURATION;
        match self.global.read(self.destination(), ValueOp::LeasedStat { node }).await {
            Ok((OwnerResponse::LeasedStat(stat), _)) => Ok(Some((stat, Some(until)))),
            Ok((OwnerResponse::Stat(stat), _)) => Ok(Some((stat, None))),
            Ok(_) => Err(invalid_reply("it does not match the request")),
            Err(StateError::Rejected(OpRejection::Missing)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    pub async fn delete(&self, condition: WriteCondition) -> Result<WriteOutcome, StateError> {
        self.write(WriteOp::Delete { condition }, Bytes::new()).await
    }

    /// Performs one write, whose body has at most [`MAX_FRAGMENT`] bytes.
    pub async fn write(&self, op: WriteOp, body: Bytes) -> Result<WriteOutcome, StateError> {
        self.global.write(self.destination(), op, body).await.map(|(_, written)| written)
    }

    /// Appends one element of at most [`MAX_FRAGMENT`] bytes, creating the value if necessary.
    pub async fn append(&self, element: Bytes) -> Result<WriteOutcome, StateError> {
        self.write(WriteOp::Append, element).await
    }

    /// Reads the first fragment of a range, at the value's current version.
    pub async fn read_first(&self, range: ByteExtent) -> Result<ValueFragment, StateError> {
        self.read_fragment(range, None).await
    }

    /// Reads the rest of a range after its first `done` bytes, at this version.
    pub fn read_rest(&self, range: ByteExtent, done: u64, version: ValueVersion) -> ValueFragments {
        let end = range.off.saturating_add(range.len);
        let next = range.off.saturating_add(done);
        ValueFragments { value: self.clone(), version, next, end, in_flight: FuturesOrdered::new() }
    }

    /// Reads at most one fragment from the start of a range.
    async fn read_fragment(
        &self,
        range: ByteExtent,
        at: Option<ValueVersion>,
    ) -> Result<ValueFragment, StateError> {
        let range = ByteExtent { off: range.off, len: range.len.min(max_fragment_len(range.off)) };
        let pull = PullOp { range, since: None, extra_chunks: Vec::new(), at };
        let (reply, bytes) = self.global.read(self.destination(), ValueOp::Pull(pull)).await?;
        let OwnerResponse::Pulled(pulled) = reply else {
            return Err(invalid_reply("it does not match the request"));
        };
        if at.is_some_and(|at| at != pulled.version) {
            return Err(invalid_reply("it has the wrong version"));
        }
        let bytes = extract_range(&pulled, &bytes, range)?;
        Ok(ValueFragment { version: pulled.version, len: pulled.len, bytes })
    }

    /// Reads all of a range that fits into one fragment, at version `at`.
    async fn read_exact(self, range: ByteExtent, at: ValueVersion) -> Result<Bytes, StateError> {
        let mut buffer = BytesMut::new();
        while (buffer.len() as u64) < range.len {
            let done = buffer.len() as u64;
            let remaining = ByteExtent { off: range.off + done, len: range.len - done };
            let fragment = self.read_fragment(remaining, Some(at)).await?.bytes;
            if fragment.is_empty() {
                return Err(invalid_reply("it has no bytes of a range within the value"));
            }
            // Fast path: one reply nearly always covers the range, and needs no copy.
            if done == 0 && fragment.len() as u64 == range.len {
                return Ok(fragment);
            }
            buffer.extend_from_slice(&fragment);
        }
        Ok(buffer.freeze())
    }
}

/// Contiguous bytes of a value, with the value's version and length.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ValueFragment {
    pub version: ValueVersion,
    /// The length of the whole value.
    pub len: u64,
    /// Empty only if the range has no bytes within the value.
    pub bytes: Bytes,
}

/// The remaining fragments of a range, in order.
pub struct ValueFragments {
    value: GlobalValue,
    version: ValueVersion,
    next: u64,
    end: u64,
    in_flight: FuturesOrdered<BoxFuture<'static, Result<Bytes, StateError>>>,
}

impl ValueFragments {
    /// Returns the next fragment, or `None` at the end. [`OpRejection::Retry`] means that the version
    /// is no longer available, and that the earlier fragments must be discarded.
    pub async fn next(&mut self) -> Option<Result<Bytes, StateError>> {
        while self.in_flight.len() < MAX_FRAGMENTS_IN_FLIGHT && self.next < self.end {
            let len = max_fragment_len(self.next).min(self.end - self.next);
            let range = ByteExtent { off: self.next, len };
            self.in_flight.push_back(Box::pin(self.value.clone().read_exact(range, self.version)));
            self.next += len;
        }
        let fragment = self.in_flight.next().await?;
        if fragment.is_err() {
            self.next = self.end;
            self.in_flight = FuturesOrdered::new();
        }
        Some(fragment)
    }
}

/// The largest fragment that can start at this offset, given that the primary sends whole chunks.
pub fn max_fragment_len(off: u64) -> u64 {
    MAX_FRAGMENT as u64 - off % CHUNK
}

/// Extracts the contiguous bytes at the start of a range from a reply.
fn extract_range(
    pulled: &PulledBytes,
    bytes: &Bytes,
    range: ByteExtent,
) -> Result<Bytes, StateError> {
    let end = range.off.saturating_add(range.len).min(pulled.len).min(pulled.next_offset);
    if end <= range.off {
        return Ok(Bytes::new());
    }
    let mut body_offset = 0_u64;
    for extent in &pulled.extents {
        let stop = extent.end().ok_or_else(|| invalid_reply("an extent overflows"))?;
        if (extent.off..stop).contains(&range.off) {
            let size = |len: u64| usize::try_from(len).unwrap_or(usize::MAX);
            let from = size(body_offset.saturating_add(range.off - extent.off));
            let to = from.saturating_add(size(end.min(stop) - range.off));
            if to > bytes.len() {
                break;
            }
            return Ok(bytes.slice(from..to));
        }
        body_offset = body_offset.saturating_add(extent.len);
    }
    Err(invalid_reply("it lacks bytes that it claims to contain"))
}

fn invalid_reply(problem: &str) -> StateError {
    StateError::Unavailable(format!("the primary sent an invalid reply: {problem}"))
}

/// How the written fragments are committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ValueCommit {
    /// Whether they replace the value. Otherwise they are written into the existing value.
    pub replace: bool,
    pub condition: WriteCondition,
}

/// Stages fragments at the primary until [`ValueWriter::commit`] makes them visible. Dropping the
/// writer before that leaves the value unchanged and discards the staged bytes.
///
/// Each fragment comes with a guard `G`, which is dropped when the fragment's memory is released.
pub struct ValueWriter<G: Send + 'static> {
    value: GlobalValue,
    start: u64,
    next: u64,
    /// The latest fragment, which is sent with the commit unless another one follows.
    last: Option<(Bytes, G)>,
    /// The number of the push, once a fragment has been staged.
    push: Option<u64>,
    in_flight: JoinSet<Result<(), StateError>>,
}

impl<G: Send + 'static> ValueWriter<G> {
    /// Starts writing at offset `start`.
    pub fn new(value: GlobalValue, start: u64) -> Self {
        let in_flight = JoinSet::new();
        Self { value, start, next: start, last: None, push: None, in_flight }
    }

    /// Writes the next 1 to [`MAX_FRAGMENT`] bytes. Waits while [`MAX_FRAGMENTS_IN_FLIGHT`] fragments
    /// are in flight.
    pub async fn write_fragment(&mut self, bytes: Bytes, guard: G) -> Result<(), StateError> {
        let Some(previous) = self.last.replace((bytes, guard)) else { return Ok(()) };
        self.stage(previous).await
    }

    async fn stage(&mut self, (previous, guard): (Bytes, G)) -> Result<(), StateError> {
        let extents = vec![ByteExtent { off: self.next, len: previous.len() as u64 }];
        self.next = self.next.saturating_add(previous.len() as u64);
        let value = self.value.clone();
        let Some(push) = self.push else {
            // The number of the first write identifies the push.
            let stage = WriteOp::Stage { push: 0, extents };
            let (number, _) = value.global.write(value.destination(), stage, previous).await?;
            self.push = Some(number);
            return Ok(());
        };
        while self.in_flight.len() >= MAX_FRAGMENTS_IN_FLIGHT {
            self.wait_for_one().await?;
        }
        let stage = async move {
            let staged = value.write(WriteOp::Stage { push, extents }, previous).await;
            drop(guard);
            staged.map(|_| ())
        };
        self.in_flight.spawn_on(stage, &self.value.global.runtime());
        Ok(())
    }

    async fn wait_for_one(&mut self) -> Result<(), StateError> {
        match self.in_flight.join_next().await {
            None => Ok(()),
            Some(Ok(staged)) => staged,
            Some(Err(_)) => {
                Err(StateError::Unavailable("the task that was sending a fragment failed".into()))
            }
        }
    }

    /// Makes the primary keep the staged bytes for another minute, while the next fragment is
    /// delayed.
    pub async fn keep_alive(&self) -> Result<(), StateError> {
        let Some(push) = self.push else { return Ok(()) };
        let stage = WriteOp::Stage { push, extents: Vec::new() };
        self.value.write(stage, Bytes::new()).await.map(drop)
    }

    pub fn bytes_written(&self) -> u64 {
        self.next - self.start + self.last.as_ref().map_or(0, |(held, _)| held.len() as u64)
    }

    /// Makes all fragments visible atomically.
    pub async fn commit(self, commit: ValueCommit) -> Result<WriteOutcome, StateError> {
        self.commit_with_header(commit, &[]).await
    }

    /// Like [`Self::commit`], and writes `header` at offset 0 in the same step. It may overwrite
    /// any fragment except the last.
    pub async fn commit_with_header(
        mut self,
        commit: ValueCommit,
        header: &[u8],
    ) -> Result<WriteOutcome, StateError> {
        debug_assert!(header.len() as u64 <= self.next, "the header overlaps the last fragment");
        if let Some(last) = self.last.take_if(|(last, _)| last.len() + header.len() > MAX_FRAGMENT)
        {
            self.stage(last).await?;
        }
        while !self.in_flight.is_empty() {
            self.wait_for_one().await?;
        }
        let (last, _guard) = self.last.take().unzip();
        let last = last.unwrap_or_default();
        let len = last.len() as u64;
        let extents =
            [ByteExtent { off: 0, len: header.len() as u64 }, ByteExtent { off: self.next, len }];
        let extents = extents.into_iter().filter(|extent| extent.len > 0).collect();
        let body = if header.is_empty() { last } else { [header, &last].concat().into() };
        let push = PushOp {
            staged: self.push,
            extents,
            len: commit.replace.then_some(self.next.saturating_add(len)),
            create: commit.replace,
            replace: commit.replace,
            condition: commit.condition,
        };
        let bytes = self.next.saturating_add(len) - self.start;
        let to = self.value.destination().with_min_timeout(FRAGMENT_TIMEOUT + commit_time(bytes));
        let (_, written) = self.value.global.write(to, WriteOp::Push(push), body).await?;
        self.push = None;
        Ok(written)
    }
}

impl<G: Send + 'static> Drop for ValueWriter<G> {
    fn drop(&mut self) {
        if let Some(push) = self.push {
            unstage(self.value.global.clone(), self.value.destination(), push);
        }
    }
}

/// Tells the primary to discard a push's staged bytes. This is best effort: otherwise they count
/// against the user's quota for a minute, until they expire.
pub fn unstage(global: Arc<dyn GlobalTier>, to: Destination, push: u64) {
    global.runtime().spawn(async move {
        let _ = global.write(to, WriteOp::Unstage { push }, Bytes::new()).await;
    });
}

#[cfg(test)]
#[path = "stream_tests.rs"]
mod tests;
