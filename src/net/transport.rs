//! The QUIC endpoints of both planes, and their limits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use faasm_config::NetOptions;
use quinn::congestion::CubicConfig;
use quinn::crypto::{CryptoError, HmacKey};
use quinn::{
    AckFrequencyConfig, ConnectionId, ConnectionIdGenerator, Endpoint, EndpointConfig, IdleTimeout,
    MtuDiscoveryConfig, Runtime, TokioRuntime, TransportConfig, VarInt,
};
use tokio::runtime::Handle;

use crate::ServiceId;
use crate::certificates::identity::NodeIdentity;
use crate::error::NetError;
use crate::executor::DataPlaneExecutor;
use crate::plane::Plane;
use crate::port::{self, SortingSocket};
use crate::tls;
use crate::tls::identity::TlsIdentity;

/// The maximum packet size. It fits loopback and jumbo frames, and still allows segmentation
/// offload. A connection starts at 1,200 bytes and grows by path MTU discovery.
const MAX_PACKET: u16 = 6_500;
/// The maximum number of bidirectional streams that a peer may open on a data connection: its
/// bulk streams and the handshake's stream.
const MAX_BULK_STREAMS: u32 = 256;
/// The receive window of one stream: the bandwidth of a fast network times the pause of a slow
/// reader.
pub(super) const STREAM_WINDOW: u32 = 4 << 20;
/// The window of a whole connection, which bounds the memory that a peer can occupy on this node.
const CONNECTION_WINDOW: u32 = 16 << 20;
/// The round-trip time assumed before the first measurement. It is far above that of a cluster, but
/// low enough that a lost first packet is retransmitted soon.
const INITIAL_RTT: Duration = Duration::from_millis(50);
/// The initial congestion window, far larger than quinn's default. A cluster network can carry it,
/// and quinn never sends the close reason of a connection whose window is full; two MTU probes fill
/// the default window.
const INITIAL_WINDOW: u64 = 256 << 10;
/// The number of packets received before an acknowledgement is required. Fewer acknowledgements
/// increase throughput.
const ACK_THRESHOLD: u32 = 10;
/// How long a data connection may delay an acknowledgement. The sender waits this long before it
/// probes for a lost last packet, and whenever loss has shrunk its window below [`ACK_THRESHOLD`].
const MAX_DATA_ACK_DELAY: Duration = Duration::from_millis(2);
/// The datagram buffer in each direction. Excess datagrams are dropped, which load reports
/// tolerate.
const DATAGRAM_BUFFER: usize = 64 << 10;
/// The data connection's idle timeout as a multiple of the control connection's. The control
/// connection detects failed peers; this timeout only closes a link whose data connection is stuck.
const DATA_TIMEOUT_FACTOR: u32 = 5;

/// The QUIC endpoints that share one port.
pub(super) struct BoundEndpoints {
    pub addr: SocketAddr,
    /// Indexed by [`Plane::index`].
    pub endpoints: Vec<Endpoint>,
    pub executors: Vec<Arc<DataPlaneExecutor>>,
    /// The size of the smallest socket buffer.
    pub buffer_bytes: usize,
    pub tls_identity: TlsIdentity,
}

/// Binds the port; must be called within `runtime`. No connections are dialed or accepted yet.
pub(super) fn bind(
    listen: SocketAddr,
    identity: &NodeIdentity,
    options: &NetOptions,
    runtime: &Handle,
) -> Result<BoundEndpoints, NetError> {
    let failed = |source| NetError::Bind { addr: listen, source };
    let transports =
        [transport_config(options, Plane::Control)?, transport_config(options, Plane::Data(0))?];
    let tls_identity = TlsIdentity::new(identity.clone(), transports.map(Arc::new))?;
    let count = options.executor_count();
    let bound = port::bind(listen, count).map_err(failed)?;
    let addr = bound[0].local_addr().map_err(failed)?;
    let executors = (0..count).map(|_| DataPlaneExecutor::start(runtime));
    let executors = executors.collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let runtime_of = |plane| -> Arc<dyn Runtime> {
        match plane {
            Plane::Control => Arc::new(TokioRuntime),
            Plane::Data(index) => executors[index].clone(),
        }
    };
    let (mut sockets, mut buffer_bytes) = (Vec::new(), usize::MAX);
    for (plane, socket) in Plane::all(count).zip(bound) {
        let granted = port::resize_buffers(&socket, port::SOCKET_BUFFER_BYTES).map_err(failed)?;
        buffer_bytes = buffer_bytes.min(granted);
        sockets.push(runtime_of(plane).wrap_udp_socket(socket).map_err(failed)?);
    }
    let mut endpoints = Vec::new();
    for (plane, socket) in Plane::all(count).zip(SortingSocket::wrap_all(sockets)) {
        let config = endpoint_config(identity, plane)?;
        let endpoint = Endpoint::new_with_abstract_socket(config, None, socket, runtime_of(plane));
        endpoints.push(endpoint.map_err(failed)?);
    }
    Ok(BoundEndpoints { addr, endpoints, executors, buffer_bytes, tls_identity })
}

fn endpoint_config(identity: &NodeIdentity, plane: Plane) -> Result<EndpointConfig, NetError> {
    // Derive the reset key from the private key, which outlives the process. A restarted node can
    // then send stateless resets, and its peers need not wait for the idle timeout.
    let key = tls::config::key(identity)?;
    let reset = blake3::derive_key("faasm net 2026 stateless reset", key.secret_der());
    let mut config = EndpointConfig::new(Arc::new(ResetKey(reset)));
    config
        .cid_generator(move || Box::new(RandomIds(plane)))
        .max_udp_payload_size(MAX_PACKET)
        .map_err(|error| NetError::InvalidOptions(error.to_string()))?;
    Ok(config)
}

fn transport_config(options: &NetOptions, plane: Plane) -> Result<TransportConfig, NetError> {
    let (timeout_factor, bidi_streams) = match plane {
        // The only bidirectional stream is that of the hello.
        Plane::Control => (1, 1),
        Plane::Data(_) => (DATA_TIMEOUT_FACTOR, MAX_BULK_STREAMS),
    };
    let idle_timeout = IdleTimeout::try_from(options.silence.saturating_mul(timeout_factor))
        .map_err(|_| NetError::InvalidOptions("`silence` is too long".to_owned()))?;
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(MAX_PACKET);
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(ACK_THRESHOLD));
    acks.max_ack_delay((plane != Plane::Control).then_some(MAX_DATA_ACK_DELAY));
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW);
    let mut transport = TransportConfig::default();
    transport
        .max_idle_timeout(Some(idle_timeout))
        .keep_alive_interval(Some(options.keep_alive.saturating_mul(timeout_factor)))
        .max_concurrent_uni_streams(VarInt::from_u32(ServiceId::ALL.len() as u32))
        .max_concurrent_bidi_streams(VarInt::from_u32(bidi_streams))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(CONNECTION_WINDOW))
        .send_window(u64::from(CONNECTION_WINDOW))
        .initial_rtt(INITIAL_RTT)
        .mtu_discovery_config(Some(mtu))
        .enable_segmentation_offload(true)
        .congestion_controller_factory(Arc::new(congestion))
        .ack_frequency_config(Some(acks))
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER))
        .datagram_send_buffer_size(DATAGRAM_BUFFER);
    Ok(transport)
}

/// Generates random connection ids that encode only their plane. quinn's default ids contain a
/// checksum under a per-process key, so a restarted node would ignore packets for its previous
/// incarnation instead of responding with a stateless reset.
pub(super) struct RandomIds(pub Plane);

impl ConnectionIdGenerator for RandomIds {
    fn generate_cid(&mut self) -> ConnectionId {
        self.0.connection_id()
    }

    fn cid_len(&self) -> usize {
        self.0.id_len()
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Signs the tokens of stateless resets.
struct ResetKey([u8; 32]);

impl HmacKey for ResetKey {
    fn sign(&self, data: &[u8], signature_out: &mut [u8]) {
        signature_out.copy_from_slice(blake3::keyed_hash(&self.0, data).as_bytes());
    }

    fn signature_len(&self) -> usize {
        blake3::OUT_LEN
    }

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), CryptoError> {
        let signature = blake3::Hash::from_bytes(signature.try_into().map_err(|_| CryptoError)?);
        // Hashes are compared in constant time.
        if blake3::keyed_hash(&self.0, data) == signature { Ok(()) } else { Err(CryptoError) }
    }
}
