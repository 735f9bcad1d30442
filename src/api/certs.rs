//! JSON types for certificates. Fields are only ever added.

use faasm_net::PresentedCert;
use faasm_wire::consensus::members::{ClusterMember, KeyHash, TokenHash};
use faasm_wire::users::token;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of leading bytes of a key's hash that are displayed.
const FINGERPRINT_BYTES: usize = 8;

/// The certificates of a cluster, as one node sees them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertsView {
    /// The generation of the certificate authority (CA); 0 if the cluster does not have the CA's
    /// key.
    pub generation: u64,
    /// Whether the CA is being replaced, in which case the previous CA is still trusted.
    pub replacing: bool,
    /// The certificate of each member.
    pub nodes: Vec<CertView>,
}

/// The certificate of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertView {
    /// The node id.
    pub node: String,
    /// Whether it has a session.
    pub live: bool,
    /// The CA generation at which its certificate was issued; null if it is not connected.
    pub generation: Option<u64>,
    /// When the certificate was issued, in milliseconds since 1970; 0 if unknown.
    pub issued_ms: Option<u64>,
    /// The fingerprint of the key that it presents: the first bytes of the key's hash.
    pub key: Option<String>,
    /// The fingerprints of the keys that are registered for it.
    pub registered: Vec<String>,
}

impl CertView {
    /// Describes a member and, if it is connected, the certificate that it presents.
    pub fn new(member: &ClusterMember, live: bool, presented: Option<&PresentedCert>) -> Self {
        Self {
            node: member.node.to_string(),
            live,
            generation: presented.map(|presented| presented.stamp.generation),
            issued_ms: presented.map(|presented| presented.stamp.issued_ms),
            key: presented.map(|presented| fingerprint(&presented.key)),
            registered: member.keys.iter().map(fingerprint).collect(),
        }
    }
}

/// The CA certificates, authenticated for the holder of an admin token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CaProofView {
    /// The CA certificates that clients should trust, in PEM.
    pub ca_pem: String,
    /// A MAC of `ca_pem` whose key is derived from the token, in hexadecimal.
    pub proof: String,
}

impl CaProofView {
    const PURPOSE: &str = "faasm 2026 CA certificate proof";

    pub fn new(ca_pem: String, token: &TokenHash) -> Self {
        Self { proof: token::mac(token, Self::PURPOSE, ca_pem.as_bytes()).to_string(), ca_pem }
    }

    pub fn is_valid(&self, token: &TokenHash) -> bool {
        let expected = token::mac(token, Self::PURPOSE, self.ca_pem.as_bytes());
        // Hashes are compared in constant time.
        blake3::Hash::from_hex(&self.proof).is_ok_and(|proof| proof == expected)
    }
}

/// The response to a certificate rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RotatedView {
    /// The current generation of the certificate authority.
    pub generation: u64,
}

fn fingerprint(key: &KeyHash) -> String {
    key.0.iter().take(FINGERPRINT_BYTES).map(|byte| format!("{byte:02x}")).collect()
}
