//! The client's TLS configuration, which trusts only the CA of one cluster.

use std::sync::Arc;

use ureq::tls::{Certificate, PemItem, RootCerts, TlsConfig, parse_pem};

/// How a node's certificate is verified.
#[derive(Debug, Clone, Copy)]
pub enum TlsTrust<'a> {
    /// Trust these CA certificates, in PEM format.
    Authority(&'a str),
    /// Reject every certificate, because no public CA signs for a cluster.
    RejectAll,
    /// Accept every certificate. Only for fetching the CA certificate, which the caller then
    /// verifies.
    AcceptAll,
}

/// Builds the TLS configuration. Fails if the CA certificates are invalid.
pub fn config(trust: TlsTrust<'_>) -> Result<TlsConfig, String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = TlsConfig::builder().unversioned_rustls_crypto_provider(provider);
    let roots = match trust {
        TlsTrust::AcceptAll => return Ok(config.disable_verification(true).build()),
        TlsTrust::RejectAll => Vec::new(),
        TlsTrust::Authority(pem) => certificates(pem)?,
    };
    Ok(config.root_certs(RootCerts::new_with_certs(&roots)).build())
}

fn certificates(pem: &str) -> Result<Vec<Certificate<'static>>, String> {
    let mut certificates: Vec<Certificate<'static>> = Vec::new();
    for item in parse_pem(pem.as_bytes()) {
        match item.map_err(|error| error.to_string())? {
            PemItem::Certificate(certificate) => certificates.push(certificate),
            _ => return Err("expected a CA certificate, but found a key".to_owned()),
        }
    }
    if certificates.is_empty() { Err("no certificate found".to_owned()) } else { Ok(certificates) }
}
