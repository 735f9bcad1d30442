//! The key that encrypts the secrets in a backup. It belongs to the operator and not to a cluster,
//! so a backup can be restored after all nodes are lost.

use std::str::FromStr;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

const TEXT_PREFIX: &str = "faasm-backup-key-";
/// The bytes that encryption adds to a payload: the nonce and the tag.
pub(super) const ENCRYPTION_OVERHEAD: usize = NONCE_LEN + 16;

#[derive(Clone, PartialEq, Eq)]
pub struct BackupKey([u8; 32]);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("not a backup key, which is `{TEXT_PREFIX}` followed by 64 hexadecimal digits")]
pub struct InvalidBackupKey;

impl BackupKey {
    pub fn generate() -> Self {
        Self(rand::random())
    }

    /// The form in a key file and in [`faasm_api::backup::KEY_HEADER`].
    pub fn to_text(&self) -> String {
        format!("{TEXT_PREFIX}{}", blake3::Hash::from_bytes(self.0).to_hex())
    }

    /// Identifies the key without revealing it.
    pub fn id(&self) -> String {
        let id = blake3::derive_key("faasm backup 1 key id", &self.0);
        blake3::Hash::from_bytes(id).to_hex()[..16].to_owned()
    }

    /// Each backup has its own cipher key, so that random nonces do not collide over the years.
    pub(super) fn cipher(&self, backup: &str) -> BackupCipher {
        let material = [&self.0, backup.as_bytes()].concat();
        let key = blake3::derive_key("faasm backup 1 payload key", &material);
        let key = UnboundKey::new(&AES_256_GCM, &key).expect("an AES-256 key has 32 bytes");
        BackupCipher(Box::new(LessSafeKey::new(key)))
    }
}

impl FromStr for BackupKey {
    type Err = InvalidBackupKey;

    fn from_str(text: &str) -> Result<Self, InvalidBackupKey> {
        let text = text.trim().to_ascii_lowercase();
        let digits = text.strip_prefix(TEXT_PREFIX).ok_or(InvalidBackupKey)?;
        blake3::Hash::from_hex(digits).map(|key| Self(key.into())).map_err(|_| InvalidBackupKey)
    }
}

/// Encrypts the payloads of one backup. Each is bound to the JSON of its record.
pub(super) struct BackupCipher(Box<LessSafeKey>);

impl BackupCipher {
    pub fn encrypt(&self, head: &[u8], payload: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut bytes = [&nonce, payload].concat();
        let (nonce, data) = (Nonce::assume_unique_for_key(nonce), &mut bytes[NONCE_LEN..]);
        let tag = self.0.seal_in_place_separate_tag(nonce, Aad::from(head), data);
        bytes.extend_from_slice(tag.expect("a payload is far below the limit of AES-GCM").as_ref());
        bytes
    }

    /// Returns `None` if the payload or its record was modified.
    pub fn decrypt(&self, head: &[u8], payload: &[u8]) -> Option<Vec<u8>> {
        let (nonce, data) = payload.split_first_chunk::<NONCE_LEN>()?;
        let (nonce, mut data) = (Nonce::assume_unique_for_key(*nonce), data.to_vec());
        let len = self.0.open_in_place(nonce, Aad::from(head), &mut data).ok()?.len();
        data.truncate(len);
        Some(data)
    }
}
