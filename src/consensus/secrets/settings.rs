//! Converts a function's settings between their forms.
//!
//! - *Plain*, as in a request: `secrets` has the values, and `image_key` is a key.
//! - *Stored*: `secrets` has empty values, `encrypted_secrets` has the real ones, and `image_key` is
//!   encrypted. One ciphertext holds all values, which keeps the overhead of many small ones low.
//! - *Resolved*, for an instance: plain, with the referenced secrets added to `secrets`.
//!
//! Every ciphertext is bound to its user, but not to a version, so that a rollback can copy it.

use faasm_cipher::{CipherKey, KeyId};
use faasm_wire::function::FunctionSettings;

use super::error::SecretError;
use super::keyring::Keyring;
use super::table::SecretTable;

/// Separates the values in a ciphertext. No name or value can contain it.
const SEPARATOR: &str = "\0";

/// The associated data of a user's secret.
pub fn secret_context(user: &str, name: &str) -> String {
    format!("secret {user}/{name}")
}

/// Includes the names, so that a value cannot be assigned to another variable.
fn inline_context(user: &str, settings: &FunctionSettings) -> String {
    let names: Vec<&str> = settings.secrets.keys().map(String::as_str).collect();
    format!("inline {user}/{}", names.join(SEPARATOR))
}

fn image_key_context(user: &str) -> String {
    format!("image key {user}")
}

fn has_plain_values(settings: &FunctionSettings) -> bool {
    settings.secrets.values().any(|value| !value.is_empty())
}

fn has_plain_image_key(settings: &FunctionSettings) -> bool {
    !settings.image_key.is_empty() && KeyId::of_ciphertext(&settings.image_key).is_none()
}

/// Whether the settings must be encrypted before they are stored.
pub fn has_plaintext(settings: &FunctionSettings) -> bool {
    has_plain_values(settings) || has_plain_image_key(settings)
}

pub fn encrypt(
    key: &CipherKey,
    user: &str,
    settings: &mut FunctionSettings,
) -> Result<(), SecretError> {
    if has_plain_values(settings) {
        if !settings.encrypted_secrets.is_empty() {
            return Err(SecretError::Invalid(
                "the settings mix plain and encrypted secrets".into(),
            ));
        }
        let values: Vec<String> = settings.secrets.values_mut().map(std::mem::take).collect();
        let context = inline_context(user, settings);
        settings.encrypted_secrets = key.encrypt_text(&context, &values.join(SEPARATOR));
    }
    if has_plain_image_key(settings) {
        settings.image_key = key.encrypt_text(&image_key_context(user), &settings.image_key);
    }
    Ok(())
}

/// Returns the plain form of settings in either form.
pub fn decrypt(
    keys: &Keyring,
    user: &str,
    stored: &FunctionSettings,
) -> Result<FunctionSettings, SecretError> {
    let mut plain = FunctionSettings { encrypted_secrets: String::new(), ..stored.clone() };
    if !stored.encrypted_secrets.is_empty() {
        let values = keys.decrypt(&inline_context(user, stored), &stored.encrypted_secrets)?;
        for (slot, value) in plain.secrets.values_mut().zip(values.split(SEPARATOR)) {
            value.clone_into(slot);
        }
    }
    if KeyId::of_ciphertext(&stored.image_key).is_some() {
        plain.image_key = keys.decrypt(&image_key_context(user), &stored.image_key)?;
    }
    Ok(plain)
}

/// Returns the settings with which an instance runs.
pub fn resolve(
    keys: &Keyring,
    table: &SecretTable,
    user: &str,
    stored: &FunctionSettings,
) -> Result<FunctionSettings, SecretError> {
    let mut resolved = decrypt(keys, user, stored)?;
    for (variable, name) in &stored.secret_refs {
        let missing = || SecretError::Missing { user: user.to_owned(), name: name.clone() };
        let secret = table.get(user, name).ok_or_else(missing)?;
        let value = keys.decrypt(&secret_context(user, name), &secret.ciphertext)?;
        resolved.secrets.insert(variable.clone(), value);
    }
    Ok(resolved)
}
