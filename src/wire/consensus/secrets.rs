//! The commands that change users' secrets and register the key that encrypts them. They are stored
//! in the Raft log as JSON, and never contain a plaintext value or a key.

use faasm_cipher::KeyId;
use serde::{Deserialize, Serialize};

use crate::consensus::ConsensusCommand;

/// Maximum size of a value, in bytes. It holds a private key with its certificate chain, and fits
/// into one log entry when encrypted.
pub const MAX_SECRET_BYTES: usize = 16 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSecret {
    #[error("the value is empty")]
    Empty,
    #[error("the value is larger than the limit of {MAX_SECRET_BYTES} bytes")]
    TooLarge,
    #[error("the value must be UTF-8 text without NUL characters; encode binary data as Base64")]
    NotText,
}

/// Checks that bytes can be the value of a secret, which becomes an environment variable.
pub fn check_value(bytes: &[u8]) -> Result<&str, InvalidSecret> {
    if bytes.len() > MAX_SECRET_BYTES {
        return Err(InvalidSecret::TooLarge);
    }
    match std::str::from_utf8(bytes) {
        Ok("") => Err(InvalidSecret::Empty),
        Ok(text) if !text.contains('\0') => Ok(text),
        _ => Err(InvalidSecret::NotText),
    }
}

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
pub enum SecretCommand {
    /// Makes `id` the key for new ciphertexts, unless the current key is no longer `previous`.
    AddKey { previous: Option<KeyId>, id: KeyId },
    /// Creates or replaces a secret.
    Put { user: String, name: String, ciphertext: String, updated_ms: u64 },
    /// Removes a secret. Unless forced, this is rejected while a function references it.
    Remove { user: String, name: String, force: bool },
    /// Replaces the plaintext secrets of the version of `USER/NAME` that has this log index.
    EncryptInline { function: String, version: u64, ciphertext: String },
    /// Makes every node erase its log up to this entry, once all secrets are encrypted.
    ErasePlaintext,
}

impl From<SecretCommand> for ConsensusCommand {
    fn from(command: SecretCommand) -> Self {
        let json = serde_json::to_string(&command).expect("a command has only strings and numbers");
        Self::Secrets(json.into())
    }
}
