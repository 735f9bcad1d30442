//! The methods of [`Consensus`] that store, encrypt and decrypt secrets.

use std::sync::Arc;
use std::time::Instant;

use faasm_cipher::CipherKey;
use faasm_types::id::{FunctionKey, Name};
use faasm_wire::consensus::CommandResponse;
use faasm_wire::consensus::secrets::{SecretCommand, check_value};
use faasm_wire::function::{FunctionEntry, FunctionSettings};
use serde::{Deserialize, Serialize};

use super::error::SecretError;
use super::keys::PROPOSAL_TIMEOUT;
use super::settings;
use super::table::SecretTable;
use crate::handle::Consensus;

/// A user's secret with its value, which `Debug` omits.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq)]
pub struct PlainSecret {
    pub user: String,
    pub name: String,
    pub value: String,
    /// When it was last set, in milliseconds since 1970.
    pub updated_ms: u64,
}

impl std::fmt::Debug for PlainSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PlainSecret({}/{})", self.user, self.name)
    }
}

impl Consensus {
    /// The local replica of the table of secrets.
    pub fn secrets(&self) -> Arc<SecretTable> {
        self.local_secrets().table()
    }

    /// Creates or replaces a secret. Returns the log index of the change.
    pub async fn put_secret(&self, secret: &PlainSecret) -> Result<u64, SecretError> {
        let PlainSecret { user, name, value, updated_ms } = secret.clone();
        check_value(value.as_bytes())?;
        let context = settings::secret_context(&user, &name);
        let ciphertext = self.current_key().await?.encrypt_text(&context, &value);
        let command = SecretCommand::Put { user, name, ciphertext, updated_ms };
        let applied = self.propose(command.into(), Instant::now() + PROPOSAL_TIMEOUT).await?;
        match applied.response {
            CommandResponse::Rejected(reason) => Err(SecretError::Invalid(reason)),
            CommandResponse::OverQuota(reason) => Err(SecretError::OverQuota(reason)),
            _ => Ok(applied.index),
        }
    }

    /// Removes a secret that no function references, or any secret if `force` is set. Returns the
    /// log index of the change.
    pub async fn remove_secret(&self, key: &FunctionKey, force: bool) -> Result<u64, SecretError> {
        let (user, name) = (key.user.to_string(), key.name.to_string());
        let command = SecretCommand::Remove { user: user.clone(), name: name.clone(), force };
        let applied = self.propose(command.into(), Instant::now() + PROPOSAL_TIMEOUT).await?;
        match applied.response {
            CommandResponse::NotFound => Err(SecretError::NotFound { user, name }),
            CommandResponse::Rejected(reason) => Err(SecretError::InUse(reason)),
            _ => Ok(applied.index),
        }
    }

    /// Decrypts the secrets of all users, for a backup.
    pub async fn export_secrets(&self) -> Result<Vec<PlainSecret>, SecretError> {
        let (table, keyring) = (self.secrets(), &self.local_secrets().keyring);
        let decrypt_all = || {
            let secrets = table.iter().map(|(user, name, secret)| {
                let context = settings::secret_context(user, name);
                let value = keyring.decrypt(&context, &secret.ciphertext)?;
                let (user, name) = (user.to_owned(), name.to_owned());
                Ok(PlainSecret { user, name, value, updated_ms: secret.updated_ms })
            });
            secrets.collect()
        };
        self.with_keys(decrypt_all).await
    }

    /// Like [`Consensus::export_secrets`], but with `USER/NAME` and a result for each secret.
    pub async fn export_each_secret(&self) -> Vec<(String, Result<PlainSecret, SecretError>)> {
        let (table, keyring) = (self.secrets(), &self.local_secrets().keyring);
        let (secrets, mut results): (Vec<_>, _) = (table.iter().collect(), Vec::new());
        for (user, name, secret) in secrets {
            let context = settings::secret_context(user, name);
            let value = self.with_keys(|| keyring.decrypt(&context, &secret.ciphertext)).await;
            let (user, name, updated_ms) = (user.to_owned(), name.to_owned(), secret.updated_ms);
            let id = format!("{user}/{name}");
            results.push((id, value.map(|value| PlainSecret { user, name, value, updated_ms })));
        }
        results
    }

    /// Converts settings to the stored form. Settings that are already in it do not change.
    pub async fn encrypt_settings(
        &self,
        user: &Name,
        plain: &mut FunctionSettings,
    ) -> Result<(), SecretError> {
        if !settings::has_plaintext(plain) {
            return Ok(());
        }
        settings::encrypt(&self.current_key().await?, user.as_str(), plain)
    }

    /// Converts settings to the plain form. Settings that are already in it do not change.
    pub async fn decrypt_settings(
        &self,
        user: &Name,
        stored: &mut FunctionSettings,
    ) -> Result<(), SecretError> {
        let keyring = &self.local_secrets().keyring;
        *stored = self.with_keys(|| settings::decrypt(keyring, user.as_str(), stored)).await?;
        Ok(())
    }

    /// Encrypts the key of other data with the cluster key. It decrypts only with the same `context`.
    pub async fn wrap_key(&self, context: &str, key: &CipherKey) -> Result<String, SecretError> {
        Ok(self.current_key().await?.encrypt_text(context, &key.expose()))
    }

    /// Decrypts the output of [`Consensus::wrap_key`].
    pub async fn unwrap_key(&self, context: &str, wrapped: &str) -> Result<CipherKey, SecretError> {
        let keyring = &self.local_secrets().keyring;
        Ok(self.with_keys(|| keyring.decrypt(context, wrapped)).await?.parse()?)
    }

    /// Returns the entry with which an instance runs: `secrets` has the values of the inline and the
    /// referenced secrets. This is on the path of a call, so the result is cached.
    pub fn resolve_secrets(
        &self,
        key: &FunctionKey,
        entry: &Arc<FunctionEntry>,
    ) -> Result<Arc<FunctionEntry>, SecretError> {
        self.local_secrets().resolve(key, entry)
    }

    /// Like [`Consensus::resolve_secrets`], but first obtains what this node lacks because it has
    /// just joined or is lagging.
    pub async fn fetch_and_resolve_secrets(
        &self,
        key: &FunctionKey,
        entry: &Arc<FunctionEntry>,
    ) -> Result<Arc<FunctionEntry>, SecretError> {
        if self.secrets().check_references(&key.user, &entry.settings).is_err() {
            self.read_barrier(Instant::now() + PROPOSAL_TIMEOUT).await?;
        }
        self.with_keys(|| self.resolve_secrets(key, entry)).await
    }

    /// Repeats `decrypt` after fetching each key that it lacks.
    async fn with_keys<T>(
        &self,
        decrypt: impl Fn() -> Result<T, SecretError>,
    ) -> Result<T, SecretError> {
        loop {
            match decrypt() {
                Err(SecretError::KeyUnavailable(id)) => self.fetch_key(id).await?,
                result => return result,
            };
        }
    }
}
