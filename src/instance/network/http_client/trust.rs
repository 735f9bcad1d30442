//! Verifies servers against the system's roots and the certificates that a function was given.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

/// Reads the system's root certificates, which blocks.
pub fn load_system_roots() -> Arc<RootCertStore> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        tracing::warn!(
            errors = ?found.errors,
            "found no root certificates for the HTTPS requests of functions; install the package \
             ca-certificates or set SSL_CERT_FILE, and restart the node"
        );
    }
    Arc::new(roots)
}

/// Creates a configuration that also trusts the certificates in `pem`.
pub fn client_config(system: Arc<RootCertStore>, pem: &str) -> Arc<ClientConfig> {
    // The certificates were validated at upload. One that no longer parses is not trusted.
    let given: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect();
    let mut given_roots = RootCertStore::empty();
    given_roots.add_parsable_certificates(given.iter().cloned());
    let provider = Arc::new(faasm_util::tls::crypto_provider());
    let algorithms = provider.signature_verification_algorithms;
    let verifier = FunctionVerifier { system, given, given_roots, algorithms };
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default TLS versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Arc::new(config)
}

/// rustls's own verifier rejects the output of `openssl req -x509` as a server certificate, because
/// it is marked as a CA. This one accepts a certificate that is identical to a given one.
#[derive(Debug)]
struct FunctionVerifier {
    system: Arc<RootCertStore>,
    given: Vec<CertificateDer<'static>>,
    given_roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for FunctionVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.given.iter().any(|given| given == end_entity) {
            verify_pinned(end_entity, name, now)?;
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let verify_chain = |roots| {
            let algorithms = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                roots,
                intermediates,
                now,
                algorithms,
            )
        };
        verify_chain(&self.given_roots).or_else(|error| match verify_chain(&self.system) {
            Err(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer)) => Err(error),
            result => result,
        })?;
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Checks the validity period and the name of a certificate that is trusted itself. As in curl, the
/// common name counts if there are no alternative names.
fn verify_pinned(
    der: &CertificateDer<'_>,
    name: &ServerName<'_>,
    now: UnixTime,
) -> Result<(), rustls::Error> {
    let (_, certificate) =
        x509_parser::parse_x509_certificate(der).map_err(|_| CertificateError::BadEncoding)?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired.into());
    }
    let expected = name.to_str();
    let mut common_names = certificate.subject().iter_common_name();
    if matches!(certificate.subject_alternative_name(), Ok(None))
        && common_names.any(|it| it.as_str().is_ok_and(|it| it.eq_ignore_ascii_case(&expected)))
    {
        return Ok(());
    }
    verify_server_name(&ParsedCertificate::try_from(der)?, name)
}
