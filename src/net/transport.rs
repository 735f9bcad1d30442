//! The QUIC endpoints of both planes, and their limits.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quinn::congestion::CubicConfig;
use quinn::crypto::HmacKey;
use quinn::{
    AckFrequencyConfig, ConnectionId, ConnectionIdGenerator, Endpoint, EndpointConfig, IdleTimeout,
    MtuDiscoveryConfig, Runtime, TokioRuntime, TransportConfig, VarInt,
};
use tokio::runtime::Handle;

use crate::config::NetOptions;
use crate::net::error::NetError;
use crate::net::hub::DataHub;
use crate::net::identity::NodeIdentity;
use crate::net::plane::Plane;
use crate::net::port::{self, SortingSocket};
use crate::net::tls_identity::TlsIdentity;
use crate::net::{ServiceId, tls};

/// Largest packet. Loopback and jumbo frames carry it, and segmentation offload stays possible;
/// the packets of a connection begin at 1,200 bytes and grow as the path proves to carry them.
const MAX_PACKET: u16 = 6_500;
/// Most bulk streams that a peer may have open at once, and its hello's.
const BULK_STREAMS: u32 = 256;
/// Bytes that a peer may send on one stream before they are read here: the bandwidth of a fast
/// network times the pause of a slow reader.
const STREAM_WINDOW: u32 = 4 << 20;
/// The same for all of its streams, which bounds the memory that a peer can take here.
const WINDOW: u32 = 16 << 20;
/// Round trip assumed before the first is measured. Within a cluster it is far below: a lost first
/// packet is sent again soon.
const INITIAL_RTT: Duration = Duration::from_millis(50);
/// Bytes under way before the first acknowledgement. Far more than quinn's default: a cluster's
/// network carries it, and a connection that is closed while its window is full (with the default,
/// two probes of the packet size fill it) never gets its reason across, as quinn holds it back.
const INITIAL_WINDOW: u64 = 256 << 10;
/// Packets that need no acknowledgement of their own. Fewer acknowledgements, more throughput.
const ACK_EVERY: u32 = 10;
/// Bytes of datagrams held in each direction; more are dropped, which load reports survive.
const DATAGRAM_BUFFER: usize = 64 << 10;
/// How many times longer the data connection may be silent. The control connection decides whether
/// a peer lives; this only ends a pair of which one half is stuck.
const DATA_PATIENCE: u32 = 5;

/// The endpoints of a port, and their identity.
pub(super) struct BoundEndpoints {
    /// Where they listen.
    pub addr: SocketAddr,
    /// By [`Plane`].
    pub endpoints: [Endpoint; 2],
    /// Runs that of the data plane.
    pub hub: Arc<DataHub>,
    /// How they dial and accept.
    pub tls_identity: TlsIdentity,
}

/// Binds the port, within `runtime`. Nothing dials or accepts yet.
pub(super) fn bind(
    listen: SocketAddr,
    identity: &NodeIdentity,
    options: &NetOptions,
    runtime: &Handle,
) -> Result<BoundEndpoints, NetError> {
    let failed = |source| NetError::Bind { addr: listen, source };
    let transports = [transport(options, Plane::Control)?, transport(options, Plane::Data)?];
    let tls_identity = TlsIdentity::new(identity.clone(), transports.map(Arc::new))?;
    let [control, data] = port::bind(listen).map_err(failed)?;
    let addr = control.local_addr().map_err(failed)?;
    let control = TokioRuntime.wrap_udp_socket(control).map_err(failed)?;
    let hub = DataHub::start(runtime).map_err(failed)?;
    let data = hub.wrap_udp_socket(data).map_err(failed)?;
    let [control, data] = SortingSocket::pair(&[control, data]);
    let endpoint = |plane, socket: Arc<SortingSocket>, runtime: Arc<dyn Runtime>| {
        let config = endpoint_config(identity, plane)?;
        Endpoint::new_with_abstract_socket(config, None, socket, runtime).map_err(failed)
    };
    let control = endpoint(Plane::Control, control, Arc::new(TokioRuntime))?;
    let data = endpoint(Plane::Data, data, hub.clone())?;
    Ok(BoundEndpoints { addr, endpoints: [control, data], hub, tls_identity })
}

fn endpoint_config(identity: &NodeIdentity, plane: Plane) -> Result<EndpointConfig, NetError> {
    // The key follows from the private key, which outlives the process: a restarted node can tell
    // a peer that its connection is gone, and the peer need not wait for silence to know.
    let key = tls::key(identity)?;
    let reset = blake3::derive_key("faasm net 2026 stateless reset", key.secret_der());
    let mut config = EndpointConfig::new(Arc::new(ResetKey(reset)));
    config
        .cid_generator(move || Box::new(RandomIds(plane)))
        .max_udp_payload_size(MAX_PACKET)
        .map_err(|error| NetError::Options(error.to_string()))?;
    Ok(config)
}

fn transport(options: &NetOptions, plane: Plane) -> Result<TransportConfig, NetError> {
    let (patience, bidi_streams) = match plane {
        // That of the hello.
        Plane::Control => (1, 1),
        Plane::Data => (DATA_PATIENCE, BULK_STREAMS),
    };
    let silence = IdleTimeout::try_from(options.silence.saturating_mul(patience))
        .map_err(|_| NetError::Options("`silence` is too long".to_owned()))?;
    let mut mtu = MtuDiscoveryConfig::default();
    mtu.upper_bound(MAX_PACKET);
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(ACK_EVERY));
    let mut congestion = CubicConfig::default();
    congestion.initial_window(INITIAL_WINDOW);
    let mut transport = TransportConfig::default();
    transport
        .max_idle_timeout(Some(silence))
        .keep_alive_interval(Some(options.keep_alive.saturating_mul(patience)))
        .max_concurrent_uni_streams(VarInt::from_u32(ServiceId::ALL.len() as u32))
        .max_concurrent_bidi_streams(VarInt::from_u32(bidi_streams))
        .stream_receive_window(VarInt::from_u32(STREAM_WINDOW))
        .receive_window(VarInt::from_u32(WINDOW))
        .send_window(u64::from(WINDOW))
        .initial_rtt(INITIAL_RTT)
        .mtu_discovery_config(Some(mtu))
        .enable_segmentation_offload(true)
        .congestion_controller_factory(Arc::new(congestion))
        .ack_frequency_config(Some(acks))
        .datagram_receive_buffer_size(Some(DATAGRAM_BUFFER))
        .datagram_send_buffer_size(DATAGRAM_BUFFER);
    Ok(transport)
}

/// Connection ids that tell only their plane. quinn's default ids carry a check under a key of the
/// process, by which a restarted node would ignore packets of its former life instead of answering
/// them with a reset.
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

    fn verify(&self, data: &[u8], signature: &[u8]) -> Result<(), quinn::crypto::CryptoError> {
        // Comparing as hashes takes the same time wherever they differ.
        let signature: [u8; 32] = signature.try_into().map_err(|_| quinn::crypto::CryptoError)?;
        if blake3::keyed_hash(&self.0, data) == blake3::Hash::from_bytes(signature) {
            Ok(())
        } else {
            Err(quinn::crypto::CryptoError)
        }
    }
}
