//! The cryptography of all TLS and QUIC connections.

use rustls::NamedGroup;
use rustls::crypto::CryptoProvider;

/// The algorithms of *ring*.
#[expect(
    deprecated,
    reason = "it lacks post-quantum algorithms, but aws-lc takes minutes to build"
)]
pub fn crypto_provider() -> CryptoProvider {
    let mut provider = rustls::crypto::ring::default_provider();
    // rustls prefers P-384, which *ring* computes many times more slowly.
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
    provider
}
