//! Test nodes, a relay that can simulate a partition, and helpers that wait for a peer's status.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::NetOptions;
use faasm_types::id::{ClusterId, Incarnation, NodeId};
use faasm_wire::MalformedMessage;
use tokio::net::UdpSocket;
use tokio::sync::mpsc;

use crate::{
    BulkStream, CertificateAuthority, Inbound, Net, NetSetup, Peer, PeerSpec, PeerStatus, Replier,
    ServiceId,
};

/// The timeout of every wait, and of requests that are expected to succeed.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The number of executors of a test node, whatever the number of cores.
pub const EXECUTORS: usize = 2;

/// A message of the tests.
#[derive(rkyv::Archive, rkyv::Serialize, rkyv::Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct TestNote {
    pub number: u64,
    pub text: String,
}

/// The message with this number.
pub fn note(number: u64) -> TestNote {
    TestNote { number, text: format!("note {number}") }
}

/// Something that a node received.
pub enum ReceivedNote {
    Message(Peer, TestNote, Bytes),
    Request(TestNote, Bytes, Replier),
    Bulk(TestNote, BulkStream),
    Datagram(Bytes),
}

/// More than any test sends before it starts to receive.
const MAX_RECEIVED: usize = 1 << 17;

/// Forwards everything that it receives to the test.
pub struct NoteRecorder(mpsc::Sender<ReceivedNote>);

impl NoteRecorder {
    fn record(&self, got: ReceivedNote) -> Result<(), MalformedMessage> {
        // The receiver is dropped when the test ends.
        let _ = self.0.try_send(got);
        Ok(())
    }
}

impl Inbound for NoteRecorder {
    fn message(&self, from: Peer, head: &[u8], body: Bytes) -> Result<(), MalformedMessage> {
        assert!(head.is_empty() || head.as_ptr().align_offset(16) == 0, "the head is not aligned");
        self.record(ReceivedNote::Message(from, faasm_wire::decode("note", head)?, body))
    }

    fn request(
        &self,
        _from: Peer,
        head: &[u8],
        body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        self.record(ReceivedNote::Request(faasm_wire::decode("note", head)?, body, reply))
    }

    fn bulk(&self, _from: Peer, head: &[u8], stream: BulkStream) -> Result<(), MalformedMessage> {
        self.record(ReceivedNote::Bulk(faasm_wire::decode("note", head)?, stream))
    }

    fn datagram(&self, _from: Peer, bytes: &[u8]) -> Result<(), MalformedMessage> {
        self.record(ReceivedNote::Datagram(Bytes::copy_from_slice(bytes)))
    }
}

/// A node and what it received.
pub struct TestNode {
    pub id: NodeId,
    pub net: Net,
    pub received: mpsc::Receiver<ReceivedNote>,
}

impl TestNode {
    /// Starts a node with every service registered, but does not open it yet.
    pub fn start(setup: NetSetup) -> Self {
        Self::from_net(setup.me, Net::start(setup).unwrap())
    }

    pub fn from_net(id: NodeId, net: Net) -> Self {
        let (sender, got) = mpsc::channel(MAX_RECEIVED);
        for service in ServiceId::ALL {
            net.register(service, Arc::new(NoteRecorder(sender.clone())));
        }
        Self { id, net, received: got }
    }

    pub async fn next(&mut self) -> ReceivedNote {
        let got = tokio::time::timeout(TEST_TIMEOUT, self.received.recv()).await;
        got.expect("nothing was received").unwrap()
    }

    /// The next thing received, which must be a message.
    pub async fn next_message(&mut self) -> (Peer, TestNote, Bytes) {
        match self.next().await {
            ReceivedNote::Message(from, note, body) => (from, note, body),
            _ => panic!("{} received something else than a message", self.id),
        }
    }

    /// The next thing received, which must be a request.
    pub async fn next_request(&mut self) -> (TestNote, Bytes, Replier) {
        match self.next().await {
            ReceivedNote::Request(note, body, reply) => (note, body, reply),
            _ => panic!("{} received something else than a request", self.id),
        }
    }

    /// Waits until the status of `peer` satisfies `wanted`, and returns it.
    pub async fn wait_for_status(
        &self,
        peer: NodeId,
        what: &str,
        wanted: impl Fn(&PeerStatus) -> bool,
    ) -> PeerStatus {
        let mut peers = self.net.peers();
        let seen = peers.wait_for(|table| wanted(&table[&peer]));
        match tokio::time::timeout(TEST_TIMEOUT, seen).await {
            Ok(table) => table.unwrap()[&peer].clone(),
            Err(_) => {
                let now = self.net.peers().borrow()[&peer].clone();
                panic!("{} waited for {peer} to be {what}; it is {now:?}", self.id)
            }
        }
    }

    /// Waits for a connection to `peer`.
    pub async fn wait_until_up(&self, peer: NodeId) -> Peer {
        self.wait_for_status(peer, "up", |status| status.up.is_some()).await.up.unwrap()
    }

    /// Waits for an error about `peer` that has `part` in it.
    pub async fn wait_for_error(&self, peer: NodeId, part: &str) -> String {
        let has = |status: &PeerStatus| {
            status.last_error.as_ref().is_some_and(|error| error.contains(part))
        };
        let what = format!("down with `{part}`");
        self.wait_for_status(peer, &what, has).await.last_error.unwrap()
    }
}

/// A cluster's CA, which creates the setups of its nodes.
pub struct TestCa(pub CertificateAuthority);

impl TestCa {
    pub fn new() -> Self {
        Self(CertificateAuthority::create(ClusterId::random()).unwrap())
    }

    /// A setup with a free port and short timeouts. The peers' addresses are set later.
    pub fn setup(&self, me: u64, peers: &[u64]) -> NetSetup {
        let nowhere = SocketAddr::from(([127, 0, 0, 1], 9));
        NetSetup {
            me: NodeId(me),
            incarnation: Incarnation(1),
            cluster: self.0.cluster(),
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            peers: peers.iter().map(|peer| PeerSpec::new(NodeId(*peer), nowhere)).collect(),
            identity: self.0.issue(NodeId(me), &[]).unwrap(),
            options: NetOptions { executors: EXECUTORS, ..NetOptions::default() },
        }
    }

    /// Nodes 1 and 2, connected.
    pub async fn pair(&self) -> (TestNode, TestNode) {
        let one = TestNode::start(self.setup(1, &[2]));
        let two = TestNode::start(self.setup(2, &[1]));
        connect(&one, &two).await;
        (one, two)
    }
}

/// Makes two nodes peers, opens them and waits until both are connected.
pub async fn connect(one: &TestNode, two: &TestNode) {
    introduce(one, two);
    one.wait_until_up(two.id).await;
    two.wait_until_up(one.id).await;
}

/// Makes two nodes peers and opens them.
pub fn introduce(one: &TestNode, two: &TestNode) {
    one.net.set_peer_addr(two.id, two.net.local_addr());
    two.net.set_peer_addr(one.id, one.net.local_addr());
    one.net.open();
    two.net.open();
}

/// A deadline that a passing test never reaches.
pub fn test_deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

/// A network path to one node that can be cut: what is sent to `addr` reaches the node from a port
/// of the relay's own, one per sender.
pub struct TestRelay {
    pub addr: SocketAddr,
    partitioned: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<()>,
}

impl TestRelay {
    pub async fn to(target: SocketAddr) -> Self {
        Self::with_delay(target, Duration::ZERO).await
    }

    /// Delays the packets to `target`, but not its responses.
    pub async fn with_delay(target: SocketAddr, delay: Duration) -> Self {
        let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
        let addr = socket.local_addr().unwrap();
        let cut = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(forward(socket, Arc::clone(&cut), target, delay));
        Self { addr, partitioned: cut, task }
    }

    /// Starts or stops dropping all packets, in both directions.
    pub fn set_partitioned(&self, cut: bool) {
        self.partitioned.store(cut, Ordering::SeqCst);
    }
}

impl Drop for TestRelay {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(front: Arc<UdpSocket>, cut: Arc<AtomicBool>, target: SocketAddr, delay: Duration) {
    let mut backs: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut packet = vec![0; 1 << 16];
    while let Ok((len, from)) = front.recv_from(&mut packet).await {
        let back = match backs.get(&from) {
            Some(back) => Arc::clone(back),
            None => {
                let back = Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap());
                let (front, cut) = (Arc::clone(&front), Arc::clone(&cut));
                tokio::spawn(answer(Arc::clone(&back), front, from, cut));
                backs.insert(from, Arc::clone(&back));
                back
            }
        };
        if cut.load(Ordering::SeqCst) {
            continue;
        }
        // A failed send is equivalent to packet loss.
        if delay.is_zero() {
            let _ = back.send_to(&packet[..len], target).await;
        } else {
            let packet = packet[..len].to_vec();
            tokio::spawn(async move {
                tokio::time::sleep(delay).await;
                let _ = back.send_to(&packet, target).await;
            });
        }
    }
}

async fn answer(back: Arc<UdpSocket>, front: Arc<UdpSocket>, to: SocketAddr, cut: Arc<AtomicBool>) {
    let mut packet = vec![0; 1 << 16];
    while let Ok((len, _)) = back.recv_from(&mut packet).await {
        if !cut.load(Ordering::SeqCst) {
            let _ = front.send_to(&packet[..len], to).await;
        }
    }
}
