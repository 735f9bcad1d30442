//! The text form of the tokens with which users authenticate.

use crate::consensus::members::TokenHash;

/// The prefix by which people and secret scanners can recognise a token.
pub const PREFIX: &str = "faasm_";

/// Generates a token with 256 random bits.
pub fn generate() -> String {
    let bits: [u8; 32] = rand::random();
    let hex = bits.iter().map(|byte| format!("{byte:02x}"));
    std::iter::once(PREFIX.to_owned()).chain(hex).collect()
}

/// Authenticates `message` with a key that only the holder of a token and its cluster can derive.
/// Each use has its own constant `purpose`.
pub fn mac(token: &TokenHash, purpose: &str, message: &[u8]) -> blake3::Hash {
    blake3::keyed_hash(&blake3::derive_key(purpose, &token.0), message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_long_and_never_the_same() {
        let (one, two) = (generate(), generate());
        assert_ne!(one, two);
        let hex = one.strip_prefix(PREFIX).unwrap();
        assert!(hex.len() == 64 && hex.bytes().all(|b| b.is_ascii_hexdigit()), "{one}");
    }
}
