//! Tests of first pulls, from the local replica or from replies that may be interrupted.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use faasm_net::ReplyBody;
use faasm_types::errno::Errno;
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    CHUNK, OwnerResponse, PullOp, ValueOp, ValueVersion, WriteOp, WriteOutcome, chunk_hash,
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::memory::Memory;
use super::{MappedValue, TierFixture, call, key, set_part};
use crate::access::{MissingValue, PushContent, ValuePart};
use crate::global::{Destination, GlobalTier, StateError};

const LEN: usize = (5 << 20) + 77;

/// The global tier as seen by a node that has a replica and an unreliable connection.
struct TierWithLocalReplica {
    owner: Arc<Memory>,
    stored: Mutex<Option<(ValueVersion, Vec<u8>)>>,
    /// Chunks from this one on cannot be read here.
    readable: AtomicUsize,
    /// The number of upcoming replies that are interrupted halfway.
    breaks: AtomicUsize,
}

impl GlobalTier for TierWithLocalReplica {
    fn runtime(&self) -> tokio::runtime::Handle {
        tokio::runtime::Handle::current()
    }

    fn read(
        &self,
        to: Destination,
        op: ValueOp,
    ) -> BoxFuture<'_, Result<(OwnerResponse, Bytes), StateError>> {
        self.owner.read(to, op)
    }

    fn write(
        &self,
        to: Destination,
        write: WriteOp,
        body: Bytes,
    ) -> BoxFuture<'_, Result<(u64, WriteOutcome), StateError>> {
        self.owner.write(to, write, body)
    }

    fn pull(
        &self,
        to: Destination,
        op: PullOp,
    ) -> BoxFuture<'_, Result<(OwnerResponse, ReplyBody), StateError>> {
        Box::pin(async move {
            let (answer, bytes) = self.read(to, ValueOp::Pull(op)).await?;
            let less = |left: usize| left.checked_sub(1);
            Ok(match self.breaks.try_update(Ordering::SeqCst, Ordering::SeqCst, less) {
                Ok(_) => {
                    (answer, ReplyBody::truncated(bytes.slice(..bytes.len() / 2), bytes.len()))
                }
                Err(_) => (answer, bytes.into()),
            })
        })
    }

    fn stored_version(&self, _: &StateKey) -> Option<(ValueVersion, u64)> {
        self.stored.lock().as_ref().map(|(version, bytes)| (*version, bytes.len() as u64))
    }

    fn read_stored(
        &self,
        _: (&StateKey, ValueVersion),
        chunks: Range<u64>,
        into: &mut [u8],
    ) -> Option<Vec<u128>> {
        let stored = self.stored.lock();
        let bytes = &stored.as_ref()?.1[(chunks.start * CHUNK) as usize..];
        let len = bytes.len().min(into.len());
        into.fill(0);
        into[..len].copy_from_slice(&bytes[..len]);
        let is_readable = chunks.end <= self.readable.load(Ordering::SeqCst) as u64;
        is_readable.then(|| into.chunks(CHUNK as usize).map(chunk_hash).collect())
    }
}

struct PullFixture {
    world: TierFixture,
    view: Arc<TierWithLocalReplica>,
}

impl PullFixture {
    /// Creates a value that is also in the local replica.
    fn new() -> Self {
        let world = TierFixture::new();
        let bytes: Vec<u8> = (0..LEN).map(|at| (at * 31 / 7) as u8).collect();
        world.memory.put(&key("k"), &bytes);
        let view = Arc::new(TierWithLocalReplica {
            owner: world.memory.clone(),
            stored: Mutex::new(Some((ValueVersion { generation: 1, seq: 1 }, bytes))),
            readable: AtomicUsize::new(usize::MAX),
            breaks: AtomicUsize::new(0),
        });
        Self { world, view }
    }

    /// Pulls on a new node, checks the bytes and that a push finds no changes, and returns the
    /// number of bytes that the primary sent.
    async fn first_pull(&self) -> Result<u64, Errno> {
        self.world.memory.moved();
        let host = call(&self.world.node_over(self.view.clone(), (1 << 40, 1 << 40), 16));
        let all = ValuePart { off: 0, len: u64::MAX };
        let value = host.open_value("k", MissingValue::Fail, Some(all)).await?;
        let (sent, _) = self.world.memory.moved();
        let mapped =
            MappedValue::part(value.clone(), ValuePart { len: value.size(), ..all }).await?;
        assert!(Some(mapped.peek()) == self.world.memory.bytes(&key("k")), "other bytes");
        host.push("k", PushContent::ChangedChunks).await?;
        assert_eq!(self.world.memory.moved(), (0, 0), "something was left to move");
        Ok(sent)
    }
}

#[tokio::test]
async fn the_primary_sends_only_what_the_local_replica_lacks() {
    let fixture = PullFixture::new();
    assert_eq!(fixture.first_pull().await, Ok(0));

    fixture.view.readable.store((4 << 20) / CHUNK as usize, Ordering::SeqCst);
    assert_eq!(fixture.first_pull().await, Ok((1 << 20) + 77));
    fixture.view.readable.store(usize::MAX, Ordering::SeqCst);

    let elsewhere = call(&fixture.world.node());
    set_part(&elsewhere, "k", 100, b"newer").await.unwrap();
    elsewhere.push("k", PushContent::ChangedChunks).await.unwrap();
    assert_eq!(fixture.first_pull().await, Ok(CHUNK));

    for len in [LEN + 100_000, 70_000] {
        fixture.world.memory.grow(&key("k"), len as u64);
        assert!(fixture.first_pull().await.unwrap() < 200_000, "with a length of {len}");
    }
}

#[tokio::test]
async fn the_local_replica_is_ignored_if_it_is_ahead_deleted_or_of_another_generation() {
    let fixture = PullFixture::new();
    let stored = |version| *fixture.view.stored.lock() = Some((version, vec![9; LEN]));
    stored(ValueVersion { generation: 1, seq: 2 });
    assert_eq!(fixture.first_pull().await, Ok(LEN as u64));

    stored(ValueVersion { generation: 1, seq: 1 });
    fixture.world.memory.delete(&key("k"));
    assert_eq!(fixture.first_pull().await, Err(Errno::NoEnt));
    fixture.world.memory.put(&key("k"), b"another");
    assert_eq!(fixture.first_pull().await, Ok(7));
}

#[tokio::test]
async fn a_pull_resumes_after_interrupted_replies() {
    let fixture = PullFixture::new();
    *fixture.view.stored.lock() = None;
    for breaks in 1..=2 {
        fixture.view.breaks.store(breaks, Ordering::SeqCst);
        let sent = fixture.first_pull().await.unwrap();
        assert!(sent > LEN as u64, "nothing broke off");
    }
}
