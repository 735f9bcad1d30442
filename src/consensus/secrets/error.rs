//! Errors of operations on secrets. None contains a value.

use faasm_cipher::{CipherError, KeyId};
use faasm_types::errno::{CallError, Errno};
use faasm_wire::consensus::secrets::InvalidSecret;

use crate::error::ProposeError;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    #[error("secret {user}/{name} does not exist; create it with `faasm secret set {user}/{name}`")]
    Missing { user: String, name: String },
    #[error("secret {user}/{name} not found; list secrets with `faasm secret ls {user}`")]
    NotFound { user: String, name: String },
    #[error(transparent)]
    Value(#[from] InvalidSecret),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    InUse(String),
    #[error("{0}")]
    OverQuota(String),
    /// This node lacks the key, but another node may have it.
    #[error(
        "this node does not have key {0}, which encrypts the secrets, and no reachable node has \
         provided it; retry, or start the nodes that are down"
    )]
    KeyUnavailable(KeyId),
    #[error(
        "no node has key {0}, which encrypted the secret; put keys/{0}.key back into a node's data \
         directory and restart that node, or set the secret again"
    )]
    KeyLost(KeyId),
    #[error("failed to store the key that encrypts secrets: {0}")]
    KeyNotStored(String),
    #[error("failed to decrypt a secret: {0}")]
    Cipher(#[from] CipherError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

impl From<SecretError> for CallError {
    fn from(error: SecretError) -> Self {
        let code = match &error {
            SecretError::Missing { .. } | SecretError::Invalid(_) => Errno::Inval,
            SecretError::NotFound { .. } => Errno::NoEnt,
            SecretError::Value(InvalidSecret::TooLarge) => Errno::TooBig,
            SecretError::Value(_) => Errno::Inval,
            SecretError::InUse(_) => Errno::Exist,
            SecretError::OverQuota(_) => Errno::Quota,
            SecretError::KeyLost(_) | SecretError::Cipher(_) => Errno::Io,
            SecretError::Propose(ProposeError::Full) => Errno::Full,
            SecretError::KeyUnavailable(_)
            | SecretError::KeyNotStored(_)
            | SecretError::Propose(_) => Errno::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}
