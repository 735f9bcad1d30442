//! Authenticated encryption of secrets, function snapshots and backups. A [`CipherKey`] uses
//! ChaCha20-Poly1305 (RFC 8439), and backups use AES-256-GCM.
//!
//! A ciphertext is a random nonce, the encrypted bytes and the tag. Random 96-bit nonces are safe
//! for 2^32 messages per key, far more than the changes that a cluster sees.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{
    AES_256_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey,
};
use ring::rand::{SecureRandom, SystemRandom};
use rkyv::{Archive, Deserialize, Serialize};

/// The associated data of a function snapshot. Each has its own key, so a constant suffices.
pub const IMAGE_CONTEXT: &[u8] = b"faasm function snapshot";

/// A 256-bit key. `Debug` shows only its id.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, PartialEq, Eq)]
pub struct CipherKey(pub [u8; 32]);

/// The fingerprint of a key, which reveals nothing about it.
#[derive(
    Archive,
    Serialize,
    Deserialize,
    serde::Serialize,
    serde::Deserialize,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Debug,
)]
pub struct KeyId(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CipherError {
    #[error("the key is malformed")]
    MalformedKey,
    #[error("the ciphertext is damaged, or belongs to something else")]
    Unauthentic,
}

fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel provides random numbers");
    bytes
}

/// An algorithm with its key.
pub struct Cipher(Box<LessSafeKey>);

impl Cipher {
    /// The bytes that encryption adds: the nonce and the tag.
    pub const OVERHEAD: usize = NONCE_LEN + 16;

    fn new(algorithm: &'static Algorithm, key: &[u8; 32]) -> Self {
        let key = UnboundKey::new(algorithm, key).expect("a key has 32 bytes");
        Self(Box::new(LessSafeKey::new(key)))
    }

    pub fn aes_256_gcm(key: &[u8; 32]) -> Self {
        Self::new(&AES_256_GCM, key)
    }

    /// Encrypts `plaintext` so that it decrypts only with the same `context`.
    pub fn encrypt(&self, context: &[u8], plaintext: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = random();
        let mut out = Vec::with_capacity(plaintext.len() + Self::OVERHEAD);
        out.extend_from_slice(&nonce);
        out.extend_from_slice(plaintext);
        let (nonce, body) = (Nonce::assume_unique_for_key(nonce), &mut out[NONCE_LEN..]);
        let tag = self.0.seal_in_place_separate_tag(nonce, Aad::from(context), body);
        out.extend_from_slice(tag.expect("a message is smaller than 64 GiB").as_ref());
        out
    }

    pub fn decrypt(&self, context: &[u8], ciphertext: &[u8]) -> Result<Vec<u8>, CipherError> {
        let (nonce, body) = ciphertext.split_first_chunk().ok_or(CipherError::Unauthentic)?;
        let (nonce, mut body) = (Nonce::assume_unique_for_key(*nonce), body.to_vec());
        let opened = self.0.open_in_place(nonce, Aad::from(context), &mut body);
        let len = opened.map_err(|_| CipherError::Unauthentic)?.len();
        body.truncate(len);
        Ok(body)
    }
}

impl CipherKey {
    pub fn generate() -> Self {
        Self(random())
    }

    pub fn id(&self) -> KeyId {
        let hash = blake3::derive_key("faasm secrets key id", &self.0);
        KeyId(u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes")))
    }

    /// The key in Base64, which `parse` reads. It is not `Display`, so that it cannot be logged by
    /// accident.
    pub fn expose(&self) -> String {
        STANDARD.encode(self.0)
    }

    /// See [`Cipher::encrypt`].
    pub fn encrypt(&self, context: &[u8], plaintext: &[u8]) -> Vec<u8> {
        Cipher::new(&CHACHA20_POLY1305, &self.0).encrypt(context, plaintext)
    }

    pub fn decrypt(&self, context: &[u8], ciphertext: &[u8]) -> Result<Vec<u8>, CipherError> {
        Cipher::new(&CHACHA20_POLY1305, &self.0).decrypt(context, ciphertext)
    }

    /// Encrypts text as `KEY_ID:BASE64`.
    pub fn encrypt_text(&self, context: &str, plaintext: &str) -> String {
        let ciphertext = self.encrypt(context.as_bytes(), plaintext.as_bytes());
        format!("{}:{}", self.id(), STANDARD.encode(ciphertext))
    }

    /// Decrypts the output of [`CipherKey::encrypt_text`].
    pub fn decrypt_text(&self, context: &str, text: &str) -> Result<String, CipherError> {
        let (_, encoded) = text.split_once(':').ok_or(CipherError::Unauthentic)?;
        let ciphertext = STANDARD.decode(encoded).map_err(|_| CipherError::Unauthentic)?;
        let plaintext = self.decrypt(context.as_bytes(), &ciphertext)?;
        String::from_utf8(plaintext).map_err(|_| CipherError::Unauthentic)
    }
}

impl FromStr for CipherKey {
    type Err = CipherError;

    fn from_str(text: &str) -> Result<Self, CipherError> {
        let bytes = STANDARD.decode(text.trim()).map_err(|_| CipherError::MalformedKey)?;
        bytes.try_into().map(Self).map_err(|_| CipherError::MalformedKey)
    }
}

impl fmt::Debug for CipherKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CipherKey({})", self.id())
    }
}

impl KeyId {
    /// The key that encrypted `text`, or `None` if [`CipherKey::encrypt_text`] did not produce it.
    pub fn of_ciphertext(text: &str) -> Option<Self> {
        u64::from_str_radix(text.split_once(':')?.0, 16).ok().map(Self)
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_ciphertexts_keep_their_algorithm_and_layout() {
        // The tags of an empty message, with a key and a nonce of zeros.
        let stored = |tag: u128| [&[0; NONCE_LEN][..], &tag.to_be_bytes()].concat();
        let aes = stored(0x530f8afbc74536b9a963b4f1c4cb738b);
        assert_eq!(Cipher::aes_256_gcm(&[0; 32]).decrypt(b"", &aes), Ok(Vec::new()));
        let chacha = stored(0x4eb972c9a8fb3a1b382bb4d36f5ffad1);
        assert_eq!(CipherKey([0; 32]).decrypt(b"", &chacha), Ok(Vec::new()));
    }

    #[test]
    fn text_decrypts_only_with_its_key_and_context() {
        let key = CipherKey::generate();
        let text = key.encrypt_text("alice", "hunter2");
        assert_ne!(text, key.encrypt_text("alice", "hunter2"), "nonces must not repeat");
        assert_eq!(KeyId::of_ciphertext(&text), Some(key.id()));
        assert_eq!(key.decrypt_text("alice", &text).as_deref(), Ok("hunter2"));
        assert_eq!(key.decrypt_text("bob", &text), Err(CipherError::Unauthentic));
        assert!(CipherKey::generate().decrypt_text("alice", &text).is_err());
    }

    #[test]
    fn every_truncation_and_changed_byte_is_detected() {
        let key = CipherKey::generate();
        let ciphertext = key.encrypt(b"", b"value");
        for at in 0..ciphertext.len() {
            let mut changed = ciphertext.clone();
            changed[at] ^= 1;
            assert!(key.decrypt(b"", &changed).is_err(), "byte {at}");
            assert!(key.decrypt(b"", &ciphertext[..at]).is_err(), "{at} bytes");
        }
    }

    #[test]
    fn a_key_round_trips_and_is_not_mistaken_for_a_ciphertext() {
        let key = CipherKey::generate();
        assert_eq!(format!("{}\r\n", key.expose()).parse(), Ok(key));
        assert_eq!(KeyId::of_ciphertext(&key.expose()), None);
        assert_eq!(format!("{key:?}"), format!("CipherKey({})", key.id()));
    }
}
