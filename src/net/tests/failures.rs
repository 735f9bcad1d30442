//! Nodes that crash, restart, stop responding or fail internally.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::MalformedMessage;
use tokio::runtime::Runtime;

use super::harness::{TestCa, TestNode, TestRelay, connect, introduce, note, test_deadline};
use crate::peers::message::PeerMsg;
use crate::{BulkStream, Inbound, NetSetup, Peer, Replier, RequestError, SendError, ServiceId};

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);

/// Longer than any test waits, so that nothing is noticed by this timeout.
const NEVER: Duration = Duration::from_secs(60);

/// A node on its own runtime, so that it can be killed without closing its connections.
struct KillableNode {
    node: TestNode,
    runtime: Runtime,
}

impl KillableNode {
    fn start(setup: NetSetup) -> Self {
        let runtime = Runtime::new().unwrap();
        let node = {
            let _entered = runtime.enter();
            TestNode::start(setup)
        };
        Self { node, runtime }
    }

    /// `held` is whatever else the test holds of the node.
    async fn kill(self, held: impl Send + 'static) {
        let Self { node, runtime } = self;
        let killed = tokio::task::spawn_blocking(move || {
            runtime.shutdown_timeout(Duration::from_secs(5));
            drop((node, held));
        });
        killed.await.unwrap();
    }
}

/// The setup of the same node's next incarnation, at the same address.
fn next_incarnation(old: &NetSetup, at: &TestNode) -> NetSetup {
    let incarnation = Incarnation(old.incarnation.0 + 1);
    NetSetup { incarnation, listen: at.net.local_addr(), ..old.clone() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_node_is_connected_again_without_waiting_for_silence() {
    let authority = TestCa::new();
    // Restart the dialer, and the acceptor.
    for (stays, dies) in [(2, 1), (1, 2)] {
        let mut setup = authority.setup(stays, &[dies]);
        setup.options.silence = NEVER;
        let stays = TestNode::start(setup);
        let mut setup = authority.setup(dies, &[stays.id.0]);
        setup.options.silence = NEVER;
        let mut dies = KillableNode::start(setup.clone());
        let id = dies.node.id;
        connect(&stays, &dies.node).await;
        let before = stays.wait_until_up(id).await;

        let net = stays.net.clone();
        let pending = tokio::spawn(async move {
            net.request(id, ServiceId::Calls, &note(1), Bytes::new(), test_deadline()).await
        });
        let unanswered = dies.node.next_request().await;
        let next = next_incarnation(&setup, &dies.node);
        dies.kill(unanswered).await;
        let again = TestNode::start(next);
        introduce(&stays, &again);

        assert_eq!(pending.await.unwrap().unwrap_err(), RequestError::Lost(id));
        let newer = |up: &Peer| up.incarnation == Incarnation(2);
        let status =
            stays.wait_for_status(id, "back", |status| status.up.as_ref().is_some_and(newer)).await;
        assert!(status.up.unwrap().link > before.link);
        again.wait_until_up(stays.id).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_cut_off_is_down_after_silence_and_up_when_the_path_is_back() {
    const SILENCE: Duration = Duration::from_millis(600);
    let authority = TestCa::new();
    let [mut one, mut two] = [authority.setup(1, &[2]), authority.setup(2, &[1])];
    for setup in [&mut one, &mut two] {
        setup.options.silence = SILENCE;
        setup.options.keep_alive = Duration::from_millis(100);
    }
    let (one, two) = (TestNode::start(one), TestNode::start(two));
    let relay = TestRelay::to(two.net.local_addr()).await;
    one.net.set_peer_addr(TWO, relay.addr);
    one.net.open();
    two.net.open();
    let before = (one.wait_until_up(TWO).await, two.wait_until_up(ONE).await);

    relay.set_partitioned(true);
    let cut = Instant::now();
    one.wait_for_error(TWO, "n2 is not responding").await;
    two.wait_for_error(ONE, "n1 is not responding").await;
    // A keep-alive may have been on its way when the path was cut.
    assert!(cut.elapsed() >= SILENCE - Duration::from_millis(150), "{:?}", cut.elapsed());
    let error = one.net.send(TWO, ServiceId::Calls, &note(1), Bytes::new()).unwrap_err();
    assert!(matches!(error, SendError::Down(TWO, _)), "{error}");

    relay.set_partitioned(false);
    assert!(one.wait_until_up(TWO).await.link > before.0.link);
    assert!(two.wait_until_up(ONE).await.link > before.1.link);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_round_trip_does_not_delay_the_detection_of_silence() {
    const ROUND_TRIP: Duration = Duration::from_millis(600);
    let authority = TestCa::new();
    let [mut one, mut two] = [authority.setup(1, &[2]), authority.setup(2, &[1])];
    for setup in [&mut one, &mut two] {
        setup.options.silence = Duration::from_millis(800);
        setup.options.keep_alive = Duration::from_millis(100);
    }
    let (one, two) = (TestNode::start(one), TestNode::start(two));
    let relay = TestRelay::with_delay(two.net.local_addr(), ROUND_TRIP).await;
    one.net.set_peer_addr(TWO, relay.addr);
    one.net.open();
    two.net.open();
    one.wait_until_up(TWO).await;

    relay.set_partitioned(true);
    let cut = Instant::now();
    one.wait_for_error(TWO, "n2 is not responding").await;
    // QUIC's own timeout is longer than three round trips.
    assert!(cut.elapsed() < 3 * ROUND_TRIP, "{:?}", cut.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_queue_rejects_messages_until_the_peer_has_read() {
    let authority = TestCa::new();
    let mut setup = authority.setup(1, &[2]);
    setup.options.queue_bytes = 3 << 20;
    setup.options.silence = NEVER;
    let one = TestNode::start(setup);
    let mut setup = authority.setup(2, &[1]);
    setup.options.silence = NEVER;
    let mut two = TestNode::start(setup);
    let relay = TestRelay::to(two.net.local_addr()).await;
    one.net.set_peer_addr(TWO, relay.addr);
    one.net.open();
    two.net.open();
    one.wait_until_up(TWO).await;
    two.wait_until_up(ONE).await;

    relay.set_partitioned(true);
    let body = Bytes::from(vec![1; 64 << 10]);
    let send = |number| one.net.send(TWO, ServiceId::Calls, &note(number), body.clone());
    let sent = (0..10_000).find(|number| match send(*number) {
        Ok(()) => false,
        Err(error) => {
            assert_eq!(error, SendError::QueueFull(TWO));
            true
        }
    });
    let sent = sent.expect("the queue took 600 MB");
    // Other services have queues of their own.
    one.net.send(TWO, ServiceId::Consensus, &note(0), Bytes::new()).unwrap();
    relay.set_partitioned(false);
    let mut calls = 0;
    while calls < sent {
        let (_, got, bytes) = two.next_message().await;
        if bytes.is_empty() {
            continue;
        }
        assert_eq!((got, bytes.len()), (note(calls), body.len()));
        calls += 1;
    }
    send(sent).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peers_actor_that_fails_is_restarted_and_the_peers_connect_again() {
    let (one, two) = TestCa::new().pair().await;
    let before = (one.wait_until_up(TWO).await, two.wait_until_up(ONE).await);
    for (node, peer, before) in [(&one, TWO, before.0), (&two, ONE, before.1)] {
        let before = before.link;
        node.net.shared.notify(peer, PeerMsg::Panic);
        let newer = |up: &Peer| up.link > before;
        node.wait_for_status(peer, "up again", |status| status.up.as_ref().is_some_and(newer))
            .await;
    }
    two.wait_until_up(ONE).await;
    one.wait_until_up(TWO).await;
}

/// Panics on every one-way message.
struct PanickingReceiver;

impl Inbound for PanickingReceiver {
    fn message(&self, _: Peer, _: &[u8], _: Bytes) -> Result<(), MalformedMessage> {
        panic!("asked to")
    }
    fn request(&self, _: Peer, _: &[u8], _: Bytes, _: Replier) -> Result<(), MalformedMessage> {
        Ok(())
    }
    fn bulk(&self, _: Peer, _: &[u8], _: BulkStream) -> Result<(), MalformedMessage> {
        Ok(())
    }
    fn datagram(&self, _: Peer, _: &[u8]) -> Result<(), MalformedMessage> {
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_panics_only_closes_its_connection() {
    let authority = TestCa::new();
    let one = TestNode::start(authority.setup(1, &[2]));
    let mut two = TestNode::start(authority.setup(2, &[1]));
    two.net.register(ServiceId::Blobs, Arc::new(PanickingReceiver));
    connect(&one, &two).await;
    let before = one.wait_until_up(TWO).await.link;
    one.net.send(TWO, ServiceId::Blobs, &note(1), Bytes::new()).unwrap();
    let newer = |up: &Peer| up.link > before;
    one.wait_for_status(TWO, "up again", |status| status.up.as_ref().is_some_and(newer)).await;
    one.net.send(TWO, ServiceId::Calls, &note(2), Bytes::new()).unwrap();
    assert_eq!(two.next_message().await.1, note(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_the_last_handle_closes_the_connections() {
    let (one, two) = TestCa::new().pair().await;
    drop(one);
    two.wait_for_error(ONE, "stopping").await;
}

/// A link takes three round trips, which here exceed the time limit for a first response.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_responds_slowly_is_connected() {
    let authority = TestCa::new();
    let [one, two] = [authority.setup(1, &[2]), authority.setup(2, &[1])].map(TestNode::start);
    let relay = TestRelay::with_delay(two.net.local_addr(), Duration::from_millis(750)).await;
    one.net.set_peer_addr(TWO, relay.addr);
    one.net.open();
    two.net.open();
    one.wait_until_up(TWO).await;
    two.wait_until_up(ONE).await;
}
