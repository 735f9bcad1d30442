//! Rotation of the cluster's certificate authority (CA). Until a rotation completes, nodes trust
//! both CAs, and the new CA is cross-signed by the old one. A node that was down during the
//! rotation and trusts only the old CA can therefore still connect and learn the new one.

use crate::certificates::error::IdentityError;
use crate::certificates::identity::CertificateAuthority;
use crate::certificates::metadata::{key_hash, pem_to_der};

const PEM_END_MARKER: &str = "-----END CERTIFICATE-----";

/// The CA certificates that a node uses, during a rotation or outside one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CaBundle {
    /// All trusted CA certificates, in PEM.
    pub trusted: String,
    /// The new CA's certificate cross-signed by the old CA, in PEM. A node appends it to its chain
    /// for peers that trust only the old CA. Empty unless a rotation is in progress.
    pub cross_signed: String,
}

impl CaBundle {
    /// Combines the current CA certificate with the bundle from [`Self::previous_bundle`], if any.
    pub fn new(current: &str, previous: Option<&str>) -> Result<Self, IdentityError> {
        let key = key_of(current)?;
        let mut bundle = Self { trusted: with_newline(current), cross_signed: String::new() };
        for certificate in previous.unwrap_or_default().split_inclusive(PEM_END_MARKER) {
            if certificate.trim().is_empty() {
                continue;
            }
            let text = with_newline(certificate.trim_start());
            match key_of(&text)? == key {
                true => bundle.cross_signed.push_str(&text),
                false => bundle.trusted.push_str(&text),
            }
        }
        Ok(bundle)
    }

    /// The PEM bundle that the cluster state holds during a rotation: the old CA's certificate and
    /// the cross-signed certificate of its successor.
    pub fn previous_bundle(
        old_ca: &CertificateAuthority,
        successor: &CertificateAuthority,
    ) -> Result<String, IdentityError> {
        Ok(with_newline(old_ca.cert_pem()) + &with_newline(&old_ca.cross_sign(successor)?))
    }
}

fn with_newline(pem: &str) -> String {
    format!("{}\n", pem.trim_end())
}

fn key_of(pem: &str) -> Result<faasm_wire::consensus::members::KeyHash, IdentityError> {
    key_hash(&pem_to_der("CA certificate", pem)?)
}

#[cfg(test)]
mod tests {
    use faasm_types::id::ClusterId;

    use super::*;

    #[test]
    fn both_cas_are_trusted_and_the_new_one_is_cross_signed() {
        let cluster = ClusterId::random();
        let make = || CertificateAuthority::create(cluster).unwrap();
        let (old_ca, successor) = (make(), make());
        let alone = CaBundle::new(old_ca.cert_pem(), None).unwrap();
        assert_eq!(alone.trusted.trim(), old_ca.cert_pem().trim());
        assert_eq!(alone.cross_signed, "");
        let previous = CaBundle::previous_bundle(&old_ca, &successor).unwrap();
        let both = CaBundle::new(successor.cert_pem(), Some(&previous)).unwrap();
        let expected = with_newline(successor.cert_pem()) + &with_newline(old_ca.cert_pem());
        assert_eq!(both.trusted, expected);
        assert_eq!(key_of(&both.cross_signed).unwrap(), key_of(successor.cert_pem()).unwrap());
        assert_ne!(both.cross_signed.trim(), successor.cert_pem().trim());
        assert!(CaBundle::new(successor.cert_pem(), Some("rubbish")).is_err());
    }
}
