//! TLS for client connections, with the node's certificate and optionally the operator's. Both can
//! be replaced at run time.

use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwap;
use faasm_api::ALPN_CLUSTER_CERTIFICATE;
use faasm_net::NodeIdentity;
use rustls::ServerConfig;
use rustls::client::verify_server_name;
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::operator_certificate::OperatorCertificate;

/// Each handshake takes about a millisecond of CPU time. Further ones are queued.
const MAX_CONCURRENT_HANDSHAKES: usize = 64;
/// Includes the time spent queued behind other handshakes.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The first byte of every TLS connection.
const HANDSHAKE_RECORD: u8 = 0x16;
const ALPN_HTTP2: &[u8] = b"h2";

#[derive(Debug, thiserror::Error)]
#[error("the node's certificate cannot be used for HTTPS: {0}; create a new one with `faasm cert`")]
pub struct UnusableIdentity(String);

/// Accepts TLS connections from clients. Cheap to clone.
#[derive(Clone)]
pub struct ClientTls {
    acceptor: TlsAcceptor,
    certificate: Arc<CertificateResolver>,
    handshakes: Arc<Semaphore>,
}

/// Chooses the certificate for a client.
struct CertificateResolver {
    /// The one that the cluster issued, which all listeners share.
    cluster: Arc<ArcSwap<CertifiedKey>>,
    operator: Option<Arc<OperatorCertificate>>,
}

impl fmt::Debug for CertificateResolver {
    /// Omits the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").finish_non_exhaustive()
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let cluster = self.cluster.load_full();
        let Some(operator) = &self.operator else { return Some(cluster) };
        let operator = operator.current();
        let asks_for_cluster =
            hello.alpn().is_some_and(|mut ids| ids.any(|id| id == ALPN_CLUSTER_CERTIFICATE));
        let only_cluster_fits = match hello.server_name() {
            Some(name) => !is_valid_for(&operator.key, name) && is_valid_for(&cluster, name),
            // A client sends no name if it connects to an IP address.
            None => !operator.has_ip_address,
        };
        Some(if asks_for_cluster || only_cluster_fits { cluster } else { operator.key.clone() })
    }
}

fn is_valid_for(key: &CertifiedKey, name: &str) -> bool {
    let certificate = key.cert.first().and_then(|der| ParsedCertificate::try_from(der).ok());
    let both = certificate.zip(ServerName::try_from(name).ok());
    both.is_some_and(|(certificate, name)| verify_server_name(&certificate, &name).is_ok())
}

/// The outcome of accepting a connection on a TLS address.
pub enum TlsAcceptOutcome {
    Tls(Box<TlsStream<TcpStream>>),
    /// The client does not speak TLS; most likely it sent plain HTTP.
    Plain(TcpStream),
    /// The handshake failed or timed out.
    Failed,
}

impl ClientTls {
    /// Configures TLS 1.2 and 1.3.
    pub fn new(identity: &NodeIdentity) -> Result<Self, UnusableIdentity> {
        let cluster = Arc::new(ArcSwap::from_pointee(load_certified_key(identity)?));
        let certificate = Arc::new(CertificateResolver { cluster, operator: None });
        let provider = Arc::new(faasm_util::tls::crypto_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_no_client_auth()
            .with_cert_resolver(certificate.clone());
        config.alpn_protocols = vec![b"http/1.1".to_vec(), b"http/1.0".to_vec()];
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let handshakes = Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES));
        Ok(Self { acceptor, certificate, handshakes })
    }

    /// Returns an acceptor that also offers HTTP/2, and shares this one's certificate.
    pub fn with_http2(&self) -> Self {
        let mut config = ServerConfig::clone(self.acceptor.config());
        config.alpn_protocols.insert(0, ALPN_HTTP2.to_vec());
        let handshakes = Arc::new(Semaphore::new(MAX_CONCURRENT_HANDSHAKES));
        let acceptor = TlsAcceptor::from(Arc::new(config));
        Self { acceptor, certificate: self.certificate.clone(), handshakes }
    }

    /// Returns an acceptor that prefers the operator's certificate, if there is one, and shares this
    /// one's node certificate.
    #[must_use]
    pub fn with_operator_certificate(self, operator: Option<Arc<OperatorCertificate>>) -> Self {
        let Some(operator) = operator else { return self };
        let cluster = self.certificate.cluster.clone();
        let certificate = Arc::new(CertificateResolver { cluster, operator: Some(operator) });
        let mut config = ServerConfig::clone(self.acceptor.config());
        config.cert_resolver = certificate.clone();
        Self { acceptor: TlsAcceptor::from(Arc::new(config)), certificate, ..self }
    }

    /// Replaces the node's certificate for future handshakes. Open connections are unaffected.
    pub fn set_identity(&self, identity: &NodeIdentity) -> Result<(), UnusableIdentity> {
        self.certificate.cluster.store(Arc::new(load_certified_key(identity)?));
        Ok(())
    }

    /// Performs the TLS handshake.
    pub async fn accept(&self, stream: TcpStream) -> TlsAcceptOutcome {
        let handshake = async {
            let mut first = [0];
            match stream.peek(&mut first).await {
                Ok(1) if first == [HANDSHAKE_RECORD] => {}
                Ok(1) => return TlsAcceptOutcome::Plain(stream),
                _ => return TlsAcceptOutcome::Failed,
            }
            // The semaphore is never closed.
            let Ok(_permit) = self.handshakes.acquire().await else {
                return TlsAcceptOutcome::Failed;
            };
            match self.acceptor.accept(stream).await {
                Ok(stream) => TlsAcceptOutcome::Tls(Box::new(stream)),
                Err(error) => {
                    tracing::debug!(%error, "TLS handshake failed");
                    TlsAcceptOutcome::Failed
                }
            }
        };
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or(TlsAcceptOutcome::Failed)
    }
}

fn load_certified_key(identity: &NodeIdentity) -> Result<CertifiedKey, UnusableIdentity> {
    let chain = CertificateDer::pem_slice_iter(identity.cert_pem.as_bytes());
    let chain: Vec<CertificateDer<'static>> = chain.collect::<Result<_, _>>().map_err(unusable)?;
    let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes()).map_err(unusable)?;
    CertifiedKey::from_der(chain, key, &faasm_util::tls::crypto_provider()).map_err(unusable)
}

fn unusable(error: impl fmt::Display) -> UnusableIdentity {
    UnusableIdentity(error.to_string())
}

/// A client's connection, encrypted or not.
pub enum ClientStream {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

impl ClientStream {
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream) => stream,
            Self::Tls(stream) => stream.get_ref().0,
        }
    }

    /// Whether the client has chosen HTTP/2 in the TLS handshake.
    pub fn is_http2(&self) -> bool {
        matches!(self, Self::Tls(stream) if stream.get_ref().1.alpn_protocol() == Some(ALPN_HTTP2))
    }
}

macro_rules! either {
    ($self:expr, $stream:ident => $call:expr) => {
        match $self.get_mut() {
            ClientStream::Plain($stream) => $call,
            ClientStream::Tls($stream) => $call,
        }
    };
}

impl AsyncRead for ClientStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self, stream => Pin::new(stream).poll_read(cx, buffer))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => Pin::new(stream).poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => Pin::new(stream).poll_write_vectored(cx, slices))
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Tls(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => Pin::new(stream).poll_shutdown(cx))
    }
}

#[cfg(test)]
#[path = "tls_tests.rs"]
mod tests;
