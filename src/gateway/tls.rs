//! TLS for client connections. It uses the node's certificate, which can be replaced at run time.

use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwap;
use rustls::ServerConfig;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::net::NodeIdentity;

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

/// The certificate currently presented to clients.
struct CertificateResolver(ArcSwap<CertifiedKey>);

impl fmt::Debug for CertificateResolver {
    /// Omits the private key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificate").finish_non_exhaustive()
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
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
        let certificate =
            Arc::new(CertificateResolver(ArcSwap::from_pointee(load_certified_key(identity)?)));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(unusable)?
            .with_no_client_auth()
            .with_cert_resolver(certificate.clone());
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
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

    /// Replaces the certificate for future handshakes. Open connections are unaffected.
    pub fn set_identity(&self, identity: &NodeIdentity) -> Result<(), UnusableIdentity> {
        self.certificate.0.store(Arc::new(load_certified_key(identity)?));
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
    CertifiedKey::from_der(chain, key, &rustls::crypto::ring::default_provider()).map_err(unusable)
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
