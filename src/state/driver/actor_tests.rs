use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use faasm_net::PeerSpec;
use faasm_types::id::{CallId, NodeId};
use faasm_wire::consensus::locks::{LockMode, LockProof};
use faasm_wire::state::shards::StateKey;
use faasm_wire::state::{
    CHUNK, ListValues, OpRejection, OwnerRequest, OwnerResponse, ValueOp, WriteId, WriteOp,
};
use futures_util::FutureExt;

use super::*;
use crate::driver::ShardInput;
use crate::global::{Destination, StateError};
use crate::test_nodes::{TIMEOUT, TestNode, TestNodes};

/// Large enough that the primary does not send the payload back to its writer.
const LARGE_WRITE: usize = 32 << 10;

impl TestNode {
    fn panic(&self) {
        assert!(self.state.driver_handle().try_send(ShardInput::Panic));
    }

    async fn append(&self, key: &str, what: &[u8], time: Duration) -> Result<(), StateError> {
        let what = Bytes::copy_from_slice(what);
        let written =
            self.state.global().write(destination(key, time), WriteOp::Append, what).await;
        written.map(drop)
    }

    /// Takes the global write lock for a call that never releases it, and uses it at the primary.
    async fn lock(&self, key: &str) {
        let mut to = destination(key, TIMEOUT);
        let locked = self.consensus.lock(&to.key, LockMode::Write, CallId::random(), to.deadline);
        let grant = locked.await.unwrap();
        to.proof =
            Some(LockProof { token: grant.token, epoch: grant.epoch, mode: LockMode::Write });
        self.state.global().read(to, ValueOp::Stat).await.unwrap();
    }

    async fn appended(&self, key: &str) -> Bytes {
        let all = ValueOp::Appended { limit: u64::MAX, off: 0, at: None };
        self.state.global().read(destination(key, TIMEOUT), all).await.unwrap().1
    }
}

fn destination(key: &str, time: Duration) -> Destination {
    let key = StateKey { user: "alice".into(), key: key.into() };
    Destination { key: Arc::new(key), proof: None, deadline: Instant::now() + time }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_driver_restarts_a_limited_number_of_times_and_keeps_acknowledged_writes() {
    let nodes = TestNodes::start(1).await;
    let node = &nodes.all[0];
    let mut acknowledged = BytesMut::new();
    for restart in 0..=MAX_RESTARTS {
        for number in 0..20_u32 {
            let what = [restart.to_le_bytes(), number.to_le_bytes()].concat();
            node.append("log", &what, TIMEOUT).await.unwrap();
            acknowledged.extend_from_slice(&what);
            // The next one waits behind it.
            if number == 10 && restart < MAX_RESTARTS {
                node.panic();
            }
        }
        assert_eq!(node.appended("log").await, acknowledged, "after restart {restart}");
        assert_eq!(node.state.failure(), None);
    }
    node.panic();
    let error = node.append("log", b"x", Duration::from_secs(3)).await.unwrap_err();
    assert!(error.to_string().contains("panicked 4 times: injected panic"), "{error}");
    let reason = node.state.failure().unwrap();
    assert!(reason.starts_with("the shard driver panicked 4 times"), "{reason}");
    let list = ListValues { user: String::new(), prefix: String::new(), after: None, limit: 1 };
    let (values, shards) = node.state.list(list, Instant::now() + TIMEOUT).await;
    assert_eq!((values.len(), shards), (0, 0), "a listing should not wait for a failed driver");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_the_watchers_stops_the_driver() {
    let nodes = TestNodes::start(1).await;
    let node = &nodes.all[0];
    node.append("log", b"x", TIMEOUT).await.unwrap();
    node.state.driver_handle().watcher_panic().notify_one();
    let until = Instant::now() + TIMEOUT;
    while node.state.driver_handle().try_send(ShardInput::TableChanged) {
        assert!(Instant::now() < until, "the driver's inbox did not close");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let reason = node.state.failure().unwrap();
    assert!(reason.contains("watchers panicked") && reason.contains("injected"), "{reason}");
    let error = node.append("log", b"y", Duration::from_secs(1)).await.unwrap_err();
    assert!(error.to_string().contains(&reason), "{error}");
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resent_write_gets_its_outcome_although_the_value_is_now_locked() {
    let nodes = TestNodes::start(1).await;
    let (node, to) = (&nodes.all[0], destination("log", TIMEOUT));
    let body = Bytes::from_static(b"once");
    let global = node.state.global();
    let written = global.write(destination("log", TIMEOUT), WriteOp::Append, body.clone());
    let (number, outcome) = written.await.unwrap();
    node.lock("log").await;
    let send = async |number| {
        let session = node.consensus.own_session().unwrap();
        let id = WriteId { session, number, acknowledged_below: number };
        let op = ValueOp::Write { id, write: WriteOp::Append };
        let request = OwnerRequest { key: (*to.key).clone(), proof: None, op, wait_ms: 10_000 };
        node.state.driver_handle().request(request, body.clone(), to.deadline).await.0
    };
    assert_eq!(send(number).await, OwnerResponse::Written(outcome));
    assert_eq!(send(number + 1).await, OwnerResponse::Rejected(OpRejection::Locked));
    assert_eq!(node.appended("log").await, body);
    nodes.stop().await;
}

/// The client cannot tell whether a failed attempt will reach the primary after the lock is released.
#[tokio::test(flavor = "multi_thread")]
async fn a_write_to_a_locked_value_is_indeterminate_after_an_unanswered_attempt() {
    let nodes = TestNodes::start(3).await;
    nodes.all[0].append("log", b"x", TIMEOUT).await.unwrap();
    let shard = destination("log", TIMEOUT).key.shard();
    // A shard that was created before all nodes had a session may still move.
    let until = Instant::now() + TIMEOUT;
    let settled = |node: &TestNode| {
        let entry = node.consensus.shard(shard)?;
        (entry.in_sync.len() == 3 && entry.owner == entry.targets[0]).then_some(entry.owner)
    };
    let primary = loop {
        if let Some(primary) = settled(&nodes.all[0])
            && nodes.all.iter().all(|node| settled(node) == Some(primary))
        {
            break primary;
        }
        assert!(Instant::now() < until, "the shard did not settle");
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let writer = &nodes.all[usize::from(primary == NodeId(1))];
    writer.append("log", b"x", TIMEOUT).await.unwrap();
    writer.lock("log").await;
    let rejected = writer.append("log", b"y", TIMEOUT).await;
    assert_eq!(rejected, Err(StateError::Rejected(OpRejection::Locked)));

    // The first poll makes the first attempt, which fails because the primary is not a peer.
    let peers =
        (1..).zip(&nodes.all).map(|(id, at)| PeerSpec::new(NodeId(id), at.net.local_addr()));
    writer.net.set_peers(peers.clone().filter(|peer| peer.node != primary).collect());
    let mut write = Box::pin(writer.append("log", b"z", TIMEOUT));
    assert_eq!(write.as_mut().now_or_never(), None);
    writer.net.set_peers(peers.collect());
    let written = write.await;
    let Err(StateError::Indeterminate(reason)) = written else { panic!("{written:?}") };
    assert!(reason.contains("global write lock"), "{reason}");
    nodes.stop().await;
}

/// Appends to a value until `until`, and returns the acknowledged bytes.
async fn write(node: usize, nodes: Arc<TestNodes>, key: String, until: Instant) -> Bytes {
    let mut acknowledged = BytesMut::new();
    for number in 0_u64.. {
        if Instant::now() >= until {
            break;
        }
        let what = number.to_le_bytes();
        nodes.all[node].append(&key, &what, TIMEOUT).await.unwrap();
        acknowledged.extend_from_slice(&what);
    }
    acknowledged.freeze()
}

#[tokio::test(flavor = "multi_thread")]
async fn replication_continues_while_drivers_panic() {
    let nodes = Arc::new(TestNodes::start(3).await);
    nodes.all[0].append("first", b"x", TIMEOUT).await.unwrap();
    let until = Instant::now() + Duration::from_secs(8);
    let writers: Vec<_> = (0..12)
        .map(|writer| {
            let key = format!("log {writer}");
            let written = tokio::spawn(write(writer % 3, nodes.clone(), key.clone(), until));
            (key, written)
        })
        .collect();
    for turn in 0..6 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        nodes.all[turn % 3].panic();
    }
    for (key, written) in writers {
        let acknowledged = written.await.unwrap();
        assert!(!acknowledged.is_empty());
        let found = nodes.all[0].appended(&key).await;
        assert_eq!(found, acknowledged, "{key}: each append should appear once, in order");
    }
    assert!(nodes.all.iter().all(|node| node.state.failure().is_none()));
    Arc::into_inner(nodes).unwrap().stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_agree_after_large_writes_are_cancelled_in_flight() {
    let nodes = TestNodes::start(3).await;
    nodes.all[0].append("log", &[0; LARGE_WRITE], TIMEOUT).await.unwrap();
    let mut acknowledged = vec![0];
    for (turn, node) in (1..=12).step_by(2).zip(nodes.all.iter().cycle()) {
        // It is sent by its first poll.
        let _ = node.append("log", &[turn; LARGE_WRITE], TIMEOUT).now_or_never();
        node.append("log", &[turn + 1; LARGE_WRITE], TIMEOUT).await.unwrap();
        acknowledged.push(turn + 1);
    }
    let all = nodes.all[0].appended("log").await;
    assert!(all.chunks(LARGE_WRITE).all(|write| write == [write[0]; LARGE_WRITE]));
    let (kept, cancelled): (Vec<u8>, Vec<u8>) =
        all.iter().step_by(LARGE_WRITE).partition(|it| *it % 2 == 0);
    assert_eq!(kept, acknowledged);
    assert!(cancelled.len() > 2, "only these cancelled writes arrived: {cancelled:?}");
    let (key, until) = (destination("log", TIMEOUT).key, Instant::now() + TIMEOUT);
    for node in &nodes.all {
        let store = node.state.driver_handle().store().unwrap();
        let mut bytes = vec![0; all.len()];
        let mut read = || {
            let (version, _) = store.stored_version(&key).filter(|it| it.1 == all.len() as u64)?;
            store.read_stored((&key, version), 0..all.len() as u64 / CHUNK, &mut bytes)
        };
        while read().is_none() {
            assert!(Instant::now() < until, "a replica did not catch up");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        assert!(bytes == all);
    }
    nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_do_not_wait_for_a_commit_and_do_not_see_its_writes() {
    let nodes = TestNodes::start(1).await;
    let node = &nodes.all[0];
    node.append("log", b"old", TIMEOUT).await.unwrap();
    node.append("other", b"other", TIMEOUT).await.unwrap();
    let store = node.state.driver_handle().store().unwrap();
    let (stalled, has_stalled) = tokio::sync::oneshot::channel();
    let (resume, resumed) = std::sync::mpsc::channel::<()>();
    let slow_disk = std::thread::spawn(move || {
        let _stall = store.stall_commits();
        stalled.send(()).unwrap();
        resumed.recv().unwrap_err();
    });
    has_stalled.await.unwrap();

    let mut write = Box::pin(node.append("log", b"new", TIMEOUT));
    let mut held_back = Box::pin(node.append("other", b"!", TIMEOUT));
    let pause = Duration::from_millis(200);
    assert!(tokio::time::timeout(pause, &mut write).await.is_err(), "the disk has stalled");
    assert!(tokio::time::timeout(pause, &mut held_back).await.is_err(), "the disk has stalled");
    assert_eq!(node.appended("other").await, "other");
    assert_eq!(node.appended("log").await, "old");

    drop(resume);
    slow_disk.join().unwrap();
    write.await.unwrap();
    held_back.await.unwrap();
    assert_eq!(node.appended("log").await, "oldnew");
    assert_eq!(node.appended("other").await, "other!");
    nodes.stop().await;
}
