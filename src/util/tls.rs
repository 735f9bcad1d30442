//! The cryptography of all TLS and QUIC connections.

use rustls::crypto::CryptoProvider;

/// The algorithms of *ring*.
#[expect(
    deprecated,
    reason = "it lacks post-quantum algorithms, but aws-lc takes minutes to build"
)]
pub fn crypto_provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
