//! Certificate errors.

/// An error creating, reading or writing a certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("failed to create the key or certificate: {0}")]
    Create(#[from] rcgen::Error),
    #[error("failed to access {path}: {error}")]
    File { path: String, error: std::io::Error },
    /// The directory already holds a CA. Overwriting it would lock out every node that it signed.
    #[error("{0} already exists; use that CA, or choose another directory")]
    Exists(String),
    /// A certificate or key is malformed, or was not created by faasm.
    #[error("invalid {what}: {reason}; create a new one with `faasm cert`")]
    Invalid { what: &'static str, reason: String },
}

impl IdentityError {
    pub(crate) fn invalid(what: &'static str, reason: impl std::fmt::Display) -> Self {
        Self::Invalid { what, reason: reason.to_string() }
    }
}
