//! Fencing at the primary of a key, independent of the holder's node. The requests simulate a
//! holder that has lost its lock without noticing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm::consensus::Consensus;
use faasm::id::CallId;
use faasm::state::global::{Destination, GlobalTier, StateError};
use faasm::wire::consensus::locks::{LockMode, LockProof};
use faasm::wire::state::shards::StateKey;
use faasm::wire::state::{
    ByteExtent, OpRejection, PullOp, PushOp, ValueOp, WriteCondition, WriteOp,
};
use faasm_testkit::cluster::{Cluster, wait_until};

fn key() -> Arc<StateKey> {
    Arc::new(StateKey { user: "alice".into(), key: "fenced".into() })
}

fn soon() -> Instant {
    Instant::now() + Duration::from_secs(20)
}

fn to(proof: Option<LockProof>) -> Destination {
    Destination { key: key(), proof, deadline: soon() }
}

async fn push(
    node: &Arc<dyn GlobalTier>,
    proof: Option<LockProof>,
    text: &'static str,
) -> Option<OpRejection> {
    let push = PushOp {
        staged: None,
        extents: vec![ByteExtent { off: 0, len: text.len() as u64 }],
        len: Some(text.len() as u64),
        create: true,
        replace: true,
        condition: WriteCondition::Any,
    };
    match node.write(to(proof), WriteOp::Push(push), Bytes::from(text)).await {
        Ok(_) => None,
        Err(StateError::Rejected(rejection)) => Some(rejection),
        Err(error) => panic!("{error}"),
    }
}

async fn read(node: &Arc<dyn GlobalTier>, proof: Option<LockProof>) -> Result<Bytes, StateError> {
    let range = ByteExtent { off: 0, len: 1 << 20 };
    let pull = ValueOp::Pull(PullOp { range, since: None, extra_chunks: Vec::new(), at: None });
    node.read(to(proof), pull).await.map(|(_, bytes)| bytes)
}

async fn lock(node: &Consensus, call: u128, mode: LockMode) -> LockProof {
    let grant = node.lock(&key(), mode, CallId(call), soon()).await.expect("the lock is free");
    LockProof { token: grant.token, mode, epoch: grant.epoch }
}

#[tokio::test(flavor = "multi_thread")]
async fn primaries_reject_stale_lock_holders_and_writers_without_the_lock() {
    let cluster = Cluster::builder().nodes(3).start().await;
    let global = |at: usize| cluster.node(at).handles().state.global();
    let consensus = |at: usize| cluster.node(at).handles().consensus.clone();
    let (one, two) = (global(0), global(1));
    assert_eq!(push(&one, None, "at first").await, None);

    let old = lock(&consensus(0), 1, LockMode::Write).await;
    assert_eq!(push(&one, Some(old), "by the first").await, None);
    assert_eq!(push(&two, None, "by nobody").await, Some(OpRejection::Locked));
    consensus(0).unlock(&key(), LockMode::Write, CallId(1)).expect("the lock should be held");

    let new = lock(&consensus(1), 2, LockMode::Write).await;
    assert!(new.token > old.token, "tokens should increase: {old:?}, {new:?}");
    // The new holder has not written yet. Its grant suffices, once the primary has learned of it.
    for at in 0..3 {
        let consensus = consensus(at);
        wait_until("the grant is known", || consensus.applied_index() >= new.token).await;
    }
    assert_eq!(push(&one, Some(old), "too late").await, Some(OpRejection::LockLost));
    assert_eq!(&read(&two, Some(new)).await.expect("the read should succeed")[..], b"by the first");
    consensus(1).unlock(&key(), LockMode::Write, CallId(2)).expect("the lock should be held");

    // The lock is free again. The primary remembers the last holder's token, even from a read.
    let late = read(&one, Some(old)).await;
    assert_eq!(late, Err(StateError::Rejected(OpRejection::LockLost)));
    // The lock has not been acquired since, and a request of the last holder is still in flight.
    for at in 0..3 {
        let consensus = consensus(at);
        wait_until("the release is known", || consensus.write_lock_token(&key()).is_none()).await;
    }
    assert_eq!(push(&two, None, "by nobody").await, None);
    assert_eq!(push(&two, Some(new), "too late").await, Some(OpRejection::LockLost));
    assert_eq!(&read(&one, None).await.expect("the read should succeed")[..], b"by nobody");
    let reader = lock(&consensus(2), 3, LockMode::Read).await;
    assert_eq!(push(&global(2), Some(reader), "by a reader").await, Some(OpRejection::ReadLock));
    assert_eq!(push(&one, Some(old), "too late").await, Some(OpRejection::LockLost));
    assert_eq!(&read(&one, None).await.expect("the read should succeed")[..], b"by nobody");
}
