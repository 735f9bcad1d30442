//! The text form of the tokens with which users authenticate.

/// The prefix by which people and secret scanners can recognise a token.
pub const PREFIX: &str = "faasm_";

/// Generates a token with 256 random bits.
pub fn generate() -> String {
    let bits: [u8; 32] = rand::random();
    let hex = bits.iter().map(|byte| format!("{byte:02x}"));
    std::iter::once(PREFIX.to_owned()).chain(hex).collect()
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
