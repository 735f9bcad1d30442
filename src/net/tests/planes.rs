//! The control plane's latency stays bounded under any data-plane load.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_wire::MalformedMessage;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::harness::{EXECUTORS, TestCa, TestNode, connect, note, test_deadline};
use crate::plane::Plane;
use crate::{Inbound, Peer, Replier, SendError, ServiceId};

/// A heartbeat that takes this long may trigger a leader election.
const MAX_HEARTBEAT_LATENCY: Duration = Duration::from_secs(1);
static CHUNK: [u8; 256 << 10] = [7; 256 << 10];

/// Counts messages, and responds to requests with the name of its thread.
#[derive(Default)]
struct ThreadEcho(AtomicUsize);

impl Inbound for ThreadEcho {
    fn message(&self, _: Peer, _: &[u8], _: Bytes) -> Result<(), MalformedMessage> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn request(&self, _: Peer, _: &[u8], _: Bytes, reply: Replier) -> Result<(), MalformedMessage> {
        let name = std::thread::current().name().unwrap_or_default().to_owned();
        reply.send(&note(0), name.into());
        Ok(())
    }
}

/// A node that responds to requests.
struct WorkingNode {
    node: TestNode,
    echo: Arc<ThreadEcho>,
}

impl WorkingNode {
    async fn pair() -> [Self; 2] {
        let authority = TestCa::new();
        let pair = [(1, 2), (2, 1)].map(|(me, peer)| {
            let node = TestNode::start(authority.setup(me, &[peer]));
            let echo = Arc::new(ThreadEcho::default());
            node.net.register(ServiceId::Consensus, echo.clone());
            node.net.register(ServiceId::Calls, echo.clone());
            Self { node, echo }
        });
        connect(&pair[0].node, &pair[1].node).await;
        pair
    }

    /// The thread of `other` that serves a request.
    async fn ask(&self, other: &Self, service: ServiceId) -> Bytes {
        self.node
            .net
            .request(other.node.id, service, &note(1), Bytes::new(), test_deadline())
            .await
            .unwrap()
            .body
    }

    fn fill_queue(&self, to: &Self) {
        let send = || self.node.net.send(to.node.id, ServiceId::Calls, &note(2), CHUNK[..].into());
        assert_eq!((0..100_000).find_map(|_| send().err()), Some(SendError::QueueFull(to.node.id)));
    }
}

/// Heartbeats in both directions, each right after the sender's queue of calls was filled.
async fn assert_timely_heartbeats([one, two]: &[WorkingNode; 2]) {
    for (from, to) in [(one, two), (two, one)].repeat(25) {
        from.fill_queue(to);
        timeout(MAX_HEARTBEAT_LATENCY, from.ask(to, ServiceId::Consensus))
            .await
            .expect("a heartbeat is late");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_are_timely_while_unread_streams_fill_the_window() {
    let pair = WorkingNode::pair().await;
    let [one, two] = &pair;
    let mut streams = Vec::new();
    for _ in 0..8 * EXECUTORS {
        streams.push(
            one.node
                .net
                .open_bulk(two.node.id, ServiceId::Blobs, &note(3), test_deadline())
                .await
                .unwrap(),
        );
    }
    let mut writers = JoinSet::new();
    for mut stream in streams {
        writers
            .spawn(async move { while stream.send.write_chunk(CHUNK[..].into()).await.is_ok() {} });
    }
    let link = one.node.net.shared.link(two.node.id).unwrap();
    let deadline = test_deadline();
    while link.data.iter().any(|data| data.conn.stats().udp_tx.bytes < 16 << 20) {
        assert!(Instant::now() < deadline, "the window was not filled");
        sleep(Duration::from_millis(10)).await;
    }
    assert_timely_heartbeats(&pair).await;
    assert!(writers.try_join_next().is_none(), "a stream has ended");
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_are_timely_while_the_data_plane_is_saturated() {
    let pair = WorkingNode::pair().await;
    let deadline = test_deadline();
    while pair.iter().any(|node| node.echo.0.load(Ordering::Relaxed) < 16) {
        assert!(Instant::now() < deadline, "the data stands still");
        assert_timely_heartbeats(&pair).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn when_one_connection_ends_all_are_made_again() {
    for plane in Plane::all(EXECUTORS) {
        let [one, two] = WorkingNode::pair().await;
        let link = one.node.net.shared.link(two.node.id).unwrap();
        link.conn(plane).close(0u32.into(), b"");
        let newer = |up: Peer| up.link > link.peer.link;
        one.node
            .wait_for_status(two.node.id, "up again", |status| status.up.is_some_and(newer))
            .await;
        assert!(Plane::all(EXECUTORS).all(|other| link.conn(other).close_reason().is_some()));
        assert_ne!(one.ask(&two, ServiceId::Consensus).await, "faasm-data");
        assert_eq!(one.ask(&two, ServiceId::Calls).await, "faasm-data");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_thread_that_waits_for_a_message_receives_it_by_itself() {
    let [one, two] = WorkingNode::pair().await;
    one.ask(&two, ServiceId::Calls).await;
    let (packets, over) = (two.node.net.packet_receiver(), Arc::new(AtomicBool::new(false)));
    let is_over = over.clone();
    // Each poll is short, like a worker's, because it stays with the executors that it chose first.
    let poll = move || {
        let until = Instant::now() + Duration::from_millis(5);
        packets.receive_until(until, || is_over.load(Ordering::Acquire))
    };
    let deadline = test_deadline();
    let waits = move || std::iter::repeat_with(poll).find(|met| *met || Instant::now() > deadline);
    let waiter = std::thread::Builder::new().name("waiter".to_owned()).spawn(waits).unwrap();
    while one.ask(&two, ServiceId::Calls).await != "waiter" {
        assert!(Instant::now() < deadline, "the executor's thread receives every packet");
    }
    over.store(true, Ordering::Release);
    assert_eq!(waiter.join().unwrap(), Some(true));
    assert_eq!(one.ask(&two, ServiceId::Calls).await, "faasm-data");
}
