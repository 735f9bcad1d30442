//! The metadata in a node certificate: the node and cluster, the generation of the issuing CA, and
//! the time of issue. The last two are stored in the subject, as
//! `generation 3, issued 1763840000000`.

use std::fmt;

use faasm_types::id::{ClusterId, NodeId};
use faasm_util::clock;
use faasm_wire::consensus::members::KeyHash;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use crate::certificates::error::IdentityError;

/// The last label of the DNS name in a node certificate.
const DOMAIN: &str = "faasm";

/// The node and cluster that a certificate names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertName {
    pub node: NodeId,
    pub cluster: ClusterId,
}

impl fmt::Display for CertName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{DOMAIN}", self.node, self.cluster)
    }
}

impl CertName {
    pub(crate) fn parse(dns: &str) -> Option<Self> {
        let mut parts = dns.split('.');
        let node = parts.next()?.parse().ok()?;
        let cluster = parts.next()?.parse().ok()?;
        (parts.next() == Some(DOMAIN) && parts.next().is_none()).then_some(Self { node, cluster })
    }

    /// Reads the node name from a certificate, which must contain exactly one.
    pub fn from_der(der: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let invalid = |reason: &str| IdentityError::invalid("certificate", reason);
        let cert = parse_der("certificate", der)?;
        let names = cert.subject_alternative_name().map_err(|error| invalid(&error.to_string()))?;
        let names = names.iter().flat_map(|names| &names.value.general_names);
        let mut found = names.filter_map(|name| match name {
            GeneralName::DNSName(dns) => Self::parse(dns),
            _ => None,
        });
        match (found.next(), found.next()) {
            (Some(name), None) => Ok(name),
            _ => Err(invalid("expected exactly one node name, such as n3.<cluster id>.faasm")),
        }
    }
}

/// The hash of the public key in a certificate.
pub fn key_hash(der: &CertificateDer<'_>) -> Result<KeyHash, IdentityError> {
    Ok(KeyHash::of(parse_der("certificate", der)?.public_key().raw))
}

/// Decodes the first certificate in `pem`. `what` names it in errors.
pub fn pem_to_der(what: &'static str, pem: &str) -> Result<CertificateDer<'static>, IdentityError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|e| IdentityError::invalid(what, e))
}

/// Parses a certificate. `what` names it in errors.
pub fn parse_der<'a>(
    what: &'static str,
    der: &'a [u8],
) -> Result<X509Certificate<'a>, IdentityError> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed.map_err(|error| IdentityError::invalid(what, error))?.1)
}

/// When a certificate was issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CertificateStamp {
    /// The generation of the CA at that time.
    pub generation: u64,
    /// Unix time in milliseconds, by the issuing node's clock; 0 if the certificate has no stamp.
    pub issued_ms: u64,
}

impl CertificateStamp {
    pub(crate) fn now(generation: u64) -> Self {
        Self { generation, issued_ms: clock::now_ms() }
    }

    /// The stamp as it is stored in the certificate's subject.
    pub(crate) fn text(self) -> String {
        format!("generation {}, issued {}", self.generation, self.issued_ms)
    }

    fn parse(text: &str) -> Option<Self> {
        let (generation, issued) = text.strip_prefix("generation ")?.split_once(", issued ")?;
        Some(Self { generation: generation.parse().ok()?, issued_ms: issued.parse().ok()? })
    }

    /// Reads a certificate's stamp. A certificate without one belongs to generation 1.
    fn from_cert(cert: &X509Certificate<'_>) -> Self {
        let mut units = cert.subject().iter_organizational_unit();
        let stamp = units.find_map(|unit| Self::parse(unit.as_str().ok()?));
        stamp.unwrap_or(Self { generation: 1, issued_ms: 0 })
    }
}

/// The metadata of the certificate that a node presents.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PresentedCert {
    pub name: CertName,
    pub key: KeyHash,
    pub stamp: CertificateStamp,
}

impl PresentedCert {
    pub fn from_der(der: &CertificateDer<'_>) -> Result<Self, IdentityError> {
        let cert = parse_der("certificate", der)?;
        let key = KeyHash::of(cert.public_key().raw);
        Ok(Self { name: CertName::from_der(der)?, key, stamp: CertificateStamp::from_cert(&cert) })
    }

    /// Whether to accept this certificate from a peer with the registered `keys`, given the
    /// generation of this node's own certificate.
    ///
    /// A peer that has never had a session has no registered keys, and may present any. A
    /// certificate of a newer generation means that this node missed a rotation, so its list of
    /// registered keys is outdated.
    pub(crate) fn is_allowed(&self, keys: &[KeyHash], own_generation: u64) -> bool {
        keys.is_empty() || keys.contains(&self.key) || self.stamp.generation > own_generation
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_read_as_it_was_written() {
        let stamp = CertificateStamp::now(7);
        assert_eq!(CertificateStamp::parse(&stamp.text()), Some(stamp));
        for bad in ["", "generation 1", "generation x, issued 2", "generation 1, issued -2"] {
            assert_eq!(CertificateStamp::parse(bad), None, "{bad}");
        }
    }
}
