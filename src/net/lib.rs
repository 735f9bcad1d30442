//! Connections between nodes: QUIC with mutual TLS. Each pair of nodes has a control connection and
//! one or more data connections (`plane.rs`) on one UDP port (`port/`). The former runs on the
//! control runtime, and each of the latter on a data-plane executor (`executor/`).
//!
//! Other components use [`Net`] and implement [`Inbound`]; they never see a connection.
//!
//! [`Net::send`] encodes a message on the caller's thread and appends it to the queue for its peer
//! and service. One task per queue writes the queued frames to the service's stream, unless the
//! sender can write them itself (`messages/outbox.rs`). On the receiving node, one task per
//! stream decodes the frames and calls [`Inbound`]. No actor is on this path: a peer's actor only
//! opens and closes connections. The supervision tree is in `peers/supervisor.rs`.
//!
//! | Module | Responsibility |
//! |---|---|
//! | `setup`, `shared` | Startup, and the state that all parts share |
//! | `peers` | The table of peers: when to dial one, and which connection to keep |
//! | `discovery` | The addresses of peers |
//! | `handshake` | Accepting a peer or its new key |
//! | `link` | The connections to a peer, their tasks, and bulk streams |
//! | `messages` | Frames and queues of messages, requests and replies |
//! | `transport`, `plane`, `port`, `executor` | The QUIC endpoints |
//! | `tls`, `certificates` | Mutual TLS, and its certificates |
//! | `clock` | The quality of this node's clock, and the clocks of its peers |
//! | `error`, `metrics`, `probe` | Errors and diagnostics |
//! | `fuzzing` | Support for tests |

mod certificates;
mod clock;
mod discovery;
mod error;
mod executor;
#[doc(hidden)]
pub mod fuzzing;
mod handshake;
mod link;
mod messages;
pub mod metrics;
mod peers;
mod plane;
mod port;
mod probe;
mod setup;
mod shared;
#[cfg(test)]
mod tests;
mod tls;
mod transport;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_config::HostPort;
use faasm_types::id::NodeId;
use faasm_wire::{MalformedMessage, WireEncode};
use tokio::sync::watch;

pub use certificates::ca_rotation::CaBundle;
pub use certificates::error::IdentityError;
pub use certificates::identity::{CertificateAuthority, NodeIdentity, ca_cluster_id};
pub use certificates::metadata::{CertName, CertificateStamp, PresentedCert, key_hash};
pub use certificates::signing_request::{NewKey, SigningRequest, ca_hash};
pub use clock::{ClockReport, ClockStatus, NodeClock};
pub use discovery::resolver::ResolveError;
pub use error::{NetError, RequestError, SendError};
pub use executor::PacketReceiver;
pub use link::bulk::{BulkSender, BulkStream};
use link::connections::PeerLink;
use link::reordering::MessageDelays;
pub use link::reordering::Reordering;
pub use messages::reply_body::ReplyBody;
pub use peers::slots::PeerSpec;
pub use peers::status::{Peer, PeerStatus, PeerTable};
use plane::Plane;
pub use probe::{LinkLimit, MeasureError};
pub use setup::NetSetup;
use setup::RunningNet;
use shared::NetShared;

/// The maximum size of a datagram in bytes, which fits in the smallest QUIC packet.
pub const MAX_DATAGRAM: usize = 1_150;

/// The component that a message is addressed to. Each service has one ordered stream per peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[repr(u8)]
pub enum ServiceId {
    /// Raft messages, sessions and forwarded proposals.
    Consensus = 1,
    /// Calls and their records.
    Calls = 2,
    /// Blob transfers.
    Blobs = 3,
    /// Load reports (datagrams).
    Load = 4,
    /// Requests to the primaries of state shards.
    State = 5,
    /// Replication between the replicas of a shard.
    Shards = 6,
    /// Messages between the ranks of MPI jobs.
    Mpi = 7,
    /// Monitoring queries: spans and usage.
    Monitor = 8,
    /// Garbage collection.
    Gc = 9,
    /// Objects. A node before protocol version 13 closes the connection if it is addressed.
    Objects = 10,
    /// Load reports and probes since protocol version 13 (datagrams).
    Scheduler = 11,
    /// Messages to and from actors, since protocol version 13.
    Actors = 12,
    /// Measurements of links, since protocol version 13.
    Links = 13,
}

impl ServiceId {
    pub const ALL: [ServiceId; 13] = [
        ServiceId::Consensus,
        ServiceId::Calls,
        ServiceId::Blobs,
        ServiceId::Load,
        ServiceId::State,
        ServiceId::Shards,
        ServiceId::Mpi,
        ServiceId::Monitor,
        ServiceId::Gc,
        ServiceId::Objects,
        ServiceId::Scheduler,
        ServiceId::Actors,
        ServiceId::Links,
    ];

    /// The value of the `service` metric label.
    pub fn name(self) -> &'static str {
        match self {
            Self::Consensus => "consensus",
            Self::Calls => "calls",
            Self::Blobs => "blobs",
            Self::Load => "load",
            Self::State => "state",
            Self::Shards => "shards",
            Self::Mpi => "mpi",
            Self::Monitor => "monitor",
            Self::Gc => "gc",
            Self::Objects => "objects",
            Self::Scheduler => "scheduler",
            Self::Actors => "actors",
            Self::Links => "links",
        }
    }

    /// The index in [`ServiceId::ALL`].
    fn index(self) -> usize {
        self as usize - 1
    }

    /// Whether the control connection carries the service's ordered stream. Datagrams always use
    /// the control connection, and bulk streams a data connection.
    fn is_control(self) -> bool {
        matches!(self, Self::Consensus | Self::Load | Self::Scheduler)
    }

    /// Whether guest workers busy-poll for the service's messages.
    fn is_awaited_by_guests(self) -> bool {
        matches!(self, Self::Calls | Self::Mpi | Self::Actors | Self::State | Self::Objects)
    }

    /// The send priority of the service's stream when the network is the bottleneck. Heartbeats
    /// have the highest priority, and objects and bulk streams (0) the lowest.
    fn priority(self) -> i32 {
        match self {
            Self::Consensus => 3,
            Self::Calls | Self::Load | Self::Scheduler | Self::Mpi | Self::Actors => 2,
            Self::Blobs | Self::State | Self::Shards | Self::Monitor | Self::Gc | Self::Links => 1,
            Self::Objects => 0,
        }
    }
}

/// The receiving side of a service.
///
/// Methods are called in arrival order per peer and service. They run on any thread, in the context
/// of the control runtime, and must not block: they hand the work off or spawn a task. An `Err` is
/// a protocol violation by the peer and closes the connection. The default methods return such an
/// error, so a service implements only those for the traffic that it expects.
pub trait Inbound: Send + Sync + 'static {
    /// Handles a one-way message.
    fn message(&self, _: Peer, _head: &[u8], _body: Bytes) -> Result<(), MalformedMessage> {
        Err(unexpected("message"))
    }
    /// Handles a request. `reply` may be used now or later; dropping it fails the request.
    fn request(
        &self,
        _: Peer,
        _head: &[u8],
        _body: Bytes,
        _reply: Replier,
    ) -> Result<(), MalformedMessage> {
        Err(unexpected("request"))
    }
    /// Handles a bulk stream that the peer opened.
    fn bulk(&self, _: Peer, _head: &[u8], _stream: BulkStream) -> Result<(), MalformedMessage> {
        Err(unexpected("bulk stream"))
    }
    /// Handles a datagram.
    fn datagram(&self, _: Peer, _bytes: &[u8]) -> Result<(), MalformedMessage> {
        Err(unexpected("datagram"))
    }
}

fn unexpected(what: &'static str) -> MalformedMessage {
    MalformedMessage { what, reason: "not supported by this service".to_owned() }
}

/// Sends the reply to one request.
pub struct Replier {
    link: Arc<PeerLink>,
    service: ServiceId,
    id: u64,
    replied: bool,
}

impl Replier {
    /// Sends the reply without blocking. It is lost if the connection is lost. If it is too large
    /// or the queue is full, the requester receives [`RequestError::Failed`] instead.
    pub fn send<T: WireEncode>(mut self, head: &T, body: Bytes) {
        self.replied = true;
        self.link.reply(self.service, self.id, head, body);
    }

    /// Fails the request: the requester receives [`RequestError::Failed`] with the reason,
    /// truncated to 512 bytes.
    pub fn fail(mut self, reason: &str) {
        self.replied = true;
        self.link.fail_request(self.service, self.id, reason);
    }
}

impl Drop for Replier {
    fn drop(&mut self) {
        if !self.replied {
            let reason = "the request was dropped without a reply";
            self.link.fail_request(self.service, self.id, reason);
        }
    }
}

/// The reply to a request.
#[derive(Debug, Clone)]
pub struct Reply<B = Bytes> {
    /// The encoded message; read it with [`faasm_wire::decode`].
    pub head: Bytes,
    /// The raw payload that accompanies the message.
    pub body: B,
}

/// The handle to this node's connections. Cheap to clone. Dropping the last clone closes all
/// connections immediately; [`Net::close`] closes them gracefully.
#[derive(Clone)]
pub struct Net {
    shared: Arc<NetShared>,
    running: Arc<RunningNet>,
}

impl Net {
    /// Binds the socket. No connection is dialed or accepted before [`Net::open`]. The calling
    /// tokio runtime becomes the control runtime, and must have I/O and timers enabled.
    pub fn start(setup: NetSetup) -> Result<Self, NetError> {
        let shared = Arc::new(setup.prepare()?);
        let running = Arc::new(RunningNet::new(&shared));
        let net = Self { shared, running };
        net.register(ServiceId::Links, Arc::new(probe::LinkService(Arc::downgrade(&net.shared))));
        if let Some(settings) = Reordering::from_environment()? {
            net.reorder_messages(settings);
        }
        Ok(net)
    }

    /// Delays and reorders messages, for tests. Call this before [`Net::open`].
    pub fn reorder_messages(&self, settings: Reordering) {
        tracing::info!(?settings, "delaying and reordering messages for a test");
        *self.shared.delays.lock() = Some(Arc::new(MessageDelays::new(settings, self.shared.me())));
    }

    /// Registers the receiver of a service. All services must be registered before [`Net::open`].
    pub fn register(&self, service: ServiceId, inbound: Arc<dyn Inbound>) {
        self.shared.inbounds.lock()[service.index()] = Some(inbound);
    }

    /// Starts dialing peers and accepting connections. Idempotent.
    pub fn open(&self) {
        self.running.open();
    }

    /// A handle with which a thread that waits for a data-plane message can busy-poll the socket.
    pub fn packet_receiver(&self) -> PacketReceiver {
        PacketReceiver::new(&self.shared.executors)
    }

    /// The control runtime, which has timers and I/O. Components spawn their tasks through this
    /// handle, because the thread that calls them may belong to another runtime or to none.
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        &self.shared.runtime
    }

    /// Spawns a task on the executor that handles a peer's messages, typically to transfer a bulk
    /// stream. That executor processes no packets while the task is being polled.
    pub fn spawn(&self, peer: NodeId, task: impl Future<Output = ()> + Send + 'static) {
        let index = self.shared.link(peer).map_or(0, |link| link.main);
        self.shared.executors[index].spawn_service(task);
    }

    /// Changes a peer's address, for clusters whose ports the operating system assigns. The new
    /// address is dialed immediately unless the peer is connected.
    pub fn set_peer_addr(&self, node: NodeId, addr: SocketAddr) {
        if let Some(slot) = self.shared.slot(node)
            && slot.set_addr(addr.into())
        {
            slot.notify(peers::message::PeerMsg::Event(peers::core::PeerEvent::AddressChanged));
        }
    }

    /// Tells the other nodes that this one is at `advertised`, and looks for peers that have moved,
    /// also at `seeds`. The future never completes, and must run on the control runtime.
    pub fn discover(
        &self,
        advertised: HostPort,
        seeds: Vec<HostPort>,
    ) -> impl Future<Output = ()> + Send + use<> {
        discovery::run(Arc::clone(&self.shared), advertised, seeds)
    }

    /// Resolves an address without blocking. Must be polled on the control runtime.
    pub async fn resolve(&self, address: &HostPort) -> Result<Vec<SocketAddr>, ResolveError> {
        self.shared.resolver.resolve(address).await
    }

    /// Replaces the set of peers; this node's own entry is ignored. New peers can connect
    /// immediately. A peer that is missing from the set is disconnected, its requests fail, and its
    /// later connections are rejected. The same applies to a connection whose key is no longer
    /// registered.
    pub fn set_peers(&self, peers: Vec<PeerSpec>) {
        if self.shared.set_peers(peers) {
            self.running.peers_changed();
        }
    }

    /// Replaces this node's certificate and trusted CAs for new connections. Existing connections
    /// stay open; see [`Net::renew`].
    pub fn set_identity(&self, identity: NodeIdentity) -> Result<(), NetError> {
        let name = CertName { node: self.shared.me(), cluster: self.shared.cluster() };
        setup::check_name(&identity, name)?;
        Ok(self.shared.tls_identity.replace(identity, &self.shared.endpoints)?)
    }

    /// Watches this node's certificate and trusted CAs.
    pub fn identity(&self) -> watch::Receiver<Arc<NodeIdentity>> {
        self.shared.tls_identity.identity()
    }

    /// Proves possession of the current key on all open connections, so that the old key can be
    /// revoked without closing them. Retries until the deadline. Returns the peers that have not
    /// accepted the key, each with the reason.
    pub async fn renew(&self, deadline: Instant) -> Vec<(NodeId, String)> {
        let renewal = handshake::renew::renew_all(Arc::clone(&self.shared), deadline);
        let task = self.shared.runtime.spawn(renewal);
        // Joining fails only if the runtime is shutting down.
        task.await.unwrap_or_else(|error| vec![(self.shared.me(), error.to_string())])
    }

    /// The certificate that each connected peer presented most recently.
    pub fn peer_certs(&self) -> Vec<PresentedCert> {
        let slots = self.shared.slots();
        slots.values().filter_map(|slot| Some(slot.link.load_full()?.peer_cert())).collect()
    }

    /// Queues a one-way message on the service's ordered stream. Never blocks, and may be called
    /// from any thread. Bodies larger than `wire::calls::INLINE_MAX` + 1 MiB are rejected; use
    /// [`Net::open_bulk`] for those.
    pub fn send<T: WireEncode>(
        &self,
        to: NodeId,
        service: ServiceId,
        head: &T,
        body: Bytes,
    ) -> Result<(), SendError> {
        self.shared.link(to)?.send(service, head, body)
    }

    /// Sends a request on the service's ordered stream and waits for the reply. The future may be
    /// polled on any runtime, even one without timers. Dropping it discards the reply.
    pub async fn request<T: WireEncode>(
        &self,
        to: NodeId,
        service: ServiceId,
        head: &T,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Reply, RequestError> {
        let ticket = self.shared.link(to)?.request(service, head, body)?;
        let full_reply = async {
            let Reply { head, body } = ticket.reply().await?;
            Ok(Reply { head, body: body.read_to_end().await.ok_or(RequestError::Lost(to))? })
        };
        self.with_deadline(deadline, to, full_reply).await?
    }

    /// Like [`Net::request`], but returns as soon as the head of the reply arrives. The caller must
    /// apply its own deadline to reading the body.
    pub async fn request_head<T: WireEncode>(
        &self,
        to: NodeId,
        service: ServiceId,
        head: &T,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Reply<ReplyBody>, RequestError> {
        let ticket = self.shared.link(to)?.request(service, head, body)?;
        self.with_deadline(deadline, to, ticket.reply()).await?
    }

    /// Sends an unreliable datagram. It is silently dropped if it exceeds [`MAX_DATAGRAM`] bytes or
    /// the peer is not connected.
    pub fn send_datagram(&self, to: NodeId, service: ServiceId, bytes: &[u8]) {
        let Ok(link) = self.shared.link(to) else { return };
        if bytes.len() <= MAX_DATAGRAM {
            let datagram = [&[service as u8], bytes].concat();
            // Senders of datagrams tolerate loss.
            let _ = link.conn(Plane::Control).send_datagram(datagram.into());
        }
    }

    /// Watches the status of all peers. It changes when a peer connects or disconnects, and when a
    /// connection attempt fails for a new reason.
    pub fn peers(&self) -> watch::Receiver<Arc<PeerTable>> {
        self.shared.table.subscribe()
    }

    /// Sets how to recognise removed nodes, which are told so when they connect.
    pub fn set_former_members(&self, is_former: impl Fn(NodeId) -> bool + Send + 'static) {
        *self.shared.is_former_member.lock() = Box::new(is_former);
    }

    /// The protocol version of the connection to a node, if there is one.
    pub fn protocol_version(&self, node: NodeId) -> Option<u16> {
        self.shared.link(node).ok().map(|link| link.protocol)
    }

    /// Whether a peer closed its last connection because this node was removed from the cluster.
    pub fn was_removed(&self) -> bool {
        self.shared.was_removed()
    }

    /// The bound address, with the actual port if port 0 was requested.
    pub fn local_addr(&self) -> SocketAddr {
        self.shared.addr
    }

    /// Flushes the queues, notifies the peers and closes all connections, waiting at most `grace`.
    pub async fn close(&self, grace: Duration) {
        self.running.close(grace).await;
    }

    /// Applies a deadline using the control runtime's timers, because the caller's runtime may have
    /// none.
    async fn with_deadline<F: Future>(
        &self,
        deadline: Instant,
        to: NodeId,
        future: F,
    ) -> Result<F::Output, RequestError> {
        let timed = {
            let _timers = self.shared.runtime.enter();
            tokio::time::timeout_at(deadline.into(), future)
        };
        timed.await.map_err(|_| RequestError::TimedOut(to))
    }
}
