//! A QUIC client that poses as a peer, with a valid certificate, a foreign one or none.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use faasm::config::ClusterConfig;
use faasm::id::{ClusterId, Incarnation, NodeId};
use faasm::net::{CertName, CertificateAuthority, NodeIdentity, fuzzing};
use faasm::node::TLS_DIR;
use faasm::wire::net::hello::HelloMessage;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, ConnectionError, Endpoint};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::processes::Processes;

/// The certificate that the peer presents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Credentials {
    /// The certificate of a node of the cluster.
    Certificate,
    /// A certificate with the same name from another CA.
    ForeignCa,
    /// No certificate.
    Nothing,
}

/// Poses as node 1, which must be down, and connects to node 2.
pub struct RawPeer {
    endpoint: Endpoint,
    config: ClientConfig,
    victim: SocketAddr,
    cluster: ClusterId,
    name: String,
}

impl RawPeer {
    /// Reads the addresses and keys of a cluster. Needs a tokio runtime.
    pub fn new(cluster: &Processes, credentials: Credentials) -> Self {
        let file = std::fs::read_to_string(cluster.dir().join("cluster.toml")).expect("a cluster");
        let config: ClusterConfig = toml::from_str(&file).expect("a cluster file");
        let id = config.cluster_id().expect("an id");
        let victim =
            config.node(NodeId(2)).expect("node 2").quic.resolve().expect("the local address")[0];
        let first_node = NodeIdentity::load(&cluster.dir().join("n1").join(TLS_DIR))
            .expect("the node's identity");
        let identity = match credentials {
            Credentials::Certificate => Some(first_node.clone()),
            Credentials::Nothing => None,
            Credentials::ForeignCa => {
                let ca = CertificateAuthority::create(id).expect("a CA");
                Some(ca.issue(NodeId(1), &[]).expect("a certificate"))
            }
        };
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let mut endpoint = Endpoint::client(any).expect("a socket");
        let config = client(&first_node.ca_pem, identity.as_ref());
        endpoint.set_default_client_config(config.clone());
        let name = CertName { node: NodeId(2), cluster: id }.to_string();
        Self { endpoint, config, victim, cluster: id, name }
    }

    /// The address of node 2.
    pub fn victim(&self) -> SocketAddr {
        self.victim
    }

    /// A hello from an incarnation of node 1 that never existed.
    pub fn hello(&self) -> HelloMessage {
        HelloMessage::new(self.cluster, NodeId(1), Incarnation(1_000))
    }

    /// Connects without sending a hello.
    pub async fn dial(&self) -> Result<Connection, ConnectionError> {
        self.endpoint.connect(self.victim, &self.name).expect("a name").await
    }

    /// Completes the handshake, and returns the control and data connections.
    pub async fn enter(&self) -> Option<(Connection, Connection)> {
        let conn = self.dial().await.ok()?;
        let (mut send, mut recv) = conn.open_bi().await.ok()?;
        let hello = self.hello().encode();
        send.write_all(&hello).await.ok()?;
        let mut theirs = vec![0; hello.len()];
        recv.read_exact(&mut theirs).await.ok()?;
        let data = fuzzing::data_connection(&conn, self.config.clone(), &self.name).await?;
        send.write_all(&[1]).await.ok()?;
        send.finish().ok()?;
        Some((conn, data))
    }
}

/// The reason for which a connection was closed, if that happens within the timeout.
pub async fn close_reason(conn: &Connection, timeout: Duration) -> Option<String> {
    match tokio::time::timeout(timeout, conn.closed()).await.ok()? {
        ConnectionError::ApplicationClosed(close) => {
            Some(String::from_utf8_lossy(&close.reason).into_owned())
        }
        error => Some(error.to_string()),
    }
}

fn client(ca_pem: &str, identity: Option<&NodeIdentity>) -> ClientConfig {
    let mut roots = rustls::RootCertStore::empty();
    let ca = CertificateDer::from_pem_slice(ca_pem.as_bytes()).expect("PEM");
    roots.add(ca).expect("a CA");
    let provider = Arc::new(faasm::tls::crypto_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .with_root_certificates(roots);
    let mut tls = match identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let chain = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes());
            let chain = chain.collect::<Result<Vec<_>, _>>().expect("PEM");
            let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes()).expect("a key");
            builder.with_client_auth_cert(chain, key).expect("a certificate and its key")
        }
    };
    tls.alpn_protocols = vec![b"faasm-net".to_vec()];
    let mut config = ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).expect("QUIC")));
    let mut transport = quinn::TransportConfig::default();
    transport.keep_alive_interval(Some(Duration::from_millis(500)));
    config.transport_config(Arc::new(transport));
    config
}
