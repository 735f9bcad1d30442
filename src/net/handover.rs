//! Rotation of the cluster's certificate authority (CA). Until a rotation completes, nodes trust
//! both CAs, and the new CA is cross-signed by the old one. A node that was down during the
//! rotation and trusts only the old CA can therefore still connect and learn the new one.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use crate::net::certificate_metadata::key_hash;
use crate::net::identity::CertificateAuthority;
use crate::net::identity_error::IdentityError;

const END: &str = "-----END CERTIFICATE-----";

/// The CA certificates that a node uses, during a rotation or outside one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthorityHandover {
    /// All trusted CA certificates, in PEM.
    pub trusted: String,
    /// The new CA's certificate cross-signed by the old CA, in PEM. A node appends it to its chain
    /// for peers that trust only the old CA. Empty unless a rotation is in progress.
    pub bridge: String,
}

impl AuthorityHandover {
    /// Combines the current CA certificate with the bundle from [`Self::previous_bundle`], if any.
    pub fn of(current: &str, previous: Option<&str>) -> Result<Self, IdentityError> {
        let key = key_of(current)?;
        let mut handover = Self { trusted: with_end(current), bridge: String::new() };
        for certificate in previous.unwrap_or_default().split_inclusive(END) {
            if certificate.trim().is_empty() {
                continue;
            }
            let text = with_end(certificate.trim_start());
            match key_of(&text)? == key {
                true => handover.bridge.push_str(&text),
                false => handover.trusted.push_str(&text),
            }
        }
        Ok(handover)
    }

    /// The PEM bundle that the cluster state holds during a rotation: the old CA's certificate and
    /// the cross-signed certificate of its successor.
    pub fn previous(
        before: &CertificateAuthority,
        successor: &CertificateAuthority,
    ) -> Result<String, IdentityError> {
        Ok(with_end(before.cert_pem()) + &with_end(&before.vouch_for(successor)?))
    }
}

fn with_end(pem: &str) -> String {
    format!("{}\n", pem.trim_end())
}

fn key_of(pem: &str) -> Result<crate::wire::members::KeyHash, IdentityError> {
    let der = CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|error| IdentityError::Bad { what: "CA certificate", why: error.to_string() })?;
    key_hash(&der)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::ClusterId;

    #[test]
    fn both_are_trusted_and_the_bridge_is_shown() {
        let cluster = ClusterId::random();
        let make = || CertificateAuthority::create(cluster).unwrap();
        let (before, successor) = (make(), make());
        let alone = AuthorityHandover::of(before.cert_pem(), None).unwrap();
        assert_eq!(alone.trusted.trim(), before.cert_pem().trim());
        assert_eq!(alone.bridge, "");
        let previous = AuthorityHandover::previous(&before, &successor).unwrap();
        let both = AuthorityHandover::of(successor.cert_pem(), Some(&previous)).unwrap();
        let expected = with_end(successor.cert_pem()) + &with_end(before.cert_pem());
        assert_eq!(both.trusted, expected);
        assert_eq!(key_of(&both.bridge).unwrap(), key_of(successor.cert_pem()).unwrap());
        assert_ne!(both.bridge.trim(), successor.cert_pem().trim());
        assert!(AuthorityHandover::of(successor.cert_pem(), Some("rubbish")).is_err());
    }
}
