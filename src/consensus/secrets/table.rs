//! The replicated table of users' secrets, and the ids of the keys that encrypt them.

use std::collections::BTreeMap;
use std::sync::Arc;

use faasm_cipher::KeyId;
use faasm_types::id::Name;
use faasm_wire::function::FunctionSettings;
use serde::{Deserialize, Serialize};

use super::error::SecretError;
use crate::rejection::InvalidMetadata;

pub const MAX_SECRETS_PER_USER: usize = 256;
/// The limit on a user's encrypted secrets, so that one user cannot fill the table.
pub const MAX_BYTES_PER_USER: usize = 1 << 20;
/// The size limit of the table, which every node keeps in memory and every snapshot contains.
pub const MAX_TABLE_BYTES: usize = 32 << 20;
/// References per function. With the size limit of a value, it bounds a call's environment.
pub const MAX_REFERENCES: usize = 64;

#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct StoredSecret {
    pub ciphertext: String,
    /// When it was last set, in milliseconds since 1970.
    pub updated_ms: u64,
}

/// The secrets of one user, by name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct UserSecrets {
    by_name: BTreeMap<String, Arc<StoredSecret>>,
    bytes: usize,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SecretTable {
    /// The last one is current. There are several only if a key was lost.
    keys: Vec<KeyId>,
    users: BTreeMap<String, Arc<UserSecrets>>,
    /// Whether secrets were encrypted whose plaintext is still in the log.
    pub(super) awaits_erasure: bool,
    /// The log index up to which no entry may remain on disk, or 0.
    pub(crate) erase_through: u64,
}

/// The table's section of a snapshot.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct SecretsSection {
    keys: Vec<KeyId>,
    secrets: Vec<(String, String, StoredSecret)>,
    awaits_erasure: bool,
    erase_through: u64,
}

fn size_of(name: &str, secret: &StoredSecret) -> usize {
    name.len() + secret.ciphertext.len()
}

/// The limit that a new secret would exceed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SecretLimit {
    #[error("a user can have at most {MAX_SECRETS_PER_USER} secrets")]
    Count,
    #[error("a user's encrypted secrets can total {} MiB", MAX_BYTES_PER_USER >> 20)]
    UserBytes,
    #[error("all users' encrypted secrets can total {} MiB", MAX_TABLE_BYTES >> 20)]
    TableBytes,
}

impl SecretTable {
    pub fn keys(&self) -> &[KeyId] {
        &self.keys
    }

    /// The key for new ciphertexts, if the cluster has created one.
    pub fn current_key(&self) -> Option<KeyId> {
        self.keys.last().copied()
    }

    pub fn get(&self, user: &str, name: &str) -> Option<&StoredSecret> {
        self.users.get(user)?.by_name.get(name).map(Arc::as_ref)
    }

    /// The user, name and content of all secrets, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str, &StoredSecret)> {
        self.users.iter().flat_map(|(user, own)| {
            own.by_name.iter().map(move |(name, secret)| (user.as_str(), name.as_str(), &**secret))
        })
    }

    /// Checks that a function of `user` could start with the references in `settings`.
    pub fn check_references(
        &self,
        user: &Name,
        settings: &FunctionSettings,
    ) -> Result<(), SecretError> {
        if settings.secret_refs.len() > MAX_REFERENCES {
            let reason = format!("a function can use at most {MAX_REFERENCES} stored secrets");
            return Err(SecretError::Invalid(reason));
        }
        for (variable, name) in &settings.secret_refs {
            Name::new(name).map_err(|error| SecretError::Invalid(error.to_string()))?;
            if settings.secrets.contains_key(variable) {
                return Err(SecretError::Invalid(format!(
                    "variable {variable:?} is set by both --secret and --use-secret; remove one"
                )));
            }
            if self.get(user.as_str(), name).is_none() {
                return Err(SecretError::Missing { user: user.to_string(), name: name.clone() });
            }
        }
        Ok(())
    }

    /// Returns `false`, and changes nothing, if the current key is not `previous`.
    pub(super) fn add_key(&mut self, previous: Option<KeyId>, id: KeyId) -> bool {
        let is_next = self.current_key() == previous;
        if is_next {
            self.keys.push(id);
        }
        is_next
    }

    /// Creates or replaces a secret. The error names the limit that this would exceed.
    pub(super) fn put(
        &mut self,
        user: &str,
        name: &str,
        new: StoredSecret,
    ) -> Result<(), SecretLimit> {
        let old = self.get(user, name).map(|old| size_of(name, old));
        let (count, own) =
            self.users.get(user).map_or((0, 0), |own| (own.by_name.len(), own.bytes));
        let after = |before: usize| before - old.unwrap_or(0) + size_of(name, &new);
        if old.is_none() && count >= MAX_SECRETS_PER_USER {
            Err(SecretLimit::Count)
        } else if after(own) > MAX_BYTES_PER_USER {
            Err(SecretLimit::UserBytes)
        } else if after(self.users.values().map(|own| own.bytes).sum()) > MAX_TABLE_BYTES {
            Err(SecretLimit::TableBytes)
        } else {
            self.insert(user, name, new);
            Ok(())
        }
    }

    fn insert(&mut self, user: &str, name: &str, new: StoredSecret) {
        let own = Arc::make_mut(self.users.entry(user.to_owned()).or_default());
        own.bytes += size_of(name, &new);
        if let Some(old) = own.by_name.insert(name.to_owned(), Arc::new(new)) {
            own.bytes -= size_of(name, &old);
        }
    }

    pub(super) fn remove(&mut self, user: &str, name: &str) {
        let Some(own) = self.users.get_mut(user).map(Arc::make_mut) else { return };
        if let Some(old) = own.by_name.remove(name) {
            own.bytes -= size_of(name, &old);
        }
        if own.by_name.is_empty() {
            self.users.remove(user);
        }
    }

    /// Returns whether the user had any secrets.
    pub(super) fn remove_user(&mut self, user: &str) -> bool {
        self.users.remove(user).is_some()
    }

    /// Encodes the table for a snapshot, unless it is empty.
    pub(crate) fn section(&self) -> Option<Vec<u8>> {
        let secrets =
            self.iter().map(|(user, name, secret)| (user.into(), name.into(), secret.clone()));
        let section = SecretsSection {
            keys: self.keys.clone(),
            secrets: secrets.collect(),
            awaits_erasure: self.awaits_erasure,
            erase_through: self.erase_through,
        };
        (*self != Self::default())
            .then(|| serde_json::to_vec(&section).expect("the table has only strings and numbers"))
    }

    pub(crate) fn from_section(bytes: &[u8]) -> Result<Self, InvalidMetadata> {
        let SecretsSection { keys, secrets, awaits_erasure, erase_through } =
            serde_json::from_slice(bytes)
                .map_err(|error| InvalidMetadata::Section("secrets", error))?;
        let mut table = Self { keys, awaits_erasure, erase_through, users: BTreeMap::new() };
        for (user, name, secret) in secrets {
            table.insert(&user, &name, secret);
        }
        Ok(table)
    }
}
