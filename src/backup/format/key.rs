//! The key that encrypts the secrets in a backup. It belongs to the operator and not to a cluster,
//! so a backup can be restored after all nodes are lost.

use std::str::FromStr;

use faasm_cipher::Cipher;

const TEXT_PREFIX: &str = "faasm-backup-key-";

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
    pub(super) fn cipher(&self, backup: &str) -> Cipher {
        let material = [&self.0, backup.as_bytes()].concat();
        Cipher::aes_256_gcm(&blake3::derive_key("faasm backup 1 payload key", &material))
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
