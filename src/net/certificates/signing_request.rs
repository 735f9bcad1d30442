//! Certificate signing requests (CSRs) from joining nodes. The private key never leaves the new
//! node; the signature on the request proves possession of it.

use faasm_config::Host;
use faasm_types::id::NodeId;
use faasm_wire::consensus::members::KeyHash;
use rcgen::{CertificateParams, CertificateSigningRequestParams, KeyPair, PublicKeyData};

use crate::certificates::error::IdentityError;
use crate::certificates::identity::CertificateAuthority;
use crate::certificates::metadata::pem_to_der;

const MAX_REQUEST_BYTES: usize = 16 << 10;
/// The length of the CA hash in a join token.
const CA_HASH_BYTES: usize = 16;

/// A private key and a signing request for it, in PEM.
pub struct NewKey {
    pub key_pem: String,
    pub request_pem: String,
}

impl NewKey {
    pub fn generate() -> Result<Self, IdentityError> {
        Self::from_pem(&KeyPair::generate()?.serialize_pem())
    }

    /// Creates a signing request for an existing key.
    pub fn from_pem(key_pem: &str) -> Result<Self, IdentityError> {
        let key = KeyPair::from_pem(key_pem)?;
        let request_pem = CertificateParams::default().serialize_request(&key)?.pem()?;
        Ok(Self { key_pem: key.serialize_pem(), request_pem })
    }
}

/// A signing request whose signature has been verified, so the sender holds the private key.
pub struct SigningRequest(CertificateSigningRequestParams);

impl SigningRequest {
    /// Parses a request and verifies its signature.
    pub fn parse(request_pem: &str) -> Result<Self, IdentityError> {
        let invalid =
            |reason: String| IdentityError::invalid("certificate signing request", reason);
        if request_pem.len() > MAX_REQUEST_BYTES {
            return Err(invalid(format!("larger than the limit of {MAX_REQUEST_BYTES} bytes")));
        }
        let request = CertificateSigningRequestParams::from_pem(request_pem);
        request.map(Self).map_err(|error| invalid(error.to_string()))
    }

    /// The hash of the public key.
    pub fn key(&self) -> KeyHash {
        KeyHash::of(&self.0.public_key.subject_public_key_info())
    }

    /// Issues the certificate, in PEM. Only the request's public key is used; the CA sets all other
    /// fields.
    pub fn sign(
        &self,
        ca: &CertificateAuthority,
        node: NodeId,
        hosts: &[Host],
    ) -> Result<String, IdentityError> {
        ca.certify(&self.0.public_key, node, hosts)
    }
}

/// The part of a join token that identifies the CA: a prefix of its certificate's hash that is long
/// enough to prevent forgery.
pub fn ca_hash(cert_pem: &str) -> Result<String, IdentityError> {
    let hash = blake3::hash(&pem_to_der("CA certificate", cert_pem)?);
    Ok(hash.as_bytes().iter().take(CA_HASH_BYTES).map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use faasm_types::id::ClusterId;

    use super::*;
    use crate::certificates::identity::NodeIdentity;
    use crate::certificates::metadata::CertName;

    #[test]
    fn a_joining_node_gets_a_certificate_for_its_own_key() {
        let cluster = ClusterId::random();
        let ca = CertificateAuthority::create(cluster).unwrap();
        let key = NewKey::generate().unwrap();
        let request = SigningRequest::parse(&key.request_pem).unwrap();
        let cert_pem = request.sign(&ca, NodeId(4), &["10.0.0.4".parse().unwrap()]).unwrap();
        let ca_pem = ca.cert_pem().to_owned();
        let identity = NodeIdentity { ca_pem, cert_pem, key_pem: key.key_pem.clone() };
        assert_eq!(identity.name().unwrap(), CertName { node: NodeId(4), cluster });
        assert_eq!(identity.key().unwrap(), request.key());
        assert_eq!(NewKey::from_pem(&key.key_pem).unwrap().key_pem, key.key_pem);
    }

    #[test]
    fn tampered_and_invalid_requests_are_rejected() {
        let request = NewKey::generate().unwrap().request_pem;
        assert!(SigningRequest::parse("").is_err());
        assert!(SigningRequest::parse(&"x".repeat(MAX_REQUEST_BYTES + 1)).is_err());
        let at = request.len() / 2;
        let other = if &request[at..=at] == "A" { "B" } else { "A" };
        let changed = format!("{}{other}{}", &request[..at], &request[at + 1..]);
        assert!(SigningRequest::parse(&changed).is_err());
    }
}
