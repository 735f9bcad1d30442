//! How the client verifies the certificates of nodes.

use std::sync::{Arc, OnceLock};

use faasm_api::ALPN_CLUSTER_CERTIFICATE;
use faasm_net::ca_cluster_id;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use ureq::tls::{PemItem, parse_pem};

/// How a node's certificate is verified.
#[derive(Debug, Clone, Copy)]
pub enum TlsTrust<'a> {
    /// Trust these CA certificates, in PEM format.
    Authority(&'a str),
    /// Trust the system's root certificates, for nodes that have the operator's own certificate.
    System,
    /// Accept every certificate. Only for fetching the CA certificate, which the caller then
    /// verifies.
    AcceptAll,
}

#[derive(Debug)]
enum TrustedRoots {
    Given(Arc<RootCertStore>),
    System,
    Any,
}

/// The client's TLS configuration. It is built at the first use, because most commands use plain
/// HTTP, and reading the system's certificates takes longer than such a command.
#[derive(Debug)]
pub struct NodeVerifier {
    roots: TrustedRoots,
    trusts_cluster_ca: bool,
    config: OnceLock<Arc<ClientConfig>>,
}

/// Prepares the TLS configuration. Fails if the CA certificates are invalid.
pub fn config(trust: TlsTrust<'_>) -> Result<Arc<NodeVerifier>, String> {
    let (roots, trusts_cluster_ca) = match trust {
        TlsTrust::AcceptAll => (TrustedRoots::Any, true),
        TlsTrust::System => (TrustedRoots::System, false),
        TlsTrust::Authority(pem) => {
            (TrustedRoots::Given(Arc::new(parse_roots(pem)?)), ca_cluster_id(pem).is_ok())
        }
    };
    Ok(Arc::new(NodeVerifier { roots, trusts_cluster_ca, config: OnceLock::new() }))
}

impl NodeVerifier {
    /// Whether it accepts the certificates that the cluster issues to its nodes.
    pub fn trusts_cluster_ca(&self) -> bool {
        self.trusts_cluster_ca
    }

    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.config.get_or_init(|| Arc::new(self.build())).clone()
    }

    fn build(&self) -> ClientConfig {
        let builder =
            ClientConfig::builder_with_provider(Arc::new(faasm_util::tls::crypto_provider()))
                .with_safe_default_protocol_versions()
                .expect("ring supports the default protocol versions");
        let builder = match &self.roots {
            TrustedRoots::Given(roots) => builder.with_root_certificates(roots.clone()),
            TrustedRoots::System => {
                // If the store cannot be read, every certificate is reported as untrusted.
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                builder.with_root_certificates(roots)
            }
            TrustedRoots::Any => {
                builder.dangerous().with_custom_certificate_verifier(Arc::new(AnyCertificate))
            }
        };
        let mut config = builder.with_no_client_auth();
        if self.trusts_cluster_ca {
            config.alpn_protocols = vec![b"http/1.1".to_vec(), ALPN_CLUSTER_CERTIFICATE.to_vec()];
        }
        config
    }
}

fn parse_roots(pem: &str) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for item in parse_pem(pem.as_bytes()) {
        let PemItem::Certificate(certificate) = item.map_err(|error| error.to_string())? else {
            return Err("expected a CA certificate, but found a key".to_owned());
        };
        roots.add_parsable_certificates([CertificateDer::from(certificate.der())]);
    }
    if roots.is_empty() { Err("no certificate found".to_owned()) } else { Ok(roots) }
}

/// Implements [`TlsTrust::AcceptAll`].
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        faasm_util::tls::crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
