//! Mutual TLS: both nodes present a certificate from the cluster's CA and accept no other. The
//! dialer also verifies that the certificate names the node that it dialed. The hello then checks
//! what TLS cannot: that the peer is the node that it claims to be.

use std::sync::Arc;

use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::CryptoProvider;
use rustls::server::WebPkiClientVerifier;
use rustls::{CipherSuite, NamedGroup, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};

use crate::certificates::error::IdentityError;
use crate::certificates::identity::NodeIdentity;
use crate::tls::any_member::AnyMemberVerifier;

/// Distinguishes faasm connections from those of other QUIC applications.
const ALPN: &[u8] = b"faasm-net";
/// The protocol name of connections that only prove a new key (see `handshake/renew.rs`).
pub(crate) const ALPN_RENEW: &[u8] = b"faasm-renew";
/// The protocol name of connections that only exchange addresses (see `discovery/`).
pub(crate) const ALPN_ADDRESSES: &[u8] = b"faasm-addresses";

/// The TLS configurations of an endpoint.
pub(crate) struct TlsConfigs {
    pub dial: Arc<QuicClientConfig>,
    /// For connections that prove a new key.
    pub renew: Arc<QuicClientConfig>,
    /// For connections that exchange addresses.
    pub exchange: Arc<QuicClientConfig>,
    pub server: Arc<QuicServerConfig>,
}

pub(crate) fn configs(identity: &NodeIdentity) -> Result<TlsConfigs, IdentityError> {
    let roots = Arc::new(roots(identity)?);
    let named = WebPkiServerVerifier::builder_with_provider(Arc::clone(&roots), provider())
        .build()
        .map_err(|error| invalid("CA certificate", error))?;
    let any_member = Arc::new(AnyMemberVerifier(Arc::clone(&named)));
    Ok(TlsConfigs {
        dial: Arc::new(client(identity, named.clone(), ALPN)?),
        renew: Arc::new(client(identity, named, ALPN_RENEW)?),
        exchange: Arc::new(client(identity, any_member, ALPN_ADDRESSES)?),
        server: Arc::new(server(identity, roots)?),
    })
}

fn client(
    identity: &NodeIdentity,
    verifier: Arc<dyn ServerCertVerifier>,
    alpn: &[u8],
) -> Result<QuicClientConfig, IdentityError> {
    let mut tls = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| invalid("TLS 1.3 configuration", error))?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(chain(identity)?, key(identity)?)
        .map_err(|error| invalid("node certificate", error))?;
    tls.alpn_protocols = vec![alpn.to_vec()];
    // No resumption: every connection proves both identities.
    tls.resumption = Resumption::disabled();
    QuicClientConfig::try_from(tls).map_err(|error| invalid("TLS 1.3 configuration", error))
}

fn server(
    identity: &NodeIdentity,
    roots: Arc<RootCertStore>,
) -> Result<QuicServerConfig, IdentityError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider())
        .build()
        .map_err(|error| invalid("CA certificate", error))?;
    let mut tls = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(|error| invalid("TLS 1.3 configuration", error))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(chain(identity)?, key(identity)?)
        .map_err(|error| invalid("node certificate", error))?;
    tls.alpn_protocols = vec![ALPN.to_vec(), ALPN_RENEW.to_vec(), ALPN_ADDRESSES.to_vec()];
    tls.send_tls13_tickets = 0;
    QuicServerConfig::try_from(tls).map_err(|error| invalid("TLS 1.3 configuration", error))
}

fn provider() -> Arc<CryptoProvider> {
    let mut provider = faasm_util::tls::crypto_provider();
    // A rustls server chooses the slow P-384 whenever both sides have it, regardless of their order.
    provider.kx_groups.retain(|group| group.name() == NamedGroup::X25519);
    // QUIC's own default takes a fifth less time than AES-256, which rustls prefers.
    provider
        .cipher_suites
        .sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    Arc::new(provider)
}

fn roots(identity: &NodeIdentity) -> Result<RootCertStore, IdentityError> {
    let mut roots = RootCertStore::empty();
    for der in certificates("CA certificate", &identity.ca_pem)? {
        roots.add(der).map_err(|error| invalid("CA certificate", error))?;
    }
    Ok(roots)
}

fn chain(identity: &NodeIdentity) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    certificates("node certificate", &identity.cert_pem)
}

/// Parses the node's private key.
pub(crate) fn key(identity: &NodeIdentity) -> Result<PrivateKeyDer<'static>, IdentityError> {
    PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes())
        .map_err(|error| invalid("node key", error))
}

fn certificates(
    what: &'static str,
    pem: &str,
) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| invalid(what, error))
}

fn invalid(what: &'static str, error: impl std::fmt::Display) -> IdentityError {
    IdentityError::Invalid { what, reason: error.to_string() }
}
