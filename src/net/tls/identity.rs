//! The TLS identity with which this node dials and accepts connections. It can be replaced while
//! connections are open.

use std::iter::{once, repeat};
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{ClientConfig, Endpoint, ServerConfig, TransportConfig};
use tokio::sync::watch;

use crate::certificates::error::IdentityError;
use crate::certificates::identity::NodeIdentity;
use crate::plane::Plane;
use crate::tls::config;

/// The maximum number of incoming connections that wait for their handshake.
const MAX_INCOMING: usize = 256;

/// The client configurations for one identity.
struct CurrentIdentity {
    /// For the control and the data plane.
    dial: [ClientConfig; 2],
    /// For proving a new key to a connected peer.
    renew: ClientConfig,
    /// For exchanging addresses with any member.
    exchange: ClientConfig,
    /// The generation of the certificate.
    generation: u64,
}

/// The server configurations, and whether connections are accepted.
struct AcceptorConfig {
    config: [ServerConfig; 2],
    open: bool,
}

impl AcceptorConfig {
    fn apply(&self, endpoints: &[Endpoint]) {
        let [control, data] = &self.config;
        for (endpoint, config) in endpoints.iter().zip(once(control).chain(repeat(data))) {
            endpoint.set_server_config(self.open.then(|| config.clone()));
        }
    }
}

/// The identity with which an endpoint dials and accepts, and whether it accepts connections.
pub(crate) struct TlsIdentity {
    transport: [Arc<TransportConfig>; 2],
    current: ArcSwap<CurrentIdentity>,
    acceptor: Mutex<AcceptorConfig>,
    identity: watch::Sender<Arc<NodeIdentity>>,
}

impl TlsIdentity {
    /// Connections are not accepted until [`Self::set_accepting`] is called.
    pub(crate) fn new(
        identity: NodeIdentity,
        transport: [Arc<TransportConfig>; 2],
    ) -> Result<Self, IdentityError> {
        let (current, config) = build_configs(&identity, &transport)?;
        Ok(Self {
            transport,
            current: ArcSwap::from_pointee(current),
            acceptor: Mutex::new(AcceptorConfig { config, open: false }),
            identity: watch::Sender::new(Arc::new(identity)),
        })
    }

    /// Starts or stops accepting connections.
    pub(crate) fn set_accepting(&self, open: bool, endpoints: &[Endpoint]) {
        let mut acceptor = self.acceptor.lock();
        acceptor.open = open;
        acceptor.apply(endpoints);
    }

    /// Replaces the identity for new connections.
    pub(crate) fn replace(
        &self,
        identity: NodeIdentity,
        endpoints: &[Endpoint],
    ) -> Result<(), IdentityError> {
        let (current, config) = build_configs(&identity, &self.transport)?;
        let mut acceptor = self.acceptor.lock();
        acceptor.config = config;
        acceptor.apply(endpoints);
        self.current.store(Arc::new(current));
        self.identity.send_replace(Arc::new(identity));
        Ok(())
    }

    pub(crate) fn dial_config(&self, plane: Plane) -> ClientConfig {
        let [control, data] = &self.current.load().dial;
        with_initial_id(if plane == Plane::Control { control } else { data }.clone(), plane)
    }

    pub(crate) fn renewal_config(&self) -> ClientConfig {
        self.current.load().renew.clone()
    }

    pub(crate) fn exchange_config(&self) -> ClientConfig {
        self.current.load().exchange.clone()
    }

    /// The generation of this node's certificate.
    pub(crate) fn generation(&self) -> u64 {
        self.current.load().generation
    }

    pub(crate) fn identity(&self) -> watch::Receiver<Arc<NodeIdentity>> {
        self.identity.subscribe()
    }
}

fn build_configs(
    identity: &NodeIdentity,
    transport: &[Arc<TransportConfig>; 2],
) -> Result<(CurrentIdentity, [ServerConfig; 2]), IdentityError> {
    let tls = config::configs(identity)?;
    let client = |crypto, plane: Plane| {
        let mut config = ClientConfig::new(crypto);
        config.transport_config(Arc::clone(&transport[plane.index()]));
        with_initial_id(config, plane)
    };
    let generation = identity.presented_cert()?.stamp.generation;
    let dial = [Plane::Control, Plane::Data(0)].map(|plane| client(tls.dial.clone(), plane));
    let current = CurrentIdentity {
        dial,
        renew: client(tls.renew, Plane::Control),
        exchange: client(tls.exchange, Plane::Control),
        generation,
    };
    let servers = transport.each_ref().map(|it| server_config(Arc::clone(&tls.server), it));
    Ok((current, servers))
}

/// Makes the first packet of a connection reach the peer's socket for this plane.
fn with_initial_id(mut config: ClientConfig, plane: Plane) -> ClientConfig {
    config.initial_dst_cid_provider(Arc::new(move || plane.connection_id()));
    config
}

fn server_config(crypto: Arc<QuicServerConfig>, transport: &Arc<TransportConfig>) -> ServerConfig {
    let mut server = ServerConfig::with_crypto(crypto);
    // Migration is off: a node whose address changes has restarted.
    server.transport_config(Arc::clone(transport)).migration(false).max_incoming(MAX_INCOMING);
    server
}
